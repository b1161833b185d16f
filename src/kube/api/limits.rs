//! Limits of this API on a host, for all its clients together: memory, and lists that are made at once. A
//! client that asks for more gets an error, and the manager on the host goes on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};

use crate::failure::StatusError;

/// Maximum lists that are made at once for requests, and how long others wait for their turn.
const LISTS_MAX: usize = 8;
pub(super) const QUEUE_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum watches.
const WATCHES_MAX: usize = 256;
/// Maximum time for which a permit stays taken after its read.
const COOLDOWN_MAX: Duration = Duration::from_secs(1);

/// Maximum size of all lists that clients have not taken yet, bytes.
const UNSENT_BYTES_MAX: usize = 256 << 20;
/// Maximum size of what all watches know of their lists, bytes.
const KNOWN_BYTES_MAX: usize = 256 << 20;
/// Maximum size of the objects that watches keep to tell of their removal, bytes.
const LAST_BYTES_MAX: usize = 64 << 20;

/// Limits of a host.
#[derive(Debug)]
pub(super) struct ApiLimits {
    /// Permits for list requests.
    lists: Semaphore,
    /// Permits for watches that reread their lists.
    reads: Arc<Semaphore>,
    pub watches: CapacityPool,
    pub unsent: CapacityPool,
    pub known: CapacityPool,
    pub last: CapacityPool,
}

/// Returns how many lists are read at once for watches, which need a new one for nearly every change: half as
/// many as there are processors, but at least two.
fn max_concurrent_reads() -> usize {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    (processors / 2).max(2)
}

impl Default for ApiLimits {
    fn default() -> Self {
        Self {
            lists: Semaphore::new(LISTS_MAX),
            reads: Arc::new(Semaphore::new(max_concurrent_reads())),
            watches: CapacityPool::new(WATCHES_MAX),
            unsent: CapacityPool::new(UNSENT_BYTES_MAX),
            known: CapacityPool::new(KNOWN_BYTES_MAX),
            last: CapacityPool::new(LAST_BYTES_MAX),
        }
    }
}

impl ApiLimits {
    /// Waits for the turn of a request to make its list, at most for `wait`.
    pub async fn acquire_list_permit(
        &self,
        wait: Duration,
    ) -> Result<SemaphorePermit<'_>, StatusError> {
        let permit = timeout(wait, self.lists.acquire()).await;
        let permit = permit.ok().and_then(Result::ok);
        permit.ok_or_else(|| too_many_requests("this host is handling too many list requests"))
    }

    /// Waits for the turn of a watch to read its list.
    pub async fn acquire_read_permit(&self) -> ReadPermit {
        // Nobody closes the semaphore.
        let permit = self.reads.clone().acquire_owned().await.ok();
        ReadPermit {
            permit,
            began: Instant::now(),
        }
    }
}

/// Returns the error for a client that has to come back later. `kubectl` and others do so by themselves, up
/// to ten times.
pub(super) fn too_many_requests(why: &str) -> StatusError {
    let message = format!("{why}: try again in a moment, or use another manager");
    StatusError {
        details: json!({"retryAfterSeconds": 1}),
        ..StatusError::new(429, "TooManyRequests", message)
    }
}

/// Permit for a watch to reread its list.
#[derive(Debug)]
pub(super) struct ReadPermit {
    permit: Option<OwnedSemaphorePermit>,
    began: Instant,
}

impl ReadPermit {
    /// Releases the permit after a cooldown as long as the read took, up to [`COOLDOWN_MAX`], so that watches leave
    /// time to others however many they are.
    pub fn release(self) {
        let rest = self.began.elapsed().min(COOLDOWN_MAX);
        tokio::spawn(async move {
            sleep(rest).await;
            drop(self.permit);
        });
    }
}

/// A limited resource, of which one client may take at most half. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct CapacityPool {
    max: usize,
    taken: Arc<Mutex<PoolUsage>>,
}

