//! Automatic rebalancing, if the operator turned it on. Moves a few tasks
//! of a service at a time, and only after a cool-down without changes.
//!
//! The cool-down is computed from the replicated state, and counts from when a node last came or
//! went, or the service last got a task.

use skep_proto::id::ServiceId;
use skep_proto::objects::Identified;
use skep_proto::v1::Service;

use super::{is_service_imbalanced, mark_task_for_move, plan_moves};
use crate::planner::Planner;
use crate::planner::dirty::TimerTarget;
use crate::planner::draft::PlanDraft;
use crate::planner::settings::rebalance_settings;
use crate::state::cluster::REBALANCE_COOL_DOWN_NS_DEFAULT;
use crate::state::{Nanos, World, update_phase};

/// Returns when a node last came or went, or the service last got a task.
fn last_node_or_task_change_at(world: &World, service: &Service) -> Nanos {
    let statuses = world.nodes().filter_map(|n| n.status.as_ref());
    let tasks = world.tasks_of_service(service.id());
    let created = tasks.map(|t| t.meta().created_at_ns);
    statuses
        .map(|s| s.since_ns)
        .chain(created)
        .max()
        .unwrap_or(0)
}

impl Planner {
    /// Marks every service's tasks as possibly unevenly spread, after a node came, went or changed.
    pub(in crate::planner) fn mark_all_for_rebalance(&mut self, draft: &PlanDraft) {
        if rebalance_settings(draft.world.cluster_spec()).is_some() {
            let ids = || draft.world.services().map(|s| ServiceId::from(s.id()));
            self.uneven.extend(ids());
            self.dirty.services.extend(ids());
        }
    }

    /// Retries services whose moves found no node with room, after
    /// resources were freed. Returns whether there were any such services.
    pub(in crate::planner) fn retry_blocked_rebalances(&mut self) -> bool {
        let crowded = std::mem::take(&mut self.crowded);
        let any = !crowded.is_empty();
        self.dirty.services.extend(crowded);
        any
    }

    /// Rebalances a service whose tasks may be unevenly spread, once its cool-down is over.
    pub(in crate::planner) fn rebalance_service(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
    ) {
        if !self.uneven.contains(service.id()) {
            return;
        }
        self.crowded.remove(service.id());
        let Some(config) = rebalance_settings(draft.world.cluster_spec()) else {
            self.uneven.remove(service.id());
            return;
        };
        // While tasks still start or move, each of their changes triggers another evaluation.
        let index = self.slot_indexes.get(&service.id().into());
        let settled = index.is_some_and(|index| {
            index.up == index.occupied && index.leaving.is_empty() && index.moving.is_empty()
        });
        if !settled || update_phase::is_updating(service) {
            return;
        }
        if !is_service_imbalanced(&draft.world, service) {
            self.uneven.remove(service.id());
            return;
        }
        let cool_down = config.cool_down_ns;
        let cool_down = cool_down.unwrap_or(REBALANCE_COOL_DOWN_NS_DEFAULT).max(0);
        let due = last_node_or_task_change_at(&draft.world, service).saturating_add(cool_down);
        if due > draft.now {
            let id = ServiceId::from(service.id());
            self.dirty.set_timer(due, TimerTarget::Service(id));
            return;
        }
        let found = plan_moves(&draft.world, service, config.max_moves.max(1), draft.now);
        if found.is_empty() {
            self.crowded.insert(service.id().into());
        }
        for one in found {
            self.observe(&draft.patch_task(mark_task_for_move(service, &one, draft.now)));
        }
    }
}
