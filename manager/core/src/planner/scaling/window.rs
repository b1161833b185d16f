//! Highest recommended number of replicas within a time window.

use std::collections::VecDeque;

use crate::state::Nanos;

/// Recommendations that may still become the highest. Each is lower than the one
/// before, so that the first is the highest, and a long window costs little memory.
#[derive(Debug, Default)]
pub struct StabilisationWindow {
    since: Option<Nanos>,
    falling: VecDeque<(Nanos, u64)>,
}

impl StabilisationWindow {
    /// Adds a recommendation.
    pub fn push(&mut self, at: Nanos, replicas: u64) {
        self.since.get_or_insert(at);
        let higher = self.falling.partition_point(|(_, other)| *other > replicas);
        self.falling.truncate(higher);
        self.falling.push_back((at, replicas));
    }

    /// Returns the highest recommendation of the last `window_ns`;
    /// `None` until recommendations have been recorded for that long.
    pub fn highest_recommendation(&mut self, at: Nanos, window_ns: Nanos) -> Option<u64> {
        let from = at.saturating_sub(window_ns);
        if self.since.is_none_or(|since| since > from) {
            return None;
        }
        while self.falling.len() > 1 && self.falling.front().is_some_and(|(at, _)| *at < from) {
            self.falling.pop_front();
        }
        self.falling.front().map(|(_, replicas)| *replicas)
    }
}