#[derive(Debug, Default)]
struct PoolUsage {
    all: usize,
    by_client: BTreeMap<String, usize>,
}

impl CapacityPool {
    pub fn new(max: usize) -> Self {
        Self {
            max,
            taken: Arc::default(),
        }
    }

    /// Returns the share of a client's request, which is empty at first.
    pub fn new_reservation(&self, client: &str) -> Reservation {
        Reservation {
            pool: self.clone(),
            client: client.to_owned(),
            amount: 0,
        }
    }
}

/// Part of a pool, which is free again when this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    pool: CapacityPool,
    client: String,
    amount: usize,
}

impl Reservation {
    /// Returns the most that one client can have.
    pub fn client_limit(&self) -> usize {
        self.pool.max / 2
    }

    /// Resizes it to `amount`. Returns whether the pool had enough capacity; else it stays as it is.
    pub fn try_resize(&mut self, amount: usize) -> bool {
        self.resize_within_limits(amount, false) == amount
    }

    /// Resizes it to as much of `amount` as is available. Returns its size.
    pub fn resize_up_to(&mut self, amount: usize) -> usize {
        self.resize_within_limits(amount, true)
    }

    /// Resizes it, and returns its size. Takes less than was asked for only with `is_partial`.
    fn resize_within_limits(&mut self, amount: usize, is_partial: bool) -> usize {
        let CapacityPool { max, taken } = &self.pool;
        let mut taken = taken.lock();
        let own = taken.by_client.remove(&self.client).unwrap_or_default();
        let (others, own) = (taken.all - self.amount, own - self.amount);
        let free = (max - others).min(self.client_limit().saturating_sub(own));
        if is_partial || amount <= free {
            self.amount = amount.min(free);
        }
        taken.all = others + self.amount;
        if own + self.amount > 0 {
            let client = self.client.clone();
            taken.by_client.insert(client, own + self.amount);
        }
        self.amount
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.try_resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_is_shared_and_released() {
        let pool = CapacityPool::new(100);
        let (mut one, mut more) = (pool.new_reservation("ann"), pool.new_reservation("ann"));
        assert!(one.try_resize(30) && !more.try_resize(21) && more.try_resize(20));
        assert_eq!(more.resize_up_to(100), 20, "half is for others");
        let (mut other, mut last) = (pool.new_reservation("bob"), pool.new_reservation("eve"));
        assert!(other.try_resize(40) && !last.try_resize(11) && last.try_resize(10));
        drop(one);
        assert!(!more.try_resize(51) && more.try_resize(50));
        assert_eq!(last.resize_up_to(20), 10);
        drop((more, other, last));
        assert_eq!(pool.taken.lock().all, 0);
        assert!(pool.taken.lock().by_client.is_empty());
    }

    #[tokio::test]
    async fn read_yields_for_as_long_as_it_ran() {
        let limits = ApiLimits::default();
        let read = Duration::from_millis(20);
        let mut turns = Vec::new();
        for _ in 0..max_concurrent_reads() {
            turns.push(limits.acquire_read_permit().await);
        }
        sleep(read).await;
        let ended = Instant::now();
        turns.into_iter().for_each(ReadPermit::release);
        let next = limits.acquire_read_permit().await;
        assert!(ended.elapsed() >= read);
        // Dropped with its watch, a turn is over at once.
        drop(next);
        assert!(
            timeout(QUEUE_TIMEOUT, limits.acquire_read_permit())
                .await
                .is_ok()
        );
    }

    #[tokio::test]
    async fn list_is_rejected_if_it_waits_too_long() {
        let limits = ApiLimits::default();
        let others = limits.lists.try_acquire_many(8).unwrap();
        let refused = limits.acquire_list_permit(Duration::ZERO).await;
        let refused = refused.unwrap_err();
        assert_eq!(refused.code, 429);
        drop(others);
        assert!(limits.acquire_list_permit(QUEUE_TIMEOUT).await.is_ok());
    }
}
