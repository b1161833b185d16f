//! Ends the connection of a client that does not read its answer, which would be kept for it forever.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Whether the client may take its time with the present answer. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct WriteTimeoutExemption(Arc<AtomicBool>);

impl WriteTimeoutExemption {
    pub fn set(&self, is_exempt: bool) {
        self.0.store(is_exempt, Ordering::Relaxed);
    }
}

/// Stream whose writes fail when the client has taken nothing for too long.
pub struct WriteTimeoutStream<S> {
    stream: S,
    exemption: WriteTimeoutExemption,
    /// Maximum time in which the client takes nothing.
    limit: Duration,
    /// Runs while a write waits.
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeoutStream<S> {
    pub fn new(stream: S, exemption: WriteTimeoutExemption, limit: Duration) -> Self {
        Self {
            stream,
            exemption,
            limit,
            stalled: None,
        }
    }

    /// Passes the result of a write on; one that waits fails in the end.
    fn enforce_timeout<T>(
        &mut self,
        written: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() || self.exemption.0.load(Ordering::Relaxed) {
            self.stalled = None;
            return written;
        }
        let limit = self.limit;
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(stalled.as_mut().poll(context));
        let message = format!("the client has not read any data for {limit:?}");
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeoutStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeoutStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.enforce_timeout(written, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.enforce_timeout(written, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(context);
        self.enforce_timeout(flushed, context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(context);
        self.enforce_timeout(closed, context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_write_waits_for_a_client_but_not_forever() {
        let (mut client, server) = duplex(8);
        let (exemption, limit) = (WriteTimeoutExemption::default(), Duration::from_secs(10));
        let mut server = WriteTimeoutStream::new(server, exemption.clone(), limit);
        let mut bytes = [0; 32];
        let (written, read) =
            tokio::join!(server.write_all(&[1; 40]), client.read_exact(&mut bytes));
        assert!(written.is_ok() && read.is_ok());

        server.limit = Duration::from_millis(50);
        let error = server.write_all(&[1]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        exemption.set(true);
        let waits = timeout(server.limit * 5, server.write_all(&[1]));
        assert!(waits.await.is_err(), "people may take their time");
    }
}
