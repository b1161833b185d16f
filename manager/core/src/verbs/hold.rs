//! Keeps a slot without a task while its volumes are copied, and gives it a new home afterwards.

use skep_proto::objects::Identified;
use skep_proto::v1::{HoldSlot, Kind, Service, SlotHold, SwarmVolume, volume_copy::State};
use skep_proto::{Error, Result};

use super::{Context, ExecutedWrite, home, put_change, put_if_changed};
use crate::planner::fit::probe::node_rejection_reason;
use crate::planner::home::with_slot_home_node;
use crate::planner::task_records::slot_key_on_node;
use crate::resolve;
use crate::state::change::request_task_removal;
use crate::state::service::pins_slots_to_nodes;
use crate::state::volume::make_copy_current;
use crate::state::{Nanos, SECOND_NS, SlotKey};

/// Maximum duration of a hold without renewal: how long a slot stays empty if its holder dies.
const FOR_NS_MAX: Nanos = 300 * SECOND_NS;

/// Begins, renews or ends a hold.
pub(super) fn update_slot_hold(context: &Context<'_>, verb: &HoldSlot) -> Result<ExecutedWrite> {
    let found = resolve::service(context.world, &verb.service)?;
    let key = slot_key_on_node(found.id(), verb.slot, &verb.node_id);
    let slot = SlotLockTarget {
        name: match verb.slot {
            0 => found.name().to_owned(),
            slot => format!("{}.{slot}", found.name()),
        },
        key,
    };
    slot.check_lock_request(context, found, verb)?;
    let mut service = (**found).clone();
    let place = |h: &SlotHold| h.slot == verb.slot && h.node_id == verb.node_id;
    let held = service.holds.iter().position(place);
    let current = held.map(|at| service.holds.remove(at));
    let active = current.clone().filter(|hold| hold.until_ns > context.now);
    if let Some(other) = active.as_ref().filter(|h| h.holder != verb.holder) {
        return Err(slot.already_locked_error(other, context.now));
    }
    let mut patches = Vec::new();
    if verb.for_ns > 0 {
        let until_ns = context.now.saturating_add(verb.for_ns.min(FOR_NS_MAX));
        let since_ns = match &active {
            Some(hold) => hold.since_ns,
            None if verb.renew => return Err(slot.lock_expired_error()),
            None => context.now,
        };
        service.holds.push(SlotHold {
            slot: verb.slot,
            node_id: verb.node_id.clone(),
            holder: verb.holder.clone(),
            since_ns,
            until_ns,
        });
    } else if let Some(hold) = &active {
        if !verb.home.is_empty() {
            service = slot.rebind_to_node(context, &service, &verb.home)?;
            let node = resolve::node(context.world, &verb.home)?;
            for found in home::slot_volumes(context.world, found, verb.slot) {
                let mut volume = SwarmVolume::clone(found);
                make_copy_current(&mut volume, node, State::Outdated);
                patches.push(put_change(volume));
            }
            // Their containers would keep the old copy of the volumes in use.
            let records = context.world.tasks_in_slot(&slot.key);
            patches.extend(records.map(|task| request_task_removal(task.id())));
        }
        service.holds.push(SlotHold {
            until_ns: context.now,
            ..hold.clone()
        });
    } else if !verb.home.is_empty() {
        return Err(slot.lock_expired_error());
    } else {
        service.holds.extend(current);
    }
    let holds = &mut service.holds;
    holds.retain(|hold| is_slot_hold_still_needed(context, found.id(), hold));
    holds.sort_by(|a, b| (a.slot, &a.node_id).cmp(&(b.slot, &b.node_id)));
    let mut changes = put_if_changed(Some(found), service);
    changes.extend(patches);
    Ok(context.respond(Kind::Service, found.id(), changes))
}

/// Whether a hold still keeps its slot empty, or tells which records are history only.
fn is_slot_hold_still_needed(context: &Context<'_>, service_id: &str, hold: &SlotHold) -> bool {
    let key = slot_key_on_node(service_id, hold.slot, &hold.node_id);
    let mut tasks = context.world.tasks_in_slot(&key);
    hold.until_ns >= context.now || tasks.any(|task| task.meta().created_at_ns < hold.since_ns)
}

struct SlotLockTarget {
    /// `db.1`
    name: String,
    key: SlotKey,
}

impl SlotLockTarget {
    fn check_lock_request(
        &self,
        context: &Context<'_>,
        service: &Service,
        verb: &HoldSlot,
    ) -> Result<()> {
        if verb.holder.is_empty() || verb.for_ns < 0 {
            let message = "a request to lock a task's volumes requires a holder and a duration";
            return Err(Error::invalid("holder", message));
        }
        if service.is_job() {
            return Err(Error::precondition(format!(
                "service {} is a job: its tasks exit on their own",
                service.name()
            ))
            .hint("copy the job's volumes while it is not running"));
        }
        if context.world.tasks_in_slot(&self.key).next().is_none() {
            return Err(Error::not_found("task", &self.name));
        }
        Ok(())
    }

    fn already_locked_error(&self, hold: &SlotHold, now: Nanos) -> Error {
        let seconds = hold.until_ns.saturating_sub(now) / SECOND_NS + 1;
        let name = &self.name;
        Error::precondition(format!(
            "the volumes of task {name} are already being copied by another client"
        ))
        .hint(format!(
            "wait for that copy to finish; if it was abandoned, its lock expires in {seconds} s"
        ))
    }

    fn lock_expired_error(&self) -> Error {
        Error::precondition(format!(
            "task {} is running again: the lock on its volumes ended and the copy was aborted",
            self.name
        ))
        .hint("no data was lost; try again")
    }

    /// Returns the service with the slot's new home.
    fn rebind_to_node(
        &self,
        context: &Context<'_>,
        service: &Service,
        home: &str,
    ) -> Result<Service> {
        let world = context.world;
        let node = world
            .node(home)
            .ok_or_else(|| Error::not_found("node", home))?;
        if !pins_slots_to_nodes(service) {
            let message = format!("task {} has no volume of its own to move", self.name);
            return Err(Error::precondition(message));
        }
        if let Some(task) = world.tasks_in_slot(&self.key).find(|t| !t.is_terminal()) {
            let message = format!(
                "task {} may still be running on its old node",
                task.short_name()
            );
            return Err(Error::precondition(message));
        }
        if let Some(why) =
            node_rejection_reason(world, service, self.key.slot, node.id(), context.now)
        {
            return Err(Error::precondition(format!(
                "task {} cannot run on {}: {why}",
                self.name,
                resolve::node_name(node)
            )));
        }
        Ok(with_slot_home_node(service, self.key.slot, node.id()))
    }
}
