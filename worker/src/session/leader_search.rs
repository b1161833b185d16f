//! Retry policy of the search for the leader. Managers are asked often at first, since an
//! election takes some tens of milliseconds, then with exponential backoff; all waits grow with
//! the swarm. A manager's hint at the leader is followed at once, and a retry-after time is
//! respected.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::RngExt as _;

/// Duration of the initial phase of a search for the leader, in which managers are asked often.
const FAST_PHASE: Duration = Duration::from_secs(2);
/// Shortest and longest wait between two calls to one manager in the initial phase.
const FAST_WAIT: (Duration, Duration) = (Duration::from_millis(15), Duration::from_millis(35));
/// First and longest upper limit of the backoff after that. The wait is random below it
/// (jitter), so that workers which failed together do not retry together.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// Longest random delay of the first call to each manager but the first.
const SPREAD: Duration = Duration::from_millis(10);
/// Delay of the first call to an address that no leader has listed, such as a name that the operator
/// gave. It may lead to a manager that is called at its listed address, too, and a second session
/// there would end the first.
const UNLISTED_WAIT: Duration = Duration::from_secs(1);
/// A manager that took this long to refuse is overloaded, and is asked with backoff.
const SLOW: Duration = Duration::from_millis(500);
/// Heartbeat period of a swarm that is not large. A leader sets a longer one for a large swarm,
/// from which workers derive the factor for their waits.
const PERIOD: Duration = Duration::from_millis(500);
/// Maximum factor for all waits of a search.
const PACE_MAX: u32 = 8;
/// Longest retry-after time accepted from a manager.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(30);

/// Refusal of a session by a manager.
#[derive(Debug, Clone, Copy, Default)]
pub struct SessionRefusal {
    /// Whether the refusal is temporary, so that the next answer may differ at any moment.
    pub is_temporary: bool,
    /// Time that the manager took to answer.
    pub took: Duration,
    /// Retry-after time, if the manager named one.
    pub retry_after: Option<Duration>,
}

/// One search for the leader.
#[derive(Debug)]
pub struct LeaderSearch {
    managers: BTreeMap<String, CandidateState>,
    first: Vec<(String, Duration)>,
    /// Addresses that managers named as the leader's, with the number of these hints.
    hinted: BTreeMap<String, u32>,
    /// Factor for all waits of the search, from the heartbeat period.
    pace: u32,
}

/// An address that is searched.
#[derive(Debug, Default)]
struct CandidateState {
    /// Number of calls since the initial phase.
    times: u32,
    is_unlisted: bool,
}

/// Maximum hints to one leader address that are followed at once, per search.
const HINTS_MAX: u32 = 20;

impl LeaderSearch {
    /// Creates a search over the last leader, the `managers` that it listed, and the addresses given by
    /// the operator, in a swarm with this heartbeat `period`.
    pub fn new(leader: &str, managers: &[String], seeds: &[String], period: Duration) -> Self {
        let pace = u32::try_from(period.as_millis() / PERIOD.as_millis()).unwrap_or(PACE_MAX);
        let pace = pace.clamp(1, PACE_MAX);
        let mut order: Vec<&str> = Vec::new();
        let mut add = |addr| {
            if !str::is_empty(addr) && !order.contains(&addr) {
                order.push(addr);
            }
            order.len()
        };
        let is_listed = managers.iter().any(|addr| addr == leader);
        let mut listed = if is_listed { add(leader) } else { 0 };
        for addr in managers {
            listed = add(addr);
        }
        add(leader);
        for addr in seeds {
            add(addr);
        }
        // Without a list, the first address is as good.
        let listed = listed.max(1);
        let mut random = rand::rng();
        let (mut called, mut first) = (BTreeMap::new(), Vec::new());
        for (index, addr) in order.into_iter().enumerate() {
            let is_unlisted = index >= listed;
            let wait = match index {
                0 => Duration::ZERO,
                _ if is_unlisted => UNLISTED_WAIT * pace,
                _ => random.random_range(Duration::ZERO..=SPREAD * pace),
            };
            first.push((addr.to_owned(), wait));
            let state = CandidateState {
                times: 0,
                is_unlisted,
            };
            called.insert(addr.to_owned(), state);
        }
        Self {
            managers: called,
            first,
            hinted: BTreeMap::new(),
            pace,
        }
    }

    /// Returns the managers to ask at the start, each with its delay.
    pub fn initial_attempts(&self) -> Vec<(String, Duration)> {
        self.first.clone()
    }

    /// Returns whether `addr` is one of the managers searched.
    pub fn is_candidate(&self, addr: &str) -> bool {
        self.managers.contains_key(addr)
    }

    /// Returns the wait before the next call to `addr`; `None` for an address known only from a
    /// hint. `elapsed`: time since the search began.
    pub fn retry_delay(
        &mut self,
        addr: &str,
        answer: SessionRefusal,
        elapsed: Duration,
    ) -> Option<Duration> {
        let called = self.managers.get_mut(addr)?;
        let mut random = rand::rng();
        if let Some(retry_after) = answer.retry_after {
            let retry_after = retry_after.min(RETRY_AFTER_MAX);
            return Some(random.random_range(retry_after..=retry_after + retry_after / 2));
        }
        let is_fast_phase = elapsed < FAST_PHASE * self.pace && !called.is_unlisted;
        if answer.is_temporary && answer.took < SLOW && is_fast_phase {
            let (least, most) = (FAST_WAIT.0 * self.pace, FAST_WAIT.1 * self.pace);
            return Some(random.random_range(least..=most));
        }
        let most = BACKOFF
            .0
            .saturating_mul(1_u32.checked_shl(called.times).unwrap_or(u32::MAX))
            .min(BACKOFF.1)
            .saturating_mul(self.pace);
        called.times = called.times.saturating_add(1).min(16);
        Some(random.random_range(FAST_WAIT.1..=most))
    }

