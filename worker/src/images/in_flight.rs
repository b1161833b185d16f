//! Deduplicates concurrent pulls, fetches and exports of one image.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::digest::Digest;
use crate::runtime::{Result, RuntimeError};

/// Progress of an image's transfer: a pull, a fetch or an export.
#[derive(Debug, Clone, Default)]
pub struct Progress {
    /// Bytes received of the layers that this host lacks.
    pub done_bytes: u64,
    /// Total size of the layers that this host lacks, as far as it is known.
    pub total_bytes: u64,
    /// Whether the layers are known, and those to be downloaded are registered in the spool.
    pub began: bool,
    /// Suffix of a pull's status message, such as `: 40 %`.
    pub detail: String,
    /// Result of the transfer, once it has ended.
    pub end: Option<Result<()>>,
}

type Sender = Arc<watch::Sender<Progress>>;

/// Transfers in progress, by image.
#[derive(Clone)]
pub struct InFlightTransfers<K = Digest>(Arc<Mutex<BTreeMap<K, Sender>>>);

/// Omits the keys, which may hold registry credentials.
impl<K> std::fmt::Debug for InFlightTransfers<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InFlightTransfers").finish_non_exhaustive()
    }
}

impl<K> Default for InFlightTransfers<K> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: Ord + Clone + Send + Sync + 'static> InFlightTransfers<K> {
    /// Subscribes to the transfer of this image, if one is in progress.
    pub fn subscribe(&self, id: &K) -> Option<watch::Receiver<Progress>> {
        self.0.lock().get(id).map(|sender| sender.subscribe())
    }

    /// Subscribes to the transfer of this image; `start` begins one if none is in progress.
    /// It is cancelled when the last subscriber is gone.
    pub fn join_or_start<F, Fut>(&self, id: &K, start: F) -> watch::Receiver<Progress>
    where
        F: FnOnce(Sender) -> Fut,
        Fut: Future<Output = Result<()>> + Send + 'static,
    {
        let mut flights = self.0.lock();
        if let Some(sender) = flights.get(id) {
            return sender.subscribe();
        }
        let sender = Arc::new(watch::Sender::new(Progress::default()));
        let receiver = sender.subscribe();
        flights.insert(id.clone(), sender.clone());
        drop(flights);
        let work = start(sender.clone());
        let (flights, id) = (self.clone(), id.clone());
        tokio::spawn(async move {
            let mut landing = InFlightGuard {
                flights: flights.clone(),
                id: id.clone(),
                sender: sender.clone(),
                end: None,
            };
            tokio::pin!(work);
            let end = loop {
                tokio::select! {
                    end = &mut work => break end,
                    () = sender.closed() => {
                        // Another task may have subscribed in the meantime.
                        let mut flights = flights.0.lock();
                        if sender.receiver_count() == 0 {
                            flights.remove(&id);
                            return;
                        }
                    }
                }
            };
            landing.end.replace(end);
        });
        receiver
    }
}

/// Removes a transfer from the map when it ends, even by a panic or a cancellation, and then
/// publishes its result, so that a retry starts a new transfer.
struct InFlightGuard<K: Ord> {
    flights: InFlightTransfers<K>,
    id: K,
    sender: Sender,
    end: Option<Result<()>>,
}

impl<K: Ord> Drop for InFlightGuard<K> {
    fn drop(&mut self) {
        let mut flights = self.flights.0.lock();
        let ours = flights.get(&self.id);
        if ours.is_some_and(|sender| Arc::ptr_eq(sender, &self.sender)) {
            flights.remove(&self.id);
        }
        drop(flights);
        let end = self.end.take().unwrap_or_else(|| Err(interrupted_error()));
        self.sender.send_modify(|progress| progress.end = Some(end));
    }
}

/// Waits for the result of a transfer, and reports progress in the meantime.
pub async fn wait_for_result(
    mut flight: watch::Receiver<Progress>,
    mut tell: impl FnMut(&Progress),
) -> Result<()> {
    loop {
        let now = flight.borrow_and_update().clone();
        if let Some(end) = now.end {
            return end;
        }
        tell(&now);
        flight.changed().await.map_err(|_| interrupted_error())?;
    }
}

fn interrupted_error() -> RuntimeError {
    RuntimeError::Unavailable("the image fetch or export was interrupted".to_owned())
}
