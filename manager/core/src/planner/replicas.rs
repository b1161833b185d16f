//! Creates and removes the slots of a replicated service, one per replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{RestartPolicy, Service, Task, TaskState};

use super::backoff::is_recovering_from_failure;
use super::draft::PlanDraft;
use super::restart_policy::current_restart_policy;
use super::task_records::slot_key;
use super::{Planner, TaskActionCause};
use crate::state::SlotKey;
use crate::state::service::addresses::has_static_addrs;
use crate::state::service::pins_slots_to_nodes;

impl Planner {
    /// Creates or removes slots until the service has one per replica.
    pub(super) fn scale_service(&mut self, draft: &mut PlanDraft, service: &Arc<Service>) {
        let index = self.slot_indexes.get_or_default(&service.id().into());
        let occupied = u64::try_from(index.occupied).unwrap_or(u64::MAX);
        let replicas = if service.is_stopped() {
            0
        } else {
            service.replicas()
        };
        if occupied < replicas && service.current_template().is_some() {
            let taken: Vec<u64> = index.occupied_slot_numbers().collect();
            let wanted = usize::try_from(replicas - occupied).unwrap_or(usize::MAX);
            let free = (1..).filter(|slot| taken.binary_search(slot).is_err());
            for slot in free.take(wanted) {
                if draft.is_full() {
                    self.dirty.services.insert(service.id().into());
                    return;
                }
                let key = slot_key(service.id(), slot);
                self.create_first_task(draft, service, &key, TaskActionCause::Scale);
            }
        } else if occupied > replicas {
            let keep = usize::try_from(replicas).unwrap_or(usize::MAX);
            let key = |slot| slot_key(service.id(), slot);
            let keys: Vec<SlotKey> = index.occupied_slot_numbers().map(key).collect();
            let are_chosen = service.spec.as_ref().is_some_and(has_static_addrs);
            let has_own_data = pins_slots_to_nodes(service) && draft.world.supports_volumes();
            let victims = if are_chosen || has_own_data {
                // The chosen addresses belong to the lowest slots, so these are kept. So are their
                // volumes, because these are the slots that come back after a stop.
                keys.into_iter().skip(keep).collect()
            } else {
                slots_to_remove(draft, &current_restart_policy(service), keys, keep)
            };
            for key in victims {
                if draft.is_full() {
                    self.dirty.services.insert(service.id().into());
                    return;
                }
                self.remove_slot(draft, &key, TaskActionCause::ScaleDown);
            }
        }
    }
}

/// Returns the slots to remove so that `keep` remain: first those without a node or with more than
/// one task, then from the nodes with the most tasks of the service. Among these, tasks that do not
/// run or have just failed come before healthy ones, and high slot numbers before low ones.
fn slots_to_remove(
    draft: &PlanDraft,
    policy: &RestartPolicy,
    keys: Vec<SlotKey>,
    keep: usize,
) -> Vec<SlotKey> {
    let mut slots = Vec::with_capacity(keys.len());
    for key in keys {
        let live = draft.live_tasks(&key);
        let is_healthy = |t: &Arc<Task>| {
            t.state() == TaskState::Running && !is_recovering_from_failure(policy, t, draft.now)
        };
        let node = match live.as_slice() {
            [one] => one.node_id.clone(),
            _ => String::new(),
        };
        slots.push((!live.iter().any(is_healthy), key, node));
    }
    slots.sort();
    let mut on_node: BTreeMap<String, usize> = BTreeMap::new();
    let mut ranked = Vec::with_capacity(slots.len());
    for (is_unhealthy, key, node) in slots {
        let nth = if node.is_empty() {
            usize::MAX
        } else {
            *on_node.entry(node).and_modify(|n| *n += 1).or_insert(1)
        };
        ranked.push((nth, is_unhealthy, key));
    }
    ranked.sort();
    let surplus = ranked.into_iter().skip(keep);
    surplus.map(|(_, _, key)| key).collect()
}
