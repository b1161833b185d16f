//! Restart backoff: how long a slot waits between the end of a task and the start of the next
//! one. The first failures in a row wait for the configured delay, then it doubles each time,
//! up to a limit. A task that ran well for a while, or exited with 0, resets the failure count.
//!
//! Tasks that never ran have a lower cap, because their image or a folder is missing, and
//! only a retry shows whether it is there now. Their delay comes before placement, pull and
//! container creation, not only before the start, because these are what a retry costs.

use skep_proto::v1::{RestartHistory, RestartPolicy, Task, TaskState};

use super::order;
use crate::state::service::{RESTART_DELAY_NS_DEFAULT, RESTART_MAX_DELAY_NS_DEFAULT};
use crate::state::{Nanos, SECOND_NS};

/// Consecutive failures before the delay grows.
pub(crate) const FAILURES_BEFORE_BACKOFF: u64 = 3;
/// First backoff step where the configured delay is 0.
const GROWS_FROM_NS: Nanos = SECOND_NS;
/// Minimum run time that resets the failure count, or `RAN_WELL_DELAYS` restart delays if longer.
const RAN_WELL_NS_MIN: Nanos = 60 * SECOND_NS;
const RAN_WELL_DELAYS: Nanos = 10;

/// Maximum delay before retrying a task that never ran, unless the configured delay is longer.
const TRY_NS_MAX: Nanos = 15 * SECOND_NS;

/// Whether a task ended before it ran, because its image or container could
/// not be obtained or started, or its dependencies were not met in time. `ran_ns`: how long it ran, if that is known.
pub(super) fn failed_before_running(task: &Task, ran_ns: Option<Nanos>) -> bool {
    let container = task.container_status();
    match task.state() {
        TaskState::Rejected => true,
        TaskState::Failed if order::has_dependency_wait_timed_out(task) => true,
        // A container without an exit code was created but never started.
        TaskState::Failed => ran_ns.is_none() && container.is_some_and(|c| c.exit_code.is_none()),
        _ => false,
    }
}

/// Whether `task` must wait out its restart delay before its placement, pull and creation.
pub(crate) fn must_wait_before_scheduling(task: &Task) -> bool {
    task.state() < TaskState::Assigned
        && task.desired() == TaskState::Ready
        && task.start_at_ns > 0
        && task.restarts.as_ref().is_some_and(|r| r.unstarted > 0)
}

/// Returns the delay before the next start, given the restart history.
pub(super) fn next_start_delay_ns(policy: &RestartPolicy, history: &RestartHistory) -> Nanos {
    match history.unstarted {
        0 => backoff_delay_ns(policy, history.in_a_row),
        tries => {
            let longest = base_delay_ns(policy).max(TRY_NS_MAX);
            let least = if tries > FAILURES_BEFORE_BACKOFF {
                GROWS_FROM_NS
            } else {
                0
            };
            backoff_delay_ns(policy, tries).min(longest).max(least)
        }
    }
}

/// Returns the configured restart delay.
pub(super) fn base_delay_ns(policy: &RestartPolicy) -> Nanos {
    policy.delay_ns.unwrap_or(RESTART_DELAY_NS_DEFAULT).max(0)
}

/// Returns the delay after this many consecutive failures.
fn backoff_delay_ns(policy: &RestartPolicy, in_a_row: u64) -> Nanos {
    let base = base_delay_ns(policy);
    let limit = policy.max_delay_ns.unwrap_or(RESTART_MAX_DELAY_NS_DEFAULT);
    let Some(doublings) = in_a_row
        .checked_sub(FAILURES_BEFORE_BACKOFF)
        .filter(|n| *n > 0)
    else {
        return base;
    };
    let (from, doublings) = match base {
        0 => (GROWS_FROM_NS, doublings - 1),
        base => (base, doublings),
    };
    let factor = 1_i64 << doublings.min(40);
    from.saturating_mul(factor).min(limit.max(base))
}