    /// Returns whether to ask `addr` at once because another manager named it. Limited, since
    /// managers may name each other.
    pub fn should_follow_redirect(&mut self, addr: &str) -> bool {
        if self.hinted.len() >= 64 && !self.hinted.contains_key(addr) {
            return false;
        }
        let times = self.hinted.entry(addr.to_owned()).or_default();
        *times += 1;
        *times <= HINTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(items: &[&str]) -> Vec<String> {
        items.iter().map(|s| (*s).to_owned()).collect()
    }

    const HOPEFUL: SessionRefusal = SessionRefusal {
        is_temporary: true,
        took: Duration::ZERO,
        retry_after: None,
    };

    fn seek(managers: &[&str]) -> LeaderSearch {
        LeaderSearch::new("", &addrs(managers), &[], PERIOD)
    }

    #[test]
    fn last_leader_is_tried_first_and_no_manager_twice() {
        let managers = addrs(&["a:1", "b:1"]);
        let seek = LeaderSearch::new("b:1", &managers, &addrs(&["a:1"]), PERIOD);
        let first = seek.initial_attempts();
        assert_eq!(first[0], ("b:1".to_owned(), Duration::ZERO));
        assert_eq!(first.len(), 2);
        assert!(first.iter().all(|(_, wait)| *wait <= SPREAD));
    }

    #[test]
    fn dns_name_is_tried_after_the_listed_managers() {
        let seeds = addrs(&["a:1", "name:1"]);
        let mut seek = LeaderSearch::new("name:1", &addrs(&["a:1", "b:1"]), &seeds, PERIOD);
        let mut first = seek.initial_attempts();
        assert_eq!(first.pop(), Some(("name:1".to_owned(), UNLISTED_WAIT)));
        assert!(first.iter().all(|(_, wait)| *wait <= SPREAD));
        // It is looked up again each time, which need not be often.
        let waits: Vec<Duration> = (0..20)
            .map(|_| seek.retry_delay("name:1", HOPEFUL, UNLISTED_WAIT).unwrap())
            .collect();
        assert!(waits.iter().all(|wait| *wait >= FAST_WAIT.1), "{waits:?}");

        // Before any leader has sent a list, one address is called at once.
        let first = LeaderSearch::new("", &[], &seeds, PERIOD).initial_attempts();
        let expected = [("a:1", Duration::ZERO), ("name:1", UNLISTED_WAIT)];
        assert!(first.iter().map(|(a, w)| (a.as_str(), *w)).eq(expected));
    }

    #[test]
    fn search_backs_off_over_time() {
        let mut seek = seek(&["a:1"]);
        let young = seek.retry_delay("a:1", HOPEFUL, Duration::from_millis(100));
        assert!(young.unwrap() <= FAST_WAIT.1);
        let old: Vec<Duration> = (0..40)
            .map(|_| {
                seek.retry_delay("a:1", HOPEFUL, Duration::from_secs(60))
                    .unwrap()
            })
            .collect();
        assert!(old[0] <= BACKOFF.0 && old[1] <= BACKOFF.0 * 2);
        assert!(old.iter().all(|wait| *wait <= BACKOFF.1));
        // The waits are spread over the whole range, not bunched at its end.
        assert!(old[5..].iter().any(|wait| *wait < BACKOFF.1 / 2));
        assert!(old[5..].iter().any(|wait| *wait > BACKOFF.1 / 2));
        assert_eq!(seek.retry_delay("x:1", HOPEFUL, Duration::ZERO), None);
    }

    #[test]
    fn lasting_rejection_and_slow_response_reduce_retries() {
        let stands = SessionRefusal::default();
        let slow = SessionRefusal {
            took: Duration::from_secs(2),
            ..HOPEFUL
        };
        for answer in [stands, slow] {
            let wait = seek(&["a:1"]).retry_delay("a:1", answer, Duration::ZERO);
            assert!(wait.unwrap() >= FAST_WAIT.1, "{wait:?}");
        }
    }

    #[test]
    fn manager_retry_after_is_honoured() {
        let busy = |retry_after| SessionRefusal {
            retry_after: Some(retry_after),
            ..HOPEFUL
        };
        let mut seek = seek(&["a:1"]);
        for _ in 0..20 {
            let said = Duration::from_secs(2);
            let wait = seek.retry_delay("a:1", busy(said), Duration::ZERO).unwrap();
            assert!(wait >= said && wait <= said + said / 2, "{wait:?}");
        }
        let wait = seek.retry_delay("a:1", busy(Duration::MAX), Duration::ZERO);
        assert!(wait.unwrap() <= RETRY_AFTER_MAX * 2);
    }

    #[test]
    fn large_swarm_retries_less_often() {
        let managers = addrs(&["a:1"]);
        let mut large = LeaderSearch::new("", &managers, &[], PERIOD * 5);
        let wait = large
            .retry_delay("a:1", HOPEFUL, Duration::from_secs(5))
            .unwrap();
        assert!(wait >= FAST_WAIT.0 * 5 && wait <= FAST_WAIT.1 * 5);
        assert_eq!(
            LeaderSearch::new("", &managers, &[], Duration::MAX).pace,
            PACE_MAX
        );
        assert_eq!(
            LeaderSearch::new("", &managers, &[], Duration::ZERO).pace,
            1
        );
    }

    #[test]
    fn redirect_loop_causes_no_request_storm() {
        let mut seek = seek(&["a:1"]);
        let followed = (0..1000)
            .filter(|_| seek.should_follow_redirect("b:1"))
            .count();
        assert_eq!(followed, HINTS_MAX as usize);
    }
}
