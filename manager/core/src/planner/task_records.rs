//! Task records of a slot: their order, and which of them still count.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{RestartHistory, Service, Task, TaskState, TaskStatus};

use super::{TaskActionCause, hold};
use crate::state::service::sleep;
use crate::state::{Nanos, SlotKey, World};

/// Returns the task records of a slot, oldest first.
pub(crate) fn slot_tasks_oldest_first(world: &World, key: &SlotKey) -> Vec<Arc<Task>> {
    let mut records: Vec<Arc<Task>> = world.tasks_in_slot(key).cloned().collect();
    records.sort_by(|a, b| age_sort_key(a).cmp(&age_sort_key(b)));
    records
}

/// Sort key for the task records of a slot, oldest first.
pub(super) fn age_sort_key(task: &Task) -> (Nanos, u64, &str) {
    let meta = task.meta();
    (meta.created_at_ns, meta.version, task.id())
}

/// Whether the task ended without being told to: it exited, failed, or never started.
pub(super) fn exited_without_stop_request(task: &Task) -> bool {
    matches!(
        task.state(),
        TaskState::Complete | TaskState::Failed | TaskState::Rejected
    )
}

/// Whether this task record occupies its slot. A record that will be removed does not,
/// nor does one from before its service was stopped or the slot was held, which is kept as
/// history only.
pub(crate) fn occupies_slot(service: &Service, task: &Task) -> bool {
    is_in_current_epoch(service, task) && !hold::task_predates_hold(service, task)
}

/// Whether the task belongs to its service's present life: since it was created or last started.
pub(super) fn is_in_current_epoch(service: &Service, task: &Task) -> bool {
    task.desired() != TaskState::Remove && !is_from_earlier_epoch(service, task)
}

/// Returns the time from which the service's task records count: when it was last started, or went to
/// sleep.
pub(super) fn epoch_start(service: &Service) -> Nanos {
    service
        .resumed_at_ns
        .max(sleep::last_scaled_to_zero_at(service))
}

/// Whether the service was stopped or asleep since the task was created.
/// Always false for jobs, whose runs are told apart by number.
pub(super) fn is_from_earlier_epoch(service: &Service, task: &Task) -> bool {
    !service.is_job() && (service.is_stopped() || task.meta().created_at_ns < epoch_start(service))
}

/// Initial values of a new task.
pub(super) struct NewTask {
    pub template: u64,
    pub desired: TaskState,
    pub start_at_ns: Nanos,
    pub restarts: RestartHistory,
    pub because: TaskActionCause,
    /// Number of the task's run; 0 if the service is no job.
    pub job_iteration: u64,
}

impl NewTask {
    /// Returns the values of a task without a restart history, which may start at once.
    pub fn new(template: u64, desired: TaskState, because: TaskActionCause) -> Self {
        Self {
            template,
            desired,
            start_at_ns: 0,
            restarts: RestartHistory::default(),
            because,
            job_iteration: 0,
        }
    }

    /// Returns the values of a slot's first task in a run of a job.
    pub fn for_run(service: &Service, iteration: u64) -> Self {
        let because = TaskActionCause::Run(iteration);
        Self {
            job_iteration: iteration,
            ..Self::new(service.template_version, TaskState::Complete, because)
        }
    }
}

/// Returns a status that the planner, and not a node, gives to a task.
pub(super) fn new_task_status(state: TaskState, message: &str, now: Nanos) -> TaskStatus {
    TaskStatus {
        state: state.into(),
        at_ns: now,
        applied_at_ns: now,
        message: message.to_owned(),
        ..TaskStatus::default()
    }
}

/// Returns the key of a slot. `node_id` is empty unless the service is global.
pub(crate) fn slot_key_on_node(service_id: &str, slot: u64, node_id: &str) -> SlotKey {
    SlotKey {
        service_id: service_id.into(),
        slot,
        node_id: node_id.into(),
    }
}

pub(crate) fn slot_key(service_id: &str, slot: u64) -> SlotKey {
    slot_key_on_node(service_id, slot, "")
}

/// Whether the scheduler has found no node for the task.
pub(super) fn is_unschedulable(task: &Task) -> bool {
    task.state() < TaskState::Assigned && task.verdict.is_some()
}

/// Whether the task has ended, or will never start.
pub(super) fn is_finished(task: &Task) -> bool {
    task.is_terminal() || (!task.should_run() && task.state() < TaskState::Assigned)
}
