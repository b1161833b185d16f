//! Flushes the write-ahead log on one thread (group commit).

use std::io;

use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use skep_proto::host;
use tokio::sync::mpsc;

use super::Store;
use crate::consensus::types::TypeConfig;

/// Maximum writes waiting for the next flush.
const WAITING_MAX: usize = 1024;

/// Queue to the flushing thread, which ends when the last handle is dropped.
#[derive(Debug, Clone)]
pub struct Flusher(mpsc::Sender<IOFlushed<TypeConfig>>);

impl Flusher {
    /// Starts the flushing thread.
    pub fn start(store: Store) -> io::Result<Self> {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        host::spawn_batch_consumer("skep-flush", receiver, WAITING_MAX, move |waiting| {
            flush_and_notify(&store, waiting);
        })?;
        Ok(Self(sender))
    }

    /// Calls back once everything written so far is on disk, in the order of these calls.
    pub async fn notify_when_flushed(&self, callback: IOFlushed<TypeConfig>) -> io::Result<()> {
        self.0.send(callback).await.map_err(|refused| {
            refused.0.io_completed(Err(store_closed_error()));
            store_closed_error()
        })
    }

    /// Waits until everything written so far is on disk.
    pub async fn wait_until_flushed(&self) -> io::Result<()> {
        let (sender, receiver) = TypeConfig::oneshot();
        self.notify_when_flushed(IOFlushed::signal(sender)).await?;
        receiver.await.unwrap_or_else(|_| Err(store_closed_error()))
    }
}

fn store_closed_error() -> io::Error {
    io::Error::other("the Raft store is closed")
}

fn flush_and_notify(store: &Store, waiting: Vec<IOFlushed<TypeConfig>>) {
    let result = store.flush();
    for callback in waiting {
        callback.io_completed(match &result {
            Ok(()) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        });
    }
}
