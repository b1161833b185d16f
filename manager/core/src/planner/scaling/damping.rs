//! Keeps noise from adding and removing replicas by turns.

use crate::state::{Nanos, SECOND_NS};

/// Soon after replicas were removed, some are added only if load asks for them for this long. Longer
/// than most bursts, which the tasks have capacity left for.
const HIGH_NS_MIN: Nanos = 30 * SECOND_NS;
/// Shorter time if tasks are busy to the full: more than one reading, which come every five seconds.
const FULL_NS_MIN: Nanos = 4 * SECOND_NS;
/// Maximum number of times that the scale-down delay doubles, while load goes up and down.
const DOUBLINGS_MAX: u32 = 2;

/// Directions in which a service was scaled, and load that has not led to a change yet.
#[derive(Debug, Default)]
pub struct FlapDamper {
    /// Whether the last change added replicas.
    has_grown: Option<bool>,
    /// Time of the last change of direction.
    turned_at: Option<Nanos>,
    /// Number of times that the scale-down delay has doubled.
    doublings: u32,
    high_since: Option<Nanos>,
    full_since: Option<Nanos>,
}

impl FlapDamper {
    /// Notes whether load asks for more replicas now, and whether tasks have no capacity left.
    pub fn record_load(&mut self, at: Nanos, is_high: bool, is_full: bool) {
        self.high_since = is_high.then(|| self.high_since.unwrap_or(at));
        self.full_since = is_full.then(|| self.full_since.unwrap_or(at));
    }

    /// Whether replicas may be added.
    pub fn may_scale_up(&self, at: Nanos, window_ns: Nanos) -> bool {
        let lasts = |since: Option<Nanos>, min| since.is_some_and(|since| at - since >= min);
        self.has_grown != Some(false)
            || !self.has_reversed_recently(at, window_ns, 2)
            || lasts(self.high_since, HIGH_NS_MIN)
            || lasts(self.full_since, FULL_NS_MIN)
    }

    /// Whether replicas may be removed.
    pub fn may_scale_down(&self, at: Nanos, window_ns: Nanos) -> bool {
        self.has_grown != Some(true) || !self.has_reversed_recently(at, window_ns, 2)
    }

    /// Returns the time for which replicas are kept after load has asked for them.
    pub fn scale_down_delay_ns(&self, window_ns: Nanos) -> Nanos {
        window_ns.saturating_mul(1_i64 << self.doublings)
    }

    /// Records a change of the number of replicas.
    pub fn record_replica_change(&mut self, at: Nanos, window_ns: Nanos, has_grown: bool) {
        if self.has_grown == Some(has_grown) {
            return;
        }
        if has_grown {
            // The replicas that were removed are needed again: soon, or after hours without a turn.
            if self.has_reversed_recently(at, window_ns, 6) {
                self.doublings = (self.doublings + 1).min(DOUBLINGS_MAX);
            } else if !self.has_reversed_recently(at, window_ns, 24) {
                self.doublings = self.doublings.saturating_sub(1);
            }
        }
        if self.has_grown.is_some() {
            self.turned_at = Some(at);
        }
        self.has_grown = Some(has_grown);
    }

    fn has_reversed_recently(&self, at: Nanos, window_ns: Nanos, windows: i64) -> bool {
        let turned_at = self.turned_at;
        turned_at.is_some_and(|turned| at - turned < window_ns.saturating_mul(windows))
    }
}
