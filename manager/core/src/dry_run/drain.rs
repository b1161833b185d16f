//! Dry run of a change of a node: which volumes would leave it, and where to.

use skep_proto::Result;
use skep_proto::v1::{
    Availability, NodeState, PlanResponse, PlannedVolume, WriteRequest, volume_move::Stage,
};

use super::SimulateFn;
use crate::resolve::node_name;
use crate::state::volume::{owning_service, volumes_with_current_copy_on};
use crate::state::{Nanos, Seed, World};
use crate::verbs;

pub(super) fn plan_node_change(
    world: &World,
    request: &WriteRequest,
    now: Nanos,
    seed: Seed,
    simulate: SimulateFn,
) -> Result<PlanResponse> {
    let execution = verbs::execute(world, request, now, seed)?;
    let id = &execution.response.id;
    let after = simulate(world, &execution.changes, "", now, seed).first;
    let host = |id: &str| after.node(id).map_or("", |node| node_name(node)).to_owned();
    let is_drained = after
        .node(id)
        .is_some_and(|node| node.availability() == Availability::Drain);
    let volumes = volumes_with_current_copy_on(&after, id).filter_map(|volume| {
        let moving = volume.r#move.as_ref();
        let moving = moving.filter(|m| m.from_node_id == *id && m.stage() != Stage::Done);
        let mut planned = PlannedVolume {
            name: volume.name.clone(),
            from_node: host(id),
            task: volume.service_name.clone(),
            ..PlannedVolume::default()
        };
        match moving {
            Some(moving) if moving.is_active() => planned.to_node = host(&moving.to_node_id),
            _ if !is_drained => return None,
            Some(moving) => planned.reason.clone_from(&moving.error),
            None if after.node(id)?.state() != NodeState::Ready => {
                "the node is not connected".clone_into(&mut planned.reason);
            }
            None if owning_service(&after, volume).is_some() => {
                "the volume will be moved later, or when a task needs it"
                    .clone_into(&mut planned.reason);
            }
            None => "no service uses the volume".clone_into(&mut planned.reason),
        }
        if let Some(moving) = moving.filter(|moving| !moving.task.is_empty()) {
            planned.task.clone_from(&moving.task);
        }
        Some(planned)
    });
    Ok(PlanResponse {
        world_version: world.version(),
        volumes: volumes.collect(),
        warnings: execution.response.warnings.clone(),
        ..PlanResponse::default()
    })
}