/// Returns the number of consecutive failures after a task has ended.
/// `before`: the number when it began; `ran_ns`: how long it ran, if it did.
pub(super) fn consecutive_failures(
    policy: &RestartPolicy,
    before: u64,
    end: TaskState,
    ran_ns: Option<Nanos>,
) -> u64 {
    match end {
        TaskState::Complete => 0,
        _ if ran_ns.is_some_and(|ran| ran > backoff_reset_ns(policy)) => 1,
        _ => before.saturating_add(1),
    }
}

/// Returns how long a task has to run to reset the count of consecutive failures.
fn backoff_reset_ns(policy: &RestartPolicy) -> Nanos {
    base_delay_ns(policy)
        .saturating_mul(RAN_WELL_DELAYS)
        .max(RAN_WELL_NS_MIN)
}

/// Returns whether the task replaces one that failed, and
/// has not yet run for long enough to count as healthy.
pub(crate) fn is_recovering_from_failure(policy: &RestartPolicy, task: &Task, now: Nanos) -> bool {
    let since = task.status_at_ns();
    task.restarts.as_ref().is_some_and(|r| r.in_a_row > 0)
        && now.saturating_sub(since) <= backoff_reset_ns(policy)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Nanos = 1_000_000_000;

    fn delays(policy: &RestartPolicy) -> Vec<Nanos> {
        (1..=10)
            .map(|n| backoff_delay_ns(policy, n) / SECOND)
            .collect()
    }

    #[test]
    fn delay_is_constant_then_doubles_up_to_five_minutes() {
        let policy = RestartPolicy::default();
        assert_eq!(delays(&policy), [5, 5, 5, 10, 20, 40, 80, 160, 300, 300]);
        assert_eq!(backoff_delay_ns(&policy, u64::MAX), 300 * SECOND);
    }

    #[test]
    fn zero_delay_backs_off_only_after_repeated_failures() {
        let policy = RestartPolicy {
            delay_ns: Some(0),
            ..RestartPolicy::default()
        };
        assert_eq!(delays(&policy), [0, 0, 0, 1, 2, 4, 8, 16, 32, 64]);
    }

    #[test]
    fn max_delay_equal_to_delay_disables_backoff() {
        for ns in [0, 7 * SECOND] {
            let policy = RestartPolicy {
                delay_ns: Some(ns),
                max_delay_ns: Some(ns),
                ..RestartPolicy::default()
            };
            assert!(delays(&policy).iter().all(|d| *d == ns / SECOND));
        }
        let long = RestartPolicy {
            delay_ns: Some(3_600 * SECOND),
            ..RestartPolicy::default()
        };
        assert_eq!(
            backoff_delay_ns(&long, 9),
            3_600 * SECOND,
            "never below the delay"
        );
    }

    #[test]
    fn unstarted_task_is_retried_after_a_short_delay() {
        let tries = |delay_ns, max_delay_ns| {
            let policy = RestartPolicy {
                delay_ns,
                max_delay_ns,
                ..RestartPolicy::default()
            };
            let after = |unstarted| RestartHistory {
                unstarted,
                in_a_row: 9,
                ..RestartHistory::default()
            };
            let wait = |n| next_start_delay_ns(&policy, &after(n)) / SECOND;
            (1..=7).map(wait).collect::<Vec<_>>()
        };
        assert_eq!(tries(None, None), [5, 5, 5, 10, 15, 15, 15]);
        assert_eq!(tries(Some(0), Some(0)), [0, 0, 0, 1, 1, 1, 1]);
        assert_eq!(tries(Some(40 * SECOND), None), [40; 7]);
    }

    #[test]
    fn failure_streak_resets_after_stable_or_completed_task() {
        let policy = RestartPolicy::default();
        let after = |end, ran| consecutive_failures(&policy, 4, end, ran);
        assert_eq!(after(TaskState::Failed, Some(60 * SECOND)), 5);
        assert_eq!(after(TaskState::Failed, Some(61 * SECOND)), 1);
        assert_eq!(after(TaskState::Rejected, None), 5);
        assert_eq!(after(TaskState::Complete, Some(SECOND)), 0);
        let slow = RestartPolicy {
            delay_ns: Some(60 * SECOND),
            ..RestartPolicy::default()
        };
        assert_eq!(
            consecutive_failures(&slow, 4, TaskState::Failed, Some(300 * SECOND)),
            5
        );
    }
}
