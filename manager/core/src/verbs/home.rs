//! Unbinds slots from their home nodes, at an operator's
//! request, because their volumes are lost or no longer wanted.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{NodeState, Service, SwarmVolume};
use skep_proto::{Error, Result};

use super::{Context, volume};
use crate::planner::task_records::slot_key;
use crate::resolve;
use crate::state::World;
use crate::state::service::{is_per_slot, volumes_for_new_tasks};

/// Returns the slot's own volumes that have a current copy.
pub(super) fn slot_volumes<'a>(
    world: &'a World,
    service: &Service,
    slot: u64,
) -> Vec<&'a Arc<SwarmVolume>> {
    let own = volumes_for_new_tasks(service, slot).filter(|(_, mount)| is_per_slot(mount));
    let volumes = own.filter_map(|(name, _)| world.volume(&name));
    volumes
        .filter(|volume| volume.current_copy().is_some())
        .collect()
}

/// Unbinds `slots` of the service from their home nodes. Returns their volumes, abandoned.
pub(super) fn unpin_slots_and_abandon_volumes(
    context: &Context<'_>,
    service: &mut Service,
    slots: &[u64],
) -> Result<Vec<SwarmVolume>> {
    let object = format!("service {}", service.name());
    let mut unbound = BTreeSet::new();
    let mut abandoned = Vec::new();
    for (i, slot) in slots.iter().enumerate() {
        let at = format!("reset_homes[{i}]");
        let own = slot_volumes(context.world, service, *slot);
        if !own.is_empty() && unbound.insert(*slot) {
            for found in own {
                let volume = volume::abandon_data(context, found);
                abandoned.push(volume.map_err(|error| error.at(&at).on(&object))?);
            }
            continue;
        }
        let home = service.homes.binary_search_by_key(slot, |h| h.slot);
        let home = home.ok().and_then(|at| service.homes.get(at));
        let Some(home) = home.filter(|_| !unbound.contains(slot)) else {
            let message = format!(
                "slot {slot} is not bound to a node: it has no volume of its own, or the volume \
                 has not been created yet"
            );
            return Err(Error::invalid(at, message).on(object).hint(format!(
                "skep explain {} shows which tasks are waiting for a node",
                service.name()
            )));
        };
        let node = context.world.node(&home.node_id);
        let key = slot_key(service.id(), *slot);
        let mut tasks = context.world.tasks_in_slot(&key);
        let runs = tasks.any(|t| t.is_live() && t.node_id == home.node_id);
        if let Some(node) = node.filter(|node| runs && node.state() != NodeState::Down) {
            let message = format!(
                "task {}.{slot} is running on {}, the node that holds its volume",
                service.name(),
                resolve::node_name(node)
            );
            return Err(Error::precondition(message).at(at).on(object).hint(format!(
                "to move it without its data, drain the node first: \
                 skep node update --availability drain {}",
                resolve::node_name(node)
            )));
        }
        unbound.insert(*slot);
    }
    service.homes.retain(|h| !unbound.contains(&h.slot));
    Ok(abandoned)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::write_request::Verb;
    use skep_proto::v1::{Mount, MountType, Role, SlotHome, TaskState, UpdateService};

    use super::*;
    use crate::testing::{NODE, Swarm, container, create};

    fn reset(swarm: &Swarm, slots: &[u64]) -> Verb {
        let service = swarm.service("web");
        Verb::UpdateService(UpdateService {
            service: "web".into(),
            version: service.meta().version,
            spec: service.spec,
            reset_homes: slots.into(),
            ..UpdateService::default()
        })
    }

    #[test]
    fn slots_are_unbound_unless_running_on_their_home_node() {
        let mut swarm = Swarm::founded();
        swarm.join("n2", Role::Worker);
        swarm.ok(create(container(|container| {
            container.mounts = vec![Mount {
                r#type: MountType::Volume.into(),
                source: "data-{{.Task.Slot}}".into(),
                target: "/data".into(),
                ..Mount::default()
            }];
        })));
        let mut service = swarm.service("web");
        let home = |slot| SlotHome {
            slot,
            node_id: NODE.into(),
        };
        service.homes = [1, 2, 4, 5].map(home).into();
        swarm.put(service);
        swarm.place("t1", "web", 1, NODE, TaskState::Running);
        swarm.place("t2", "web", 2, NODE, TaskState::Failed);
        swarm.place("t4", "web", 4, "n2", TaskState::Running);
        for (slots, field, why) in [
            (
                &[2, 3][..],
                "reset_homes[1]",
                "slot 3 is not bound to a node",
            ),
            (&[4, 4], "reset_homes[1]", "slot 4 is not bound to a node"),
            (&[5, 1], "reset_homes[1]", "task web.1 is running on"),
        ] {
            let error = swarm.err(reset(&swarm, slots));
            assert_eq!(error.field, field);
            assert!(error.message.starts_with(why), "{error}");
        }
        swarm.ok(reset(&swarm, &[4, 2]));
        assert_eq!(swarm.service("web").homes, [1, 5].map(home));
    }
}
