//! Limits concurrent session handshakes. Admitted sessions proceed in order; at the limit,
//! a worker is told when to retry. That is cheap for both sides, because its connection stays open.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Maximum concurrent session handshakes.
const HANDSHAKES_MAX: u64 = 4_096;
/// Minimum and maximum retry delay for a refused node.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));
/// Assumed handshakes per second until this leader has measured its own rate.
const PER_SECOND: u64 = 1_000;

/// Counts handshakes in progress and measures their throughput.
#[derive(Debug)]
pub struct HandshakeLimiter {
    within: AtomicU64,
    within_max: u64,
    passed: AtomicU64,
    /// Arrival time of the first handshake of the measurement, ns; 0: none.
    since_ns: AtomicU64,
}

impl Default for HandshakeLimiter {
    fn default() -> Self {
        Self::with_capacity(HANDSHAKES_MAX)
    }
}

/// Permit for one handshake; released on drop.
#[derive(Debug)]
pub struct HandshakePermit<'a>(&'a HandshakeLimiter);

impl Drop for HandshakePermit<'_> {
    fn drop(&mut self) {
        self.0.within.fetch_sub(1, Ordering::Relaxed);
        self.0.passed.fetch_add(1, Ordering::Relaxed);
    }
}

impl HandshakeLimiter {
    fn with_capacity(within_max: u64) -> Self {
        Self {
            within: AtomicU64::new(0),
            within_max,
            passed: AtomicU64::new(0),
            since_ns: AtomicU64::new(0),
        }
    }

    /// Returns a permit, or the retry delay. `now_ns` is the leader's monotonic clock.
    pub fn try_acquire(&self, now_ns: u64) -> Result<HandshakePermit<'_>, Duration> {
        let within = self.within.fetch_add(1, Ordering::Relaxed);
        if within == 0 {
            // No handshake was in progress, so the old measurement belongs to an earlier burst.
            self.since_ns.store(now_ns, Ordering::Relaxed);
            self.passed.store(0, Ordering::Relaxed);
        }
        if within < self.within_max {
            return Ok(HandshakePermit(self));
        }
        self.within.fetch_sub(1, Ordering::Relaxed);
        let since_ns = now_ns.saturating_sub(self.since_ns.load(Ordering::Relaxed));
        let passed = self.passed.load(Ordering::Relaxed);
        Err(retry_delay(within, passed, since_ns))
    }
}

/// Returns the time in which half of the current handshakes complete, at a rate of `passed` per
/// `since_ns`. By then there is room, but some are still in progress.
fn retry_delay(within: u64, passed: u64, since_ns: u64) -> Duration {
    let per_second = if passed == 0 {
        PER_SECOND
    } else {
        passed.saturating_mul(1_000_000_000) / since_ns.max(1)
    };
    let half_ms = within.saturating_mul(500) / per_second.max(1);
    Duration::from_millis(half_ms).clamp(RETRY_DELAY.0, RETRY_DELAY.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_is_limited_and_permits_are_released() {
        let limiter = HandshakeLimiter::with_capacity(2);
        let first = limiter.try_acquire(1).unwrap();
        let _second = limiter.try_acquire(2).unwrap();
        assert!(limiter.try_acquire(3).is_err());
        drop(first);
        let _third = limiter.try_acquire(4).unwrap();
        assert!(limiter.try_acquire(5).is_err());
        assert_eq!(limiter.within.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn rejected_node_retries_when_capacity_is_free() {
        let second = 1_000_000_000;
        assert_eq!(retry_delay(4_000, 0, second), Duration::from_secs(2));
        assert_eq!(retry_delay(4_000, 1_000, second), Duration::from_secs(2));
        assert_eq!(
            retry_delay(4_000, 4_000, second),
            Duration::from_millis(500)
        );
        assert_eq!(retry_delay(4_000, 1_000_000, second), RETRY_DELAY.0);
        assert_eq!(retry_delay(4_000, 1, 60 * second), RETRY_DELAY.1);
        assert_eq!(retry_delay(u64::MAX, 1, 0), RETRY_DELAY.1);
    }
}
