//! Creates and removes slots: one per replica for a replicated service, one per eligible
//! node for a global one. The rules within a slot are the same for both (`slot`).

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, Node, NodeState, Resources, RestartHistory, RestartPolicy, Service, Task,
    TaskState,
};

use super::backoff::is_on_probation;
use super::dirty::TimerTarget;
use super::draft::Draft;
use super::reap::without_unused_templates;
use super::restart::policy;
use super::schedule::filter;
use super::schedule::generic::{self, HeldByKind};
use super::slot::{NewTask, orphan_deadline};
use super::{Because, Planner, rebalance, update, volumes};
use crate::state::file::unreferenced;
use crate::state::service::addresses::has_static_addrs;
use crate::state::service::has_homes;
use crate::state::{SlotKey, World};

/// Whether a node should run a task of a global service.
pub(super) fn is_eligible_node(world: &World, service: &Service, node: &Node) -> bool {
    node.state() == NodeState::Ready
        && node.availability() == Availability::Active
        && filter::meets_placement(service, node)
        && !volumes::excludes_node(world, service, node)
}

pub(super) fn slot_key(service_id: &str, slot: u64) -> SlotKey {
    SlotKey {
        service_id: service_id.into(),
        slot,
        node_id: "".into(),
    }
}

fn global_slot_key(service_id: &str, node_id: &str) -> SlotKey {
    SlotKey {
        service_id: service_id.into(),
        slot: 0,
        node_id: node_id.into(),
    }
}

