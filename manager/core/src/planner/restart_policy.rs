//! Restart policy: whether another task may follow one that has ended, and when.

use skep_proto::names::NOT_STARTED;
use skep_proto::v1::{RestartCondition, RestartHistory, RestartPolicy, Service, Task, TaskState};

use super::backoff;
use super::task_records::exited_without_stop_request;
use crate::state::Nanos;

/// Returns the service's current restart policy, which applies to tasks of every template.
pub(crate) fn current_restart_policy(service: &Service) -> RestartPolicy {
    let task = service.task_spec();
    task.and_then(|t| t.restart).unwrap_or_default()
}

/// Whether `policy` allows another task to follow `task`.
pub(crate) fn may_restart(policy: &RestartPolicy, task: &Task, now: Nanos) -> bool {
    let by_itself = exited_without_stop_request(task);
    let never_started = task.status_message() == NOT_STARTED;
    match policy.condition() {
        RestartCondition::None if never_started && !by_itself => true,
        // With this condition a global service's task is created again if it was
        // stopped because its node left the service, but not if it ended by itself.
        RestartCondition::None => task.slot == 0 && !by_itself,
        RestartCondition::OnFailure if task.state() == TaskState::Complete => false,
        RestartCondition::Any | RestartCondition::OnFailure => {
            !by_itself
                || policy.max_attempts == 0
                || count_restart_attempts(policy, task, now) < policy.max_attempts
        }
    }
}

/// Returns the number of restarts that count against the maximum number of attempts.
fn count_restart_attempts(policy: &RestartPolicy, task: &Task, now: Nanos) -> u64 {
    let Some(history) = &task.restarts else {
        return 0;
    };
    if policy.window_ns <= 0 {
        return history.count;
    }
    let ended = task_end_time(task).unwrap_or(now);
    let since = ended.saturating_sub(policy.window_ns);
    u64::try_from(history.at_ns.iter().filter(|at| **at > since).count()).unwrap_or(u64::MAX)
}

pub(super) fn task_end_time(task: &Task) -> Option<Nanos> {
    let status = task.status.as_ref()?;
    task.is_terminal().then_some(status.applied_at_ns)
}

/// Returns the restart history of a task's successor. `ran_ns`: how long the task ran, if it did.
pub(super) fn next_restart_history(
    policy: &RestartPolicy,
    task: &Task,
    ran_ns: Option<Nanos>,
    now: Nanos,
) -> RestartHistory {
    let mut history = task.restarts.clone().unwrap_or_default();
    if !exited_without_stop_request(task) {
        return history;
    }
    if backoff::failed_before_running(task, ran_ns) {
        history.unstarted = history.unstarted.saturating_add(1);
    } else {
        history.unstarted = 0;
        history.in_a_row =
            backoff::consecutive_failures(policy, history.in_a_row, task.state(), ran_ns);
    }
    history.count = history.count.saturating_add(1);
    if policy.max_attempts > 0 {
        history.at_ns.push(now);
        let max = usize::try_from(policy.max_attempts).unwrap_or(usize::MAX);
        let excess = history.at_ns.len().saturating_sub(max);
        history.at_ns.drain(..excess);
    } else {
        history.at_ns.clear();
    }
    history
}

/// Returns the time from which the restart delay after `last` counts.
pub(super) fn restart_delay_start(last: &Task, now: Nanos) -> Nanos {
    let ended = task_end_time(last).filter(|_| exited_without_stop_request(last));
    ended.map_or(now, |at| at.min(now))
}
