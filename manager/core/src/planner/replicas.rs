//! Creates and removes the slots of a replicated service, one per replica.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{RestartPolicy, Service, Task, TaskState};

use super::backoff::is_recovering_from_failure;
use super::draft::PlanDraft;
use super::restart_policy::current_restart_policy;
use super::task_records::{NewTask, slot_key};
use super::template_choice::template_for_new_slot;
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
                let desired = Self::initial_desired_state(draft, service, &key);
                let template = template_for_new_slot(&draft.world, service);
                let new = NewTask::new(template, desired, TaskActionCause::Scale);
                self.create_task(draft, service, &key, new);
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
    let mut slots: Vec<(bool, SlotKey, String)> = keys
        .into_iter()
        .map(|key| {
            let live = draft.live_tasks(&key);
            let is_well = |t: &Arc<Task>| {
                t.state() == TaskState::Running && !is_recovering_from_failure(policy, t, draft.now)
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
    let surplus = ranked.into_iter().skip(keep);
    surplus.map(|(_, _, key)| key).collect()
}
