//! The swarm's clock: timestamps of the leader's entries, which all timeouts are measured by.
//! A host's clock may be corrected by hours, while its manager leads or between two leaders;
//! no timeout may get longer or shorter by that.
//!
//! The clock continues from the newest timestamp in the replicated state at the pace of the
//! monotonic clock. If the host's wall clock disagrees for a while, the wall clock is right, and
//! all timestamps in the replicated state are shifted to it ([`Clock::take_skew_correction`]).

use std::time::{Duration, Instant};

use skep_core::state::{Nanos, World};
use skep_proto::clock::{now_ns, to_nanos};
use skep_proto::objects::Identified;

/// Maximum difference from the host's clock that is corrected at once and not logged.
const SKEW_NS_MAX: Nanos = 5_000_000_000;
/// How long a larger difference must last before it is corrected, because time synchronisation may
/// still fix the host's clock after a boot.
const SKEW_DURATION_MIN: Duration = Duration::from_secs(60);

/// The swarm's clock. Strictly increasing except for corrections, so that the planner can tell what
/// preceded an update from what the update created.
#[derive(Debug)]
pub(super) struct Clock {
    last: Nanos,
    read_at: Instant,
    /// Time at which the host's clock was first found wrong, and by how much.
    skew: Option<(Instant, Nanos)>,
}

impl Clock {
    /// Continues from the newest timestamp in `world`.
    pub fn resume_from(world: &World) -> Self {
        Self::new(latest_timestamp(world), now_ns(), Instant::now())
    }

    fn new(newest: Nanos, host: Nanos, read_at: Instant) -> Self {
        // The age of the newest timestamp is unknown, so the host's clock applies if it is later.
        Self {
            last: newest.max(host),
            read_at,
            skew: None,
        }
    }

    pub fn now(&mut self) -> Nanos {
        self.time_at(now_ns(), Instant::now())
    }

    /// Returns the shift to apply to all timestamps in the replicated state, if one is needed.
    pub fn take_skew_correction(&mut self) -> Option<Nanos> {
        self.take_skew_correction_at(now_ns(), Instant::now())
    }

    /// Returns the swarm's time. `host` is the wall clock, `at` the monotonic clock at the
    /// same moment.
    fn time_at(&mut self, host: Nanos, at: Instant) -> Nanos {
        let passed = to_nanos(at.saturating_duration_since(self.read_at));
        let steady = self.last.saturating_add(passed);
        let off = host.saturating_sub(steady);
        let next = if off.saturating_abs() > SKEW_NS_MAX {
            let is_same = |by: Nanos| by.saturating_sub(off).saturating_abs() <= SKEW_NS_MAX;
            let earlier = self.skew.filter(|(_, by)| is_same(*by));
            self.skew = Some(earlier.unwrap_or((at, off)));
            steady
        } else {
            self.skew = None;
            // If the swarm's clock is ahead of the host's, it runs at half speed until the host
            // catches up.
            host.max(self.last.saturating_add(passed / 2))
        };
        self.last = next.max(self.last.saturating_add(1));
        self.read_at = at;
        self.last
    }

    fn take_skew_correction_at(&mut self, host: Nanos, at: Instant) -> Option<Nanos> {
        let now = self.time_at(host, at);
        let (since, _) = self.skew?;
        if at.saturating_duration_since(since) < SKEW_DURATION_MIN {
            return None;
        }
        self.skew = None;
        self.last = host;
        Some(host.saturating_sub(now))
    }
}

fn latest_timestamp(world: &World) -> Nanos {
    let services = world.services().map(|s| s.meta().updated_at_ns);
    let tasks = world.tasks().map(|t| t.meta().updated_at_ns);
    let nodes = world.nodes().map(|n| n.meta().updated_at_ns);
    services.chain(tasks).chain(nodes).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Nanos = 1_000_000_000;
    const HOUR: Nanos = 3_600 * SECOND;

    /// A clock under test on a host whose wall clock reads `host` after the given seconds.
    struct Host {
        clock: Clock,
        began: Instant,
    }

    impl Host {
        fn new(newest: Nanos, host: Nanos) -> Self {
            let began = Instant::now();
            Self {
                clock: Clock::new(newest, host, began),
                began,
            }
        }

        fn read(&mut self, after_s: u64, host: Nanos) -> Nanos {
            let at = self.began + Duration::from_secs(after_s);
            self.clock.time_at(host, at)
        }

        fn correct(&mut self, after_s: u64, host: Nanos) -> Option<Nanos> {
            let at = self.began + Duration::from_secs(after_s);
            self.clock.take_skew_correction_at(host, at)
        }
    }

    #[test]
    fn entry_timestamps_are_unique() {
        let mut clock = Clock::resume_from(&World::default());
        let times: Vec<Nanos> = (0..1000).map(|_| clock.now()).collect();
        assert!(times.windows(2).all(|pair| pair[0] < pair[1]));
    }

    #[test]
    fn time_keeps_advancing_when_the_host_clock_jumps() {
        for by in [-HOUR, HOUR] {
            let mut host = Host::new(0, 9 * HOUR);
            assert_eq!(host.read(1, 9 * HOUR + SECOND), 9 * HOUR + SECOND);
            let set = 9 * HOUR + by;
            assert_eq!(host.read(2, set + 2 * SECOND), 9 * HOUR + 2 * SECOND);
            assert_eq!(host.correct(61, set + 61 * SECOND), None);
            assert_eq!(host.correct(62, set + 62 * SECOND), Some(by));
            assert_eq!(host.read(63, set + 63 * SECOND), set + 63 * SECOND);
            assert_eq!(host.correct(200, set + 200 * SECOND), None);
        }
    }

    #[test]
    fn oscillating_host_clock_is_ignored() {
        let mut host = Host::new(0, 9 * HOUR);
        assert_eq!(host.correct(40, HOUR), None);
        assert_eq!(host.correct(90, 7 * HOUR), None);
        assert_eq!(host.correct(120, 9 * HOUR + 120 * SECOND), None);
        let now = host.read(121, 9 * HOUR + 121 * SECOND);
        assert_eq!(now, 9 * HOUR + 121 * SECOND);
    }

    #[test]
    fn new_leader_continues_from_the_previous_time() {
        let mut host = Host::new(9 * HOUR, 7 * HOUR);
        assert_eq!(host.read(5, 7 * HOUR + 5 * SECOND), 9 * HOUR + 5 * SECOND);
        let moved = host.correct(65, 7 * HOUR + 65 * SECOND);
        assert_eq!(moved, Some(-2 * HOUR));
        let mut quiet = Host::new(HOUR, 7 * HOUR);
        assert_eq!(quiet.read(5, 7 * HOUR + 5 * SECOND), 7 * HOUR + 5 * SECOND);
    }

    #[test]
    fn clock_slows_down_when_slightly_ahead() {
        let mut host = Host::new(9 * HOUR + 4 * SECOND, 9 * HOUR);
        assert_eq!(host.read(2, 9 * HOUR + 2 * SECOND), 9 * HOUR + 5 * SECOND);
        assert_eq!(host.read(8, 9 * HOUR + 8 * SECOND), 9 * HOUR + 8 * SECOND);
    }
}
