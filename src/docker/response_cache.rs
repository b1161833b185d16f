//! Cache of responses, valid while the swarm's state is unchanged.
//!
//! Reads are linearizable: before a cached response is used, a quorum of the managers confirms the
//! mark of the newest state. Concurrent reads share one such check.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use parking_lot::Mutex;
use skep_proto::v1::StateMark;
use skep_proto::{Error, Result};
use tokio::sync::{Notify, mpsc, oneshot};

use super::wire::SerializedResponse;

/// Maximum size of the cache, bytes; when it is full, all entries are evicted.
const BYTES_MAX: usize = 8 << 20;
/// Time without a read of a cached response after which the cache is cleared.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum clients that wait for one quorum check.
const WAITERS_MAX: usize = 4_096;
/// Longest wait for other reads to share one quorum check.
const BATCH_WAIT: Duration = Duration::from_millis(1);

/// Channel on which a read receives the marker of the newest state.
type StateVersionSender = oneshot::Sender<Result<StateMark>>;

/// Cache of responses by request target.
#[derive(Debug)]
pub(super) struct ResponseCache {
    shared: Arc<CacheState>,
    requests: mpsc::Sender<StateVersionSender>,
}

#[derive(Debug, Default)]
struct CacheState {
    entries: Mutex<CacheEntries>,
    /// Signals the first entry in an empty cache, which starts the idle timer.
    first: Notify,
}

#[derive(Debug, Default)]
struct CacheEntries {
    /// Responses by request target, with the newest state marker that was known before each was
    /// made.
    by_target: HashMap<String, (Option<StateMark>, SerializedResponse)>,
    bytes: usize,
    newest: Option<StateMark>,
}

impl ResponseCache {
    /// Creates an empty cache, which is cleared when no cached response is read for the time `idle`.
    /// `newest` asks the managers for the newest state's mark.
    pub fn new<F, M>(idle: Duration, newest: M) -> Self
    where
        F: Future<Output = Result<StateMark>> + Send + 'static,
        M: FnMut() -> F + Send + 'static,
    {
        let (requests, received) = mpsc::channel(WAITERS_MAX);
        let shared = Arc::new(CacheState::default());
        tokio::spawn(run_quorum_checks(shared.clone(), idle, newest, received));
        Self { shared, requests }
    }

    /// Returns the cached response to `target` if it is still valid, else `new`. Fails if a cached
    /// response cannot be checked, since no quorum confirms the newest state.
    pub async fn get_or_compute(
        &self,
        target: &str,
        new: impl Future<Output = SerializedResponse>,
    ) -> Result<SerializedResponse> {
        let (cached, mut mark) = {
            let entries = self.shared.entries.lock();
            (entries.by_target.get(target).cloned(), entries.newest)
        };
        if let Some((from, response)) = cached {
            mark = Some(self.latest_state_version().await?);
            if mark == from {
                return Ok(response);
            }
        }
        // `new` reads the marked state or a newer one. If a later check returns the same mark, the
        // state did not change in between, so the response is still valid.
        let response = new.await;
        if response.status == StatusCode::OK
            && self.shared.entries.lock().insert(target, mark, &response)
        {
            self.shared.first.notify_one();
        }
        Ok(response)
    }

    async fn latest_state_version(&self) -> Result<StateMark> {
        let stopped = || Error::unavailable("this daemon is stopping");
        let (sender, receiver) = oneshot::channel();
        self.requests.send(sender).await.map_err(|_| stopped())?;
        receiver.await.unwrap_or_else(|_| Err(stopped()))
    }
}

impl CacheEntries {
    /// Stores a response; returns whether it is the only entry.
    fn insert(
        &mut self,
        target: &str,
        mark: Option<StateMark>,
        response: &SerializedResponse,
    ) -> bool {
        if let Some((_, old)) = self.by_target.remove(target) {
            self.bytes -= target.len() + old.size_bytes();
        }
        let bytes = target.len() + response.size_bytes();
        if self.bytes + bytes > BYTES_MAX {
            self.clear();
        }
        if bytes > BYTES_MAX {
            return false;
        }
        self.bytes += bytes;
        let entry = (mark, response.clone());
        self.by_target.insert(target.to_owned(), entry);
        self.by_target.len() == 1
    }

    fn clear(&mut self) {
        self.by_target = HashMap::new();
        self.bytes = 0;
    }
}

/// Runs quorum checks, one for all reads that wait, and clears the cache when it is idle. Ends when
/// all senders are dropped.
async fn run_quorum_checks<F, M>(
    shared: Arc<CacheState>,
    idle: Duration,
    mut newest: M,
    mut received: mpsc::Receiver<StateVersionSender>,
) where
    F: Future<Output = Result<StateMark>>,
    M: FnMut() -> F,
{
    let mut batch = Vec::new();
    let mut sizes = (0, 0);
    loop {
        let is_empty = shared.entries.lock().by_target.is_empty();
        tokio::select! {
            waiting = received.recv_many(&mut batch, WAITERS_MAX) => if waiting == 0 { return },
            () = shared.first.notified(), if is_empty => continue,
            () = tokio::time::sleep(idle), if !is_empty => {
                shared.entries.lock().clear();
                continue;
            }
        }
        // Clients settle into two alternating batches: one is served while the other's check runs.
        wait_for_full_batch(&mut received, &mut batch, (sizes.0 + sizes.1) / 2).await;
        sizes = (sizes.1, batch.len());
        let mark = newest().await;
        if let Ok(mark) = &mark {
            shared.entries.lock().newest = Some(*mark);
        }
        for sender in batch.drain(..) {
            let _ = sender.send(mark.clone());
        }
    }
}

