//! Holds: a slot is kept without a task while its volumes are copied. The hold ends at the time
//! that is stored with it, so that a holder that dies leaves the slot empty for a moment only.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Service, SlotHold, Task};

use super::task_records::slot_key_on_node;
use crate::state::{Nanos, SlotKey, World};

/// Returns the last hold of a slot, which may have ended.
fn latest_hold<'a>(service: &'a Service, slot: u64, node_id: &str) -> Option<&'a SlotHold> {
    let is_its = |hold: &&SlotHold| hold.slot == slot && (slot != 0 || hold.node_id == node_id);
    service.holds.iter().find(is_its)
}

/// Returns until when no task may run in the slot; `None` if one may.
pub(super) fn hold_expiry(service: &Service, key: &SlotKey, now: Nanos) -> Option<Nanos> {
    let hold = latest_hold(service, key.slot, &key.node_id)?;
    (hold.until_ns > now).then_some(hold.until_ns)
}

/// Whether the record is from before a hold of its slot, and so is history only.
pub(super) fn task_predates_hold(service: &Service, task: &Task) -> bool {
    latest_hold(service, task.slot, &task.node_id)
        .is_some_and(|hold| task.meta().created_at_ns < hold.since_ns)
}

/// Returns the node on which the slot was held until this task.
pub(super) fn held_slot_node(world: &World, service: &Service, task: &Task) -> Option<Arc<Node>> {
    let hold = latest_hold(service, task.slot, &task.node_id)?;
    let others = world.tasks_in_slot(&SlotKey::for_task(task));
    let placed = others.filter(|other| other.id() != task.id() && other.is_placed());
    let last = placed.max_by_key(|other| other.meta().created_at_ns)?;
    let is_held = last.meta().created_at_ns < hold.since_ns;
    world.node(&last.node_id).filter(|_| is_held).cloned()
}

/// Returns the slots that are or were held.
pub(super) fn slots_with_holds(service: &Service) -> impl Iterator<Item = SlotKey> {
    let holds = service.holds.iter();
    holds.map(|hold| slot_key_on_node(service.id(), hold.slot, &hold.node_id))
}

/// Returns the slots whose holds differ.
pub(super) fn slots_with_changed_holds(before: &Service, after: &Service) -> Vec<SlotKey> {
    let both = [(before, after), (after, before)];
    let only = both.into_iter().flat_map(|(one, other)| {
        let holds = one.holds.iter();
        holds.filter(|hold| !other.holds.contains(hold))
    });
    only.map(|hold| slot_key_on_node(after.id(), hold.slot, &hold.node_id))
        .collect()
}
