//! Propagates the change of a service or node to the indexes, and to the slots that it affects.

use std::sync::Arc;

use skep_proto::id::TaskId;
use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Resources, Task, TaskState};

use super::Planner;
use super::dirty::TimerTarget;
use super::draft::PlanDraft;
use super::fit::generic::{
    AllocationsByKind, adjust_allocated_resources, node_still_has_resources,
};
use super::lookup::is_active_node;
use super::settings::rebalance_settings;
use super::slot::orphan_deadline;
use super::task_records::slot_key_on_node;
use crate::state::SlotKey;

impl Planner {
    /// Handles a service that was created, changed or removed:
    /// marks all its slots dirty, and updates the indexes.
    pub(super) fn handle_service_change(&mut self, draft: &mut PlanDraft, service_id: &str) {
        let slots = draft.world.slots_of_service(service_id);
        self.dirty.slots.extend(slots.cloned());
        for freed in self.affinities.sync_service(&draft.world, service_id) {
            self.queue.retry_service(&draft.world, &freed);
        }
        self.usage.watch_services = !self.affinities.is_empty();
        self.queue.handle_service_change(&draft.world, service_id);
        self.sync_service_dependencies(draft, service_id);
        self.mark_service_volumes_dirty(draft, service_id);
        // After the change, waiting tasks may be pinned to another node, or to none.
        let waiting = draft.world.tasks_of_service(service_id);
        let waiting = waiting.filter(|t| t.state() < TaskState::Assigned);
        self.dirty.tasks.extend(waiting.map(|t| t.id().into()));
        if rebalance_settings(draft.world.cluster_spec()).is_some() {
            self.uneven.insert(service_id.into());
        }
        self.dirty.services.insert(service_id.into());
        match draft.service(service_id) {
            Some(service) if service.is_global() => {
                self.globals.insert(service_id.into());
                let nodes = draft.world.nodes();
                let keys = nodes.map(|n| slot_key_on_node(service_id, 0, n.id()));
                self.dirty.slots.extend(keys);
            }
            Some(_) => {}
            None => {
                self.globals.remove(service_id);
                self.jobs.remove(service_id);
                self.wants.remove(&service_id.into());
            }
        }
    }

    /// Handles a node that was added, changed or removed: marks the slots of its
    /// tasks dirty, and the slots that global services have or should have on it.
    pub(super) fn handle_node_change(&mut self, draft: &mut PlanDraft, node_id: &str) {
        self.dirty.cancel_timer(&TimerTarget::Node(node_id.into()));
        let tasks: Vec<Arc<Task>> = draft.world.tasks_on_node(node_id).cloned().collect();
        let own = tasks.iter().map(|t| SlotKey::for_task(t));
        let global = self
            .globals
            .iter()
            .map(|id| slot_key_on_node(id, 0, node_id));
        self.dirty.slots.extend(own.chain(global));
        if let Some(at) = draft.world.node(node_id).and_then(|n| orphan_deadline(n))
            && at > draft.now
        {
            self.dirty.set_timer(at, TimerTarget::Node(node_id.into()));
        }
        self.mark_all_for_rebalance(draft);
        self.mark_dirty_if_home_node_removed(draft, node_id);
        self.mark_node_volumes_dirty(draft, node_id);
        if let Some(node) = draft.world.node(node_id)
            && is_active_node(node)
        {
            let unfit = self.tasks_to_evict(draft, node, &tasks);
            self.dirty.unfit.extend(unfit);
        }
    }

    /// Returns the tasks that may not stay on the node, because it does not
    /// meet their requirements or has less than their reservations add up to.
    fn tasks_to_evict(
        &mut self,
        draft: &PlanDraft,
        node: &Node,
        tasks: &[Arc<Task>],
    ) -> Vec<TaskId> {
        let live = tasks.iter().filter(|t| t.slot != 0 && t.is_live());
        let mut live: Vec<&Arc<Task>> = live.collect();
        live.sort_by_key(|t| t.meta().created_at_ns);
        let capacity = node.capacity();
        let mut used = Resources::default();
        let mut taken = AllocationsByKind::new();
        let mut unfit = Vec::new();
        for task in live {
            let Some(service) = draft.world.service(&task.service_id) else {
                continue;
            };
            let wants = self.cached_requirements(service, task.template_version);
            let reserved = task.reserved_resources();
            let cpus = used.nano_cpus.saturating_add(reserved.nano_cpus);
            let memory = used.memory_bytes.saturating_add(reserved.memory_bytes);
            let too_much = (reserved.nano_cpus > 0 && cpus > capacity.nano_cpus)
                || (reserved.memory_bytes > 0 && memory > capacity.memory_bytes);
            if too_much
                || wants.check_constraints(node).is_err()
                || wants.check_permissions(node).is_err()
                || !node_still_has_resources(&task.generic, node, &taken)
            {
                unfit.push(task.id().into());
            } else {
                adjust_allocated_resources(&mut taken, &task.generic, 1);
                (used.nano_cpus, used.memory_bytes) = (cpus, memory);
            }
        }
        unfit
    }
}