/// Waits briefly until the batch has the `expected` size. Clients that are answered together ask
/// again together; without the wait, the first of them would get a quorum check alone, and the
/// others would wait for it to end.
async fn wait_for_full_batch(
    received: &mut mpsc::Receiver<StateVersionSender>,
    batch: &mut Vec<StateVersionSender>,
    expected: usize,
) {
    let others = async {
        while batch.len() < expected {
            if received.recv_many(batch, WAITERS_MAX).await == 0 {
                return;
            }
        }
    };
    let _ = tokio::time::timeout(BATCH_WAIT, others).await;
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

    use super::super::response::{finalise_response, json_response};
    use super::*;

    /// Fake swarm whose state is a number.
    #[derive(Default)]
    struct Swarm {
        version: AtomicU64,
        made: AtomicUsize,
    }

    impl Swarm {
        fn cache(self: &Arc<Self>, idle: Duration) -> ResponseCache {
            let swarm = self.clone();
            ResponseCache::new(idle, move || {
                let version = swarm.version.load(Ordering::SeqCst);
                async move {
                    Ok(StateMark {
                        manager: 1,
                        version,
                    })
                }
            })
        }

        async fn read(&self, cache: &ResponseCache, target: &str) -> (usize, SerializedResponse) {
            let before = self.made.load(Ordering::SeqCst);
            let made = async {
                self.made.fetch_add(1, Ordering::SeqCst);
                let version = self.version.load(Ordering::SeqCst);
                let answer = json_response(StatusCode::OK, &format!("{target}{version}"));
                SerializedResponse::new(finalise_response(answer), "GET").await
            };
            let said = cache.get_or_compute(target, made).await.unwrap();
            (self.made.load(Ordering::SeqCst) - before, said)
        }
    }

    #[tokio::test]
    async fn response_is_cached_until_state_changes() {
        let swarm = Arc::new(Swarm::default());
        let cache = swarm.cache(IDLE_TIMEOUT);
        let says = |said: SerializedResponse, text: &str| {
            let body = String::from_utf8(said.body().to_vec()).unwrap();
            assert_eq!(body.trim_end(), format!("{text:?}"));
        };
        // The first response was made before any state marker was known.
        for made in [1, 1, 0, 0] {
            let (times, said) = swarm.read(&cache, "/a").await;
            assert_eq!(times, made);
            says(said, "/a0");
        }
        swarm.version.store(1, Ordering::SeqCst);
        for made in [1, 0] {
            let (times, said) = swarm.read(&cache, "/a").await;
            assert_eq!(times, made);
            says(said, "/a1");
        }
        assert_eq!(swarm.read(&cache, "/b").await.0, 1);
        assert_eq!(swarm.read(&cache, "/b").await.0, 0);
    }

    #[tokio::test]
    async fn batch_waits_briefly_for_recent_callers() {
        let (requests, mut received) = mpsc::channel(WAITERS_MAX);
        let mut batch = vec![oneshot::channel().0];
        for _ in 0..3 {
            requests.send(oneshot::channel().0).await.unwrap();
        }
        wait_for_full_batch(&mut received, &mut batch, 1).await;
        assert_eq!(batch.len(), 1, "nobody else is expected");
        wait_for_full_batch(&mut received, &mut batch, 3).await;
        assert_eq!(batch.len(), 4);
        let limit = Duration::from_secs(30);
        let alone = wait_for_full_batch(&mut received, &mut batch, 9);
        tokio::time::timeout(limit, alone).await.unwrap();
        assert_eq!(batch.len(), 4, "it goes on without them");
    }

    #[tokio::test]
    async fn unused_responses_are_evicted() {
        let swarm = Arc::new(Swarm::default());
        let cache = swarm.cache(Duration::from_millis(1));
        for _ in 0..2 {
            swarm.read(&cache, "/a").await;
            let forgotten = async {
                while cache.shared.entries.lock().bytes > 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            let limit = Duration::from_secs(30);
            tokio::time::timeout(limit, forgotten).await.unwrap();
        }
    }

    #[tokio::test]
    async fn cache_stays_within_its_capacity() {
        let swarm = Arc::new(Swarm::default());
        let cache = swarm.cache(IDLE_TIMEOUT);
        let long = "x".repeat(BYTES_MAX / 8);
        for n in 0..20 {
            swarm.read(&cache, &format!("{n}{long}")).await;
            let entries = cache.shared.entries.lock();
            let held = entries.by_target.iter();
            let bytes: usize = held.map(|(t, (_, said))| t.len() + said.size_bytes()).sum();
            assert_eq!(entries.bytes, bytes);
            assert!((1..=BYTES_MAX).contains(&bytes));
        }
        let too_long = "x".repeat(BYTES_MAX);
        swarm.read(&cache, &too_long).await;
        assert!(
            !cache
                .shared
                .entries
                .lock()
                .by_target
                .contains_key(&too_long)
        );
    }
}
