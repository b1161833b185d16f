//! Garbage collection of task records. Per slot, keeps the records in use and the
//! newest few of the others. Templates that no record refers to are dropped with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task, TaskState};

use super::draft::Draft;
use super::settings::history_limit_of;
use super::task_records::{is_finished, is_from_earlier_epoch};
use super::{Planner, Reason, hold};
use crate::state::service::sleep::is_asleep;
use crate::state::{SlotKey, World};

/// Whether the task record is from before its service was stopped or asleep, and the service runs
/// again with fewer slots.
fn is_left_over(world: &World, task: &Task) -> bool {
    world.service(&task.service_id).is_some_and(|s| {
        let runs = !s.is_stopped() && !is_asleep(s);
        task.slot > s.replicas() && runs && is_from_earlier_epoch(s, task) && is_finished(task)
    })
}

impl Planner {
    /// Deletes the task records that the slot does not need.
    pub(super) fn reap(&mut self, draft: &mut Draft, key: &SlotKey) {
        let mut kept: Vec<Arc<Task>> = Vec::new();
        for task in draft.slot_records(key) {
            let never_placed = !task.wants_to_run() && task.state() < TaskState::Assigned;
            let node_gone = !task.node_id.is_empty() && draft.world.node(&task.node_id).is_none();
            let removed = task.desired() == TaskState::Remove && (is_finished(&task) || node_gone);
            // A global service has no slot on a removed node.
            let slot_gone = key.slot == 0 && node_gone;
            if never_placed || removed || slot_gone || is_left_over(&draft.world, &task) {
                self.delete_record(draft, &task);
            } else {
                kept.push(task);
            }
        }
        let Some(limit) = history_limit_of(&draft.world) else {
            return;
        };
        // At least one task record stays, because it marks the slot as taken.
        let service = draft.service(&key.service_id);
        let is_held = |task: &Arc<Task>| {
            service
                .as_ref()
                .is_some_and(|s| hold::predates_hold(s, task))
        };
        // That of a held slot also says where the next task goes on, until that one has a node.
        let goes_on = kept.last().is_some_and(|task| !task.is_placed())
            && kept
                .iter()
                .rev()
                .take(limit.max(1).saturating_add(1))
                .any(is_held);
        let mut excess = kept
            .len()
            .saturating_sub(limit.max(1).saturating_add(usize::from(goes_on)));
        for task in &kept {
            if excess == 0 {
                break;
            }
            if is_finished(task) && !task.wants_to_run() {
                self.delete_record(draft, task);
                excess -= 1;
            }
        }
    }

    pub(super) fn delete_record(&mut self, draft: &mut Draft, task: &Task) {
        let applied = draft.remove_task(task.id());
        self.observe(&applied);
        draft.reasons.push(Reason::Forgotten {
            task: task.short_name(),
            state: task.state(),
        });
    }
}

/// Returns the service without the task templates that neither it nor a task record refers to;
/// `None` when all are in use. `used`: template versions of its records.
pub(super) fn without_unused_templates(
    service: &Service,
    used: &BTreeMap<u64, usize>,
) -> Option<Service> {
    let keep = |version: u64| version == service.template_version || used.contains_key(&version);
    if service.templates.iter().all(|t| keep(t.version)) {
        return None;
    }
    let mut service = service.clone();
    service.templates.retain(|t| keep(t.version));
    Some(service)
}