impl Planner {
    /// Handles a service that was created, changed or removed:
    /// marks all its slots dirty, and updates the indexes.
    pub(super) fn handle_service_change(&mut self, draft: &mut Draft, service_id: &str) {
        self.dirty
            .slots
            .extend(draft.world.slots_of_service(service_id).cloned());
        for freed in self.affinities.sync(&draft.world, service_id) {
            self.queue.retry_service(&freed);
            self.queue.retry_pinned_tasks(&draft.world, &freed);
        }
        self.usage.watch_services = !self.affinities.is_empty();
        self.queue.handle_service_change(&draft.world, service_id);
        self.update_start_order(draft, service_id);
        self.mark_volumes_of_service(draft, service_id);
        // After the change, waiting tasks may be pinned to another node, or to none.
        let waiting = draft.world.tasks_of_service(service_id);
        let waiting = waiting.filter(|t| t.state() < TaskState::Assigned);
        self.dirty.tasks.extend(waiting.map(|t| t.id().into()));
        if rebalance::config(draft.world.cluster().map(AsRef::as_ref)).is_some() {
            self.uneven.insert(service_id.to_owned());
        }
        self.dirty.services.insert(service_id.to_owned());
        match draft.service(service_id) {
            Some(service) if service.is_global() => {
                self.globals.insert(service_id.to_owned());
                let keys = draft
                    .world
                    .nodes()
                    .map(|n| global_slot_key(service_id, n.id()));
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
    pub(super) fn handle_node_change(&mut self, draft: &mut Draft, node_id: &str) {
        self.dirty
            .cancel_timer(&TimerTarget::Node(node_id.to_owned()));
        let tasks: Vec<Arc<Task>> = draft.world.tasks_on_node(node_id).cloned().collect();
        self.dirty
            .slots
            .extend(tasks.iter().map(|t| SlotKey::for_task(t)));
        self.dirty
            .slots
            .extend(self.globals.iter().map(|id| global_slot_key(id, node_id)));
        if let Some(at) = draft.world.node(node_id).and_then(|n| orphan_deadline(n))
            && at > draft.now
        {
            self.dirty
                .set_timer(at, TimerTarget::Node(node_id.to_owned()));
        }
        self.mark_all_for_rebalance(draft);
        self.mark_removed_home(draft, node_id);
        self.mark_volumes_of_node(draft, node_id);
        if let Some(node) = draft.world.node(node_id)
            && node.state() == NodeState::Ready
            && node.availability() == Availability::Active
        {
            let unfit = self.tasks_to_evict(draft, node, &tasks);
            self.dirty.unfit.extend(unfit);
        }
    }

    /// Returns the tasks that may not stay on the node, because it does not
    /// meet their requirements or has less than their reservations add up to.
    fn tasks_to_evict(&mut self, draft: &Draft, node: &Node, tasks: &[Arc<Task>]) -> Vec<String> {
        let mut live: Vec<&Arc<Task>> = tasks
            .iter()
            .filter(|t| t.slot != 0 && t.is_live())
            .collect();
        live.sort_by_key(|t| t.meta().created_at_ns);
        let capacity = node.capacity();
        let mut used = Resources::default();
        let mut taken = HeldByKind::new();
        let mut unfit = Vec::new();
        for task in live {
            let Some(service) = draft.world.service(&task.service_id) else {
                continue;
            };
            let wants = self.cached_requirements(service, task.template_version);
            let reserved = task.reserved();
            let cpus = used.nano_cpus.saturating_add(reserved.nano_cpus);
            let memory = used.memory_bytes.saturating_add(reserved.memory_bytes);
            let too_much = (reserved.nano_cpus > 0 && cpus > capacity.nano_cpus)
                || (reserved.memory_bytes > 0 && memory > capacity.memory_bytes);
            if too_much
                || wants.check_constraints(node).is_err()
                || wants.check_permissions(node).is_err()
                || !generic::is_still_available(&task.generic, node, &taken)
            {
                unfit.push(task.id().to_owned());
            } else {
                generic::adjust_held(&mut taken, &task.generic, 1);
                used = Resources {
                    nano_cpus: cpus,
                    memory_bytes: memory,
                };
            }
        }
        unfit
    }

    /// Scales a service to the wanted number of tasks, and advances its rolling update.
    pub(super) fn orchestrate(&mut self, draft: &mut Draft, service_id: &str) {
        self.dirty
            .cancel_timer(&TimerTarget::Service(service_id.to_owned()));
        self.forget_failed_start(draft, service_id);
        let Some(service) = draft.service(service_id) else {
            return;
        };
        self.order.job_changed(service_id);
        if service.is_job() {
            self.orchestrate_job(draft, &service);
        } else if !service.is_global() {
            self.scale(draft, &service);
        }
        if (service.is_job() || service.is_stopped()) && self.dirty.slots.is_empty() {
            // A job has no rolling update; that of a stopped service waits until it is started.
            if draft.world.supports_volumes()
                && let Some(service) = draft.service(service_id)
            {
                self.record_homes(draft, &service);
            }
        } else if self.dirty.slots.is_empty() {
            self.advance_update(draft, &service);
            self.maintain_placement(draft, service_id);
        } else {
            // The update continues once all dirty slots are evaluated.
            self.dirty.services.insert(service_id.to_owned());
            return;
        }
        self.reconcile_endpoint(draft, service_id);
        self.plan_volume_backups(draft, service_id);
        let Some(fleet) = self.fleets.get(&service_id.into()) else {
            return;
        };
        if let Some(service) = draft.service(service_id)
            && let Some(trimmed) = without_unused_templates(&service, &fleet.templates)
            && self.dirty.slots.is_empty()
        {
            let removals = unreferenced(&draft.world, [(&*service, Some(&trimmed))], None);
            let applied = draft.put_service(trimmed);
            self.observe(&applied);
            for removal in removals {
                draft.remove_object(removal);
            }
        }
    }

    /// Stores the slots' home nodes, moves tasks off nodes they should leave, and rebalances.
    fn maintain_placement(&mut self, draft: &mut Draft, service_id: &str) {
        if let Some(service) = draft.service(service_id)
            && self.dirty.slots.is_empty()
        {
            self.record_homes(draft, &service);
        }
        if let Some(service) = draft.service(service_id)
            && self.dirty.slots.is_empty()
        {
            self.start_departures(draft, &service);
        }
        if let Some(service) = draft.service(service_id)
            && self.dirty.slots.is_empty()
        {
            self.rebalance_service(draft, &service);
        }
    }

    fn scale(&mut self, draft: &mut Draft, service: &Arc<Service>) {
        let fleet = self.fleets.get_or_default(&service.id().into());
        let occupied = u64::try_from(fleet.occupied).unwrap_or(u64::MAX);
        let replicas = if service.is_stopped() {
            0
        } else {
            service.replicas()
        };
        if occupied < replicas && service.current_template().is_some() {
            let taken: Vec<u64> = fleet.occupied_numbers().collect();
            let wanted = usize::try_from(replicas - occupied).unwrap_or(usize::MAX);
            let free = (1..).filter(|slot| taken.binary_search(slot).is_err());
            for slot in free.take(wanted) {
                if draft.is_full() {
                    self.dirty.services.insert(service.id().to_owned());
                    return;
                }
                let key = slot_key(service.id(), slot);
                let desired = Self::initial_desired_state(draft, service, &key);
                self.create_task(
                    draft,
                    service,
                    &key,
                    NewTask {
                        template: update::template_for_new_slot(&draft.world, service),
                        desired,
                        start_at_ns: 0,
                        restarts: RestartHistory::default(),
                        because: Because::Scale,
                    },
                );
            }
        } else if occupied > replicas {
            let keep = usize::try_from(replicas).unwrap_or(usize::MAX);
            let key = |slot| slot_key(service.id(), slot);
            let keys: Vec<SlotKey> = fleet.occupied_numbers().map(key).collect();
            let are_chosen = service.spec.as_ref().is_some_and(has_static_addrs);
            let has_own_data = has_homes(service) && draft.world.supports_volumes();
            let victims = if are_chosen || has_own_data {
                // The chosen addresses belong to the lowest slots, so these are kept. So are their
                // volumes, because these are the slots that come back after a stop.
                keys.into_iter().skip(keep).collect()
            } else {
                slots_to_remove(draft, &policy(service), keys, keep)
            };
            for key in victims {
                if draft.is_full() {
                    self.dirty.services.insert(service.id().to_owned());
                    return;
                }
                self.remove_slot(draft, &key, Because::ScaleDown);
            }
        }
    }
}

/// Returns the slots to remove so that `keep` remain: first those without a node or with more than
/// one task, then from the nodes with the most tasks of the service. Among these, tasks that do not
/// run or have just failed come before healthy ones, and high slot numbers before low ones.
fn slots_to_remove(
    draft: &Draft,
    policy: &RestartPolicy,
    keys: Vec<SlotKey>,
    keep: usize,
) -> Vec<SlotKey> {
    let mut slots: Vec<(bool, SlotKey, String)> = keys
        .into_iter()
        .map(|key| {
            let live: Vec<_> = draft
                .slot_records(&key)
                .into_iter()
                .filter(|t| t.is_live())
                .collect();
            let is_well = |t: &Arc<Task>| {
                t.state() == TaskState::Running && !is_on_probation(policy, t, draft.now)
            };
            let is_well = live.iter().any(is_well);
            let node = match live.as_slice() {
                [one] => one.node_id.clone(),
                _ => String::new(),
            };
            (!is_well, key, node)
        })
        .collect();
    slots.sort();
    let mut on_node: BTreeMap<String, usize> = BTreeMap::new();
    let mut ranked: Vec<(usize, usize, SlotKey)> = slots
        .into_iter()
        .enumerate()
        .map(|(place, (_, key, node))| {
            if node.is_empty() {
                return (usize::MAX, place, key);
            }
            let nth = on_node.entry(node).or_default();
            *nth += 1;
            (*nth, place, key)
        })
        .collect();
    ranked.sort();
    ranked
        .into_iter()
        .skip(keep)
        .map(|(_, _, key)| key)
        .collect()
}
