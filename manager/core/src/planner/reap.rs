//! Garbage collection of task records. Per slot, keeps the records in use and the
//! newest few of the others.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Task, TaskState};

use super::draft::PlanDraft;
use super::settings::effective_history_limit;
use super::task_records::{is_finished, is_from_earlier_epoch};
use super::{DecisionReason, Planner, hold};
use crate::state::service::sleep::is_scaled_to_zero;
use crate::state::{SlotKey, World};

/// Whether the task record is from before its service was stopped or asleep, and the service runs
/// again with fewer slots.
fn is_obsolete_surplus_task(world: &World, task: &Task) -> bool {
    world.service(&task.service_id).is_some_and(|s| {
        let runs = !s.is_stopped() && !is_scaled_to_zero(s);
        task.slot > s.replicas() && runs && is_from_earlier_epoch(s, task) && is_finished(task)
    })
}

/// Whether a task record is of no use, not even as history.
pub(super) fn is_task_record_obsolete(world: &World, task: &Task) -> bool {
    let never_placed = !task.should_run() && task.state() < TaskState::Assigned;
    let node_gone = !task.node_id.is_empty() && world.node(&task.node_id).is_none();
    let removed = task.desired() == TaskState::Remove && (is_finished(task) || node_gone);
    // A global service has no slot on a removed node.
    never_placed || removed || (task.slot == 0 && node_gone)
}

/// Whether a task record is kept only as far as the history limit allows.
pub(super) fn is_history_record(task: &Task) -> bool {
    is_finished(task) && !task.should_run()
}

impl Planner {
    /// Deletes the task records that the slot does not need.
    pub(super) fn reap_slot(&mut self, draft: &mut PlanDraft, key: &SlotKey) {
        let mut kept: Vec<Arc<Task>> = Vec::new();
        for task in draft.slot_tasks(key) {
            if is_task_record_obsolete(&draft.world, &task)
                || is_obsolete_surplus_task(&draft.world, &task)
            {
                self.delete_task_record(draft, &task);
            } else {
                kept.push(task);
            }
        }
        let Some(limit) = effective_history_limit(&draft.world) else {
            return;
        };
        // At least one task record stays, because it marks the slot as taken.
        let service = draft.service(&key.service_id);
        let is_held = |task: &Arc<Task>| service.iter().any(|s| hold::task_predates_hold(s, task));
        // That of a held slot also says where the next task goes on, until that one has a node.
        let mut newest = kept.iter().rev().take(limit.max(1).saturating_add(1));
        let goes_on = kept.last().is_some_and(|task| !task.is_placed()) && newest.any(is_held);
        let limit = limit.max(1).saturating_add(usize::from(goes_on));
        let excess = kept.len().saturating_sub(limit);
        for task in kept.iter().filter(|t| is_history_record(t)).take(excess) {
            self.delete_task_record(draft, task);
        }
    }

    pub(super) fn delete_task_record(&mut self, draft: &mut PlanDraft, task: &Task) {
        self.observe(&draft.remove_task(task.id()));
        draft.reasons.push(DecisionReason::Forgotten {
            task: task.short_name(),
            state: task.state(),
        });
    }
}
