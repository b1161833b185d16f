//! Metrics for monitoring: log positions and commit durations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;

use super::Consensus;

/// Upper bounds of the histogram buckets for commit durations, in microseconds.
const BOUNDS_US: [u64; 12] = [
    500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    5_000_000,
];

/// Histogram of this manager's commit durations since its start.
#[derive(Debug, Default)]
pub(super) struct CommitLatencyHistogram {
    /// Commits per bucket; the last bucket has no upper bound.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl CommitLatencyHistogram {
    /// Records the duration of a commit.
    pub fn record(&self, duration: Duration) {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let bucket = BOUNDS_US.partition_point(|bound| *bound < us);
        if let Some(count) = self.buckets.get(bucket) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    fn snapshot(&self) -> CommitDurations {
        let mut count = 0;
        let mut up_to = Vec::with_capacity(BOUNDS_US.len());
        for (bucket, bound) in self.buckets.iter().zip(BOUNDS_US) {
            count += bucket.load(Ordering::Relaxed);
            up_to.push((Duration::from_micros(bound), count));
        }
        let longer = self.buckets.last().map_or(0, |c| c.load(Ordering::Relaxed));
        CommitDurations {
            up_to,
            count: count + longer,
            sum: Duration::from_micros(self.sum_us.load(Ordering::Relaxed)),
        }
    }
}

/// Distribution of the time from proposing a transaction to its application.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommitDurations {
    /// Upper bounds of the buckets, each with the number of commits up to it (cumulative).
    pub up_to: Vec<(Duration, u64)>,
    /// Number of commits.
    pub count: u64,
    /// Total duration of the commits.
    pub sum: Duration,
}

/// Metrics of consensus on this manager.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsensusMetrics {
    /// Index of the newest log entry.
    pub last: u64,
    /// Index of the newest entry that is applied.
    pub applied: u64,
    /// Number of entries in the log; earlier ones are in a snapshot.
    pub entries: u64,
    /// Commits that this manager proposed as the leader.
    pub commits: CommitDurations,
}

impl Consensus {
    /// Returns the current metrics.
    pub fn metrics(&self) -> ConsensusMetrics {
        let metrics = self.core.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let purged = metrics.purged.map_or(0, |id| id.index);
        ConsensusMetrics {
            last,
            applied: metrics.last_applied.map_or(0, |id| id.index),
            entries: last.saturating_sub(purged),
            commits: self.core.commits.snapshot(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_histogram_buckets_are_cumulative() {
        let commits = CommitLatencyHistogram::default();
        for us in [1, 500, 501, 9_000_000] {
            commits.record(Duration::from_micros(us));
        }
        let read = commits.snapshot();
        assert_eq!(
            (read.up_to[0].1, read.up_to[1].1, read.up_to[11].1),
            (2, 3, 3)
        );
        assert_eq!(
            (read.count, read.sum),
            (4, Duration::from_micros(9_001_002))
        );
    }
}
