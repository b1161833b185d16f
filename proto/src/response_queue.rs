//! Queue between a task that answers a call and the connection that sends the response. It ends when the
//! reader takes nothing for too long, and drops what waits in it, which the connection would keep for
//! as long as it is open.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

pub use crate::compat::answer::*;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::SendTimeoutError;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio_stream::Stream;

/// Creates a queue of at most `waiting_max` items, whose reader may pause for up to `pause_max`.
pub fn response_channel<T>(
    waiting_max: usize,
    pause_max: Duration,
) -> (Writer<T>, ResponseStream<T>) {
    let (items, waiting) = channel(waiting_max);
    let stream = ResponseStream(Arc::new(Mutex::new(waiting)));
    let writer = Writer {
        items,
        waiting: Arc::downgrade(&stream.0),
        pause_max,
    };
    (writer, stream)
}

/// Writing end of a queue.
#[derive(Debug)]
pub struct Writer<T> {
    items: Sender<T>,
    /// Weak, so that the queue closes when the connection drops the response.
    waiting: Weak<Mutex<Receiver<T>>>,
    pause_max: Duration,
}

impl<T> Writer<T> {
    /// Waits until the queue has capacity. Returns false if the response has ended: its reader is gone, or
    /// has taken nothing for too long.
    pub async fn send(&self, item: T) -> bool {
        let sent = self.items.send_timeout(item, self.pause_max).await;
        if matches!(sent, Err(SendTimeoutError::Timeout(_)))
            && let Some(waiting) = self.waiting.upgrade()
        {
            tracing::debug!(pause = ?self.pause_max, "client stopped reading; closing its response stream");
            let mut waiting = waiting.lock();
            waiting.close();
            while waiting.try_recv().is_ok() {}
        }
        sent.is_ok()
    }

    /// Adds the item unless the queue is full.
    pub fn try_send(&self, item: T) {
        let _ = self.items.try_send(item);
    }

    /// Waits until the response has ended.
    pub async fn closed(&self) {
        self.items.closed().await;
    }
}

/// Reading end of a queue.
#[derive(Debug)]
pub struct ResponseStream<T>(Arc<Mutex<Receiver<T>>>);

impl<T> Stream for ResponseStream<T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.lock().poll_recv(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio_stream::StreamExt;

    use super::*;

    #[tokio::test]
    async fn response_ends_and_is_freed_when_reader_stops() {
        let (writer, mut answer) = response_channel(1, Duration::from_millis(10));
        let chunk = Arc::new(());
        assert!(writer.send(chunk.clone()).await);
        assert!(!writer.send(chunk.clone()).await);
        assert_eq!(Arc::strong_count(&chunk), 1);
        writer.closed().await;
        writer.try_send(chunk);
        assert!(answer.next().await.is_none(), "later items would lack some");
    }

    #[tokio::test]
    async fn reader_gets_everything_until_it_disconnects() {
        let (writer, mut answer) = response_channel(1, Duration::from_secs(60));
        let writing = async {
            for number in 0..4 {
                assert!(writer.send(number).await);
            }
        };
        let reading = (&mut answer).take(4).collect::<Vec<_>>();
        let ((), read) = tokio::join!(writing, reading);
        assert_eq!(read, [0, 1, 2, 3]);
        drop(answer);
        writer.closed().await;
        assert!(!writer.send(4).await);
    }
}
