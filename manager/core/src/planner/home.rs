//! Slot homes: the node that has a slot's own volume, stored in the service for each existing slot.
//!
//! Homes mirror the records of the volumes. They bind a slot only where there is no record: below the
//! level that has volumes, and for names that contain the node's. The first node on which a task of the
//! slot starts then becomes its home.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_proto::id::ServiceId;
use skep_proto::objects::Identified;
use skep_proto::v1::{Service, SlotHome, SwarmVolume, Task, TaskState};

use super::Planner;
use super::draft::PlanDraft;
use super::lookup::is_down_or_gone;
use crate::state::World;
use crate::state::service::pins_slots_to_nodes;
use crate::state::volume::current_copy_node_id;

/// Returns the home node of a slot, which has its volume.
pub(super) fn slot_home_node(service: &Service, slot: u64) -> Option<&str> {
    if service.homes.is_empty() || !pins_slots_to_nodes(service) {
        return None;
    }
    let at = service.homes.binary_search_by_key(&slot, |h| h.slot).ok()?;
    service.homes.get(at).map(|h| h.node_id.as_str())
}

/// Returns the record of the volume that is named by the task's slot.
fn slot_volume<'a>(world: &'a World, task: &'a Task) -> Option<&'a Arc<SwarmVolume>> {
    world.volumes_of_task(task).find(|volume| volume.slot != 0)
}

/// Returns the only node that a task may run on, because its service is global or its slot is bound
/// to its home. `None` when neither restricts it.
pub(super) fn pinned_node(world: &World, task: &Task) -> Option<String> {
    if task.slot == 0 {
        return Some(task.node_id.clone());
    }
    let service = world.service(&task.service_id)?;
    let home = slot_home_node(service, task.slot).filter(|_| slot_volume(world, task).is_none())?;
    world.node(home).map(|node| node.id().to_owned())
}

/// Returns the home of the slot with these task records: empty if it has none, `None` if they do not
/// tell.
pub(super) fn home_node_from_tasks(world: &World, records: &[Arc<Task>]) -> Option<String> {
    let mut kept = records.iter().filter(|t| t.desired() != TaskState::Remove);
    if let Some(volume) = kept.next_back().and_then(|task| slot_volume(world, task)) {
        let node = current_copy_node_id(volume).filter(|id| world.node(id).is_some());
        return Some(node.unwrap_or_default().to_owned());
    }
    let has_started = |task: &&Arc<Task>| {
        let started = matches!(task.state(), TaskState::Starting | TaskState::Running);
        started && task.is_live() && !is_down_or_gone(world, &task.node_id)
    };
    let task = records.iter().find(has_started)?;
    Some(task.node_id.clone())
}

impl Planner {
    /// Marks the services with a home node that was removed, so that they drop it.
    pub(super) fn mark_dirty_if_home_node_removed(&mut self, draft: &PlanDraft, node_id: &str) {
        if draft.world.node(node_id).is_some() {
            return;
        }
        let lives_there = |s: &&Arc<Service>| s.homes.iter().any(|h| h.node_id == node_id);
        let homeless = draft.world.services().filter(lives_there);
        let ids = homeless.map(|s| ServiceId::from(s.id()));
        self.dirty.services.extend(ids);
    }

    /// Stores the home nodes of a service's slots, and drops those of removed slots and nodes.
    pub(super) fn record_home_nodes(&mut self, draft: &mut PlanDraft, service: &Service) {
        let keeps = pins_slots_to_nodes(service);
        if !keeps && service.homes.is_empty() {
            return;
        }
        let mut homes: BTreeMap<u64, String> = BTreeMap::new();
        if keeps && let Some(index) = self.slot_indexes.get(&service.id().into()) {
            let taken: BTreeSet<u64> = index.occupied_slot_numbers().collect();
            for home in &service.homes {
                let exists = draft.world.node(&home.node_id).is_some();
                if exists && (service.is_stopped() || taken.contains(&home.slot)) {
                    homes.insert(home.slot, home.node_id.clone());
                }
            }
            for (slot, node) in &index.settled {
                if node.is_empty() {
                    homes.remove(slot);
                } else if draft.world.supports_volumes() || !homes.contains_key(slot) {
                    homes.insert(*slot, node.clone());
                }
            }
        }
        let homes: Vec<SlotHome> = homes
            .into_iter()
            .map(|(slot, node_id)| SlotHome { slot, node_id })
            .collect();
        if homes == service.homes {
            return;
        }
        self.observe(&draft.put_service(Service {
            homes,
            ..service.clone()
        }));
    }
}

/// Returns the service with `node_id` as the home of a slot.
pub fn with_slot_home_node(service: &Service, slot: u64, node_id: &str) -> Service {
    let mut service = service.clone();
    service.homes.retain(|home| home.slot != slot);
    let at = service.homes.partition_point(|home| home.slot < slot);
    let node_id = node_id.to_owned();
    service.homes.insert(at, SlotHome { slot, node_id });
    service
}
