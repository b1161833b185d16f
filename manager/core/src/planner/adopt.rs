//! Re-adoption of tasks that still run on a node that was down and is back. If
//! the replacement does not run yet, the old task keeps the slot, which saves
//! a start and leaves no gap. A service may choose otherwise (`disconnect`).

use std::sync::Arc;

use skep_proto::v1::{Availability, NodeState, Task, TaskState};

use super::disconnect::gives_way;
use super::draft::Draft;
use super::schedule::filter::Wants;
use super::schedule::name_of;
use super::slot::{counts, is_outdated};
use super::{Because, Planner, Reason, volumes};
use crate::state::SlotKey;

impl Planner {
    pub(super) fn adopt(&mut self, draft: &mut Draft, key: &SlotKey) {
        if self.dirty.returned.is_empty() {
            return;
        }
        let Some(service) = draft.service(&key.service_id) else {
            return;
        };
        let records = draft.records(key);
        let wants = Wants::new(&service, service.template_version);
        let came_back = |task: &&Arc<Task>| {
            task.desired() == TaskState::Shutdown
                && counts(&service, task)
                && task.state() == TaskState::Running
                && self.dirty.returned.contains(&task.node_id)
                && draft.world.node(&task.node_id).is_some_and(|n| {
                    n.state() == NodeState::Ready && n.availability() == Availability::Active
                })
                && !is_outdated(&draft.world, &service, &wants, task)
                && volumes::reason_to_stop(&draft.world, task).is_none()
        };
        let Some(old) = records.iter().rfind(came_back) else {
            return;
        };
        let live: Vec<&Arc<Task>> = records.iter().filter(|t| t.is_live()).collect();
        if !live.iter().all(|t| gives_way(&service, t)) {
            return;
        }
        for task in live {
            let kept = match task.state() {
                TaskState::Running => TaskState::Shutdown,
                _ => TaskState::Remove,
            };
            self.stop(draft, task, kept, Because::Superseded);
        }
        let applied = draft.desire(old, TaskState::Running);
        self.observe(&applied);
        self.follow_volumes(draft, &service, key);
        let node = draft
            .world
            .node(&old.node_id)
            .map(|n| name_of(n))
            .unwrap_or_default();
        draft.reasons.push(Reason::Adopted {
            task: old.short_name(),
            node,
        });
    }
}
