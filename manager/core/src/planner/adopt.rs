//! Re-adoption of tasks that still run on a node that was down and is back. If
//! the replacement does not run yet, the old task keeps the slot, which saves
//! a start and leaves no gap. A service may choose otherwise (`disconnect`).

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task, TaskState};

use super::disconnect::should_keep_original_task;
use super::draft::PlanDraft;
use super::fit::filter::TaskRequirements;
use super::fit::is_task_outdated;
use super::lookup::{is_active_node, node_name_or};
use super::task_records::occupies_slot;
use super::{DecisionReason, Planner, TaskActionCause, volumes};
use crate::state::SlotKey;

impl Planner {
    pub(super) fn readopt_task(&mut self, draft: &mut PlanDraft, service: &Service, key: &SlotKey) {
        if self.dirty.returned.is_empty() {
            return;
        }
        let records = draft.slot_tasks(key);
        let wants = TaskRequirements::new(service, service.template_version);
        let came_back = |task: &&Arc<Task>| {
            task.desired() == TaskState::Shutdown
                && occupies_slot(service, task)
                && task.state() == TaskState::Running
                && self.dirty.returned.contains(task.node_id.as_str())
                && draft
                    .world
                    .node(&task.node_id)
                    .is_some_and(|n| is_active_node(n))
                && !is_task_outdated(&draft.world, service, &wants, task)
                && volumes::stop_reason_from_volumes(&draft.world, task).is_none()
        };
        let Some(old) = records.iter().rfind(came_back) else {
            return;
        };
        let live: Vec<&Arc<Task>> = records.iter().filter(|t| t.is_live()).collect();
        if !live.iter().all(|t| should_keep_original_task(service, t)) {
            return;
        }
        for task in live {
            let kept = match task.state() {
                TaskState::Running => TaskState::Shutdown,
                _ => TaskState::Remove,
            };
            self.stop_task(draft, task, kept, TaskActionCause::Superseded);
        }
        self.patch_task(draft, old.id(), |patch| {
            patch.set_desired(TaskState::Running)
        });
        self.reconcile_slot_volumes(draft, service, key);
        let task = old.short_name();
        let node = node_name_or(&draft.world, &old.node_id, "");
        draft.reasons.push(DecisionReason::Adopted { task, node });
    }
}
