//! Rate limit for work on behalf of one worker.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Rate limiter: allows a burst at once, then one turn per interval.
#[derive(Debug)]
pub(super) struct RateLimiter {
    interval: Duration,
    burst: Duration,
    /// Time by which all reserved turns have passed, at one per interval.
    until: Instant,
}

impl RateLimiter {
    pub fn new(interval: Duration, burst: u32) -> Self {
        Self {
            interval,
            burst: interval * burst,
            until: Instant::now(),
        }
    }

    /// Waits for the next turn.
    pub async fn acquire(&mut self) {
        if let Some(at) = self.reserve(Instant::now()) {
            sleep_until(at).await;
        }
    }

    /// Reserves the next turn. Returns its time; `None` if that is now.
    fn reserve(&mut self, now: Instant) -> Option<Instant> {
        self.until = self.until.max(now) + self.interval;
        let at = self.until.checked_sub(self.burst);
        at.filter(|at| *at > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn burst_is_allowed_then_rate_limited() {
        let second = Duration::from_secs(1);
        let mut pace = RateLimiter::new(second, 5);
        let now = Instant::now() + second;
        for _ in 0..5 {
            assert_eq!(pace.reserve(now), None);
        }
        assert_eq!(pace.reserve(now), Some(now + second));
        assert_eq!(pace.reserve(now + second), Some(now + 2 * second));
        assert_eq!(pace.reserve(now + 60 * second), None);
    }
}
