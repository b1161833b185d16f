//! The scheduler's rule: where a task's volumes allow it to run.

use std::collections::BTreeMap;

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Filter, Node, Service, SwarmVolume, Task, Verdict, volume_copy::State, volume_move::Stage,
};

use super::filter::RefusalReason;
use super::verdict::{RejectionCounts, single_refusal_verdict};
use crate::planner::home::pinned_node;
use crate::planner::lookup::{is_down_or_gone, node_name_or};
use crate::state::service::volumes_for_new_tasks;
use crate::state::volume::{current_copy_node_id, is_single_copy, unavailable_reason};
use crate::state::volume_move::is_frozen_for_move;
use crate::state::{Nanos, World};

/// Nodes with a copy that must not be used, each with the name of such a volume.
pub(crate) type NodesWithStaleCopies = BTreeMap<String, String>;

/// Where a task may run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AllowedNodes {
    Anywhere,
    /// Only on the node with this id.
    On(String),
    /// Anywhere but on these nodes.
    Avoiding(NodesWithStaleCopies),
    /// Nowhere at present. The remedy may be empty.
    Nowhere {
        reason: String,
        remedy: String,
    },
}

fn no_allowed_nodes(reason: String) -> AllowedNodes {
    AllowedNodes::Nowhere {
        reason,
        remedy: String::new(),
    }
}

/// Returns the node that a volume binds its tasks to: the one with the current copy or, before any
/// task has started, the one where the first is about to.
fn node_required_by_volume<'a>(world: &'a World, volume: &'a SwarmVolume) -> Option<&'a str> {
    if !is_single_copy(volume) {
        return None;
    }
    current_copy_node_id(volume).or_else(|| {
        let may_write =
            |id: &&str| !is_down_or_gone(world, id) && volume.copy_on_node(id).is_none();
        let tasks = world.active_tasks_mounting_volume(&volume.name);
        tasks.map(|task| task.node_id.as_str()).find(may_write)
    })
}

/// Returns where a task that has no node yet may run.
pub(crate) fn allowed_nodes(world: &World, task: &Task) -> AllowedNodes {
    let host = |id: &str| node_name_or(world, id, id);
    let mut pin = pinned_node(world, task);
    let mut stale = NodesWithStaleCopies::new();
    for volume in world.volumes_of_task(task) {
        let name = &volume.name;
        if volume.removing {
            return no_allowed_nodes(format!("volume {name} is being removed"));
        }
        if is_frozen_for_move(volume) {
            return no_allowed_nodes(format!("volume {name} is being moved"));
        }
        let is_gone = volume
            .current_copy()
            .is_some_and(|copy| copy.missing || world.node(&copy.node_id).is_none());
        if let Some(loss) = unavailable_reason(world, volume).filter(|_| is_gone) {
            return no_allowed_nodes(format!("waiting for volume {name}: {loss}"));
        }
        let others = volume.copies.iter().filter(|c| c.state() != State::Current);
        stale.extend(others.map(|copy| (copy.node_id.clone(), name.clone())));
        match (&pin, node_required_by_volume(world, volume)) {
            (Some(needed), Some(node)) if needed != node => {
                let (needed, node) = (host(needed), host(node));
                return AllowedNodes::Nowhere {
                    reason: format!(
                        "must run on node {needed}, but volume {name} is on node {node}"
                    ),
                    remedy: format!("skep volume move {name} {needed}"),
                };
            }
            (None, Some(node)) => pin = Some(node.to_owned()),
            _ => {}
        }
    }
    match pin {
        Some(node) => match stale.get(&node) {
            Some(name) => {
                let node = host(&node);
                AllowedNodes::Nowhere {
                    reason: format!(
                        "must run on {node}, which has an outdated copy of volume {name}"
                    ),
                    remedy: format!("skep volume rm {node}/{name} (deletes that copy)"),
                }
            }
            None => AllowedNodes::On(node),
        },
        None if stale.is_empty() => AllowedNodes::Anywhere,
        None => AllowedNodes::Avoiding(stale),
    }
}

/// Returns the id of the least loaded node that fits and has no stale copy, or why there is none.
pub(crate) fn best_node_without_stale_copy(
    world: &World,
    stale: &NodesWithStaleCopies,
    fit: impl Fn(&Node) -> Result<(), RefusalReason>,
    load: impl Fn(&Node) -> u32,
) -> Result<String, RejectionCounts> {
    let fit = |node: &Node| {
        fit(node)?;
        let volume = stale.get(node.id());
        volume.map_or(Ok(()), |name| Err(RefusalReason::StaleCopy(name.clone())))
    };
    let fitting = world.nodes().filter(|node| fit(node).is_ok());
    let best = fitting.min_by_key(|node| load(node));
    best.map(|node| node.id().to_owned()).ok_or_else(|| {
        let nodes = world.nodes();
        RejectionCounts::from_refusals(nodes.filter_map(|node| Some((&**node, fit(node).err()?))))
    })
}

/// Returns the verdict on a task that may run [`AllowedNodes::Nowhere`].
pub(crate) fn unplaceable_verdict(reason: String, remedy: String, now: Nanos) -> Verdict {
    single_refusal_verdict(Filter::Volume, reason, remedy, now)
}

/// Whether a global service leaves this node out, because it mounts a volume that is on another one.
pub(crate) fn has_volume_on_other_node(world: &World, service: &Service, node: &Node) -> bool {
    volumes_for_new_tasks(service, 0).any(|(name, _)| {
        let holder = world.volume(&name).and_then(|v| current_copy_node_id(v));
        holder.is_some_and(|id| id != node.id())
    })
}

/// Whether a task may be placed on a drained or paused node, because its data could not be moved off it.
pub(crate) fn may_stay_on_drained_node(world: &World, task: &Task) -> bool {
    let stages = || {
        world.volumes_of_task(task).filter_map(|volume| {
            let moving = volume.r#move.as_ref()?;
            (current_copy_node_id(volume) == Some(&moving.from_node_id)).then_some(moving)
        })
    };
    task.slot != 0
        && task.job_iteration == 0
        && stages().all(|moving| moving.stage() != Stage::Stranded)
        && stages().any(|moving| moving.failures > 0 || moving.stage() == Stage::Blocked)
}
