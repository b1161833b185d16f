//! The scheduler's rule: where a task's volumes allow it to run.

use std::collections::BTreeMap;

use skep_proto::objects::Identified;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::{Filter, Node, NodeState, Refusal, Service, SwarmVolume, Task, Verdict};

use crate::planner::home::pinned_to;
use crate::planner::schedule::filter::Refused;
use crate::planner::schedule::name_of;
use crate::planner::schedule::verdict::Tally;
use crate::state::service::current_volumes;
use crate::state::volume::{holder, is_single, loss};
use crate::state::volume_move::is_frozen;
use crate::state::{Nanos, World};

/// Nodes with a copy that must not be used, each with the name of such a volume.
pub(in crate::planner) type Stale = BTreeMap<String, String>;

/// Where a task may run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::planner) enum Spot {
    Anywhere,
    /// Only on the node with this id.
    On(String),
    /// Anywhere but on these nodes.
    Avoiding(Stale),
    /// Nowhere at present. The remedy may be empty.
    Nowhere {
        reason: String,
        remedy: String,
    },
}

fn nowhere(reason: String) -> Spot {
    Spot::Nowhere {
        reason,
        remedy: String::new(),
    }
}

/// Returns the node that a volume binds its tasks to: the one with the current copy or, before any
/// task has started, the one where the first is about to.
fn bound_to<'a>(world: &'a World, volume: &'a SwarmVolume) -> Option<&'a str> {
    if !is_single(volume) {
        return None;
    }
    holder(volume).or_else(|| {
        let may_write = |id: &&str| {
            let node = world.node(id);
            node.is_some_and(|node| node.state() != NodeState::Down) && volume.copy_on(id).is_none()
        };
        let tasks = world.tasks_holding(&volume.name);
        tasks.map(|task| task.node_id.as_str()).find(may_write)
    })
}

/// Returns where a task that has no node yet may run.
pub(in crate::planner) fn spot(world: &World, task: &Task) -> Spot {
    let host = |id: &str| world.node(id).map_or_else(|| id.to_owned(), |n| name_of(n));
    let mut pin = pinned_to(world, task);
    let mut stale = Stale::new();
    for volume in world.volumes_of_task(task) {
        let name = &volume.name;
        if volume.removing {
            return nowhere(format!("volume {name} is being removed"));
        }
        if is_frozen(volume) {
            return nowhere(format!("volume {name} is being moved"));
        }
        let is_gone = volume
            .current()
            .is_some_and(|copy| copy.missing || world.node(&copy.node_id).is_none());
        if let Some(loss) = loss(world, volume).filter(|_| is_gone) {
            return nowhere(format!("waiting for volume {name}: {loss}"));
        }
        let others = volume.copies.iter().filter(|c| c.state() != State::Current);
        stale.extend(others.map(|copy| (copy.node_id.clone(), name.clone())));
        match (&pin, bound_to(world, volume)) {
            (Some(needed), Some(node)) if needed != node => {
                let (needed, node) = (host(needed), host(node));
                return Spot::Nowhere {
                    reason: format!("must run on {needed}, but volume {name} is on {node}"),
                    remedy: format!("skep volume move {name} {needed}"),
                };
            }
            (None, Some(node)) => pin = Some(node.to_owned()),
            _ => {}
        }
    }
    match pin {
        Some(node) => match stale.get(&node) {
            Some(name) => Spot::Nowhere {
                reason: format!(
                    "must run on {}, which has an outdated copy of volume {name}",
                    host(&node)
                ),
                remedy: format!("skep volume rm {}/{name} (deletes that copy)", host(&node)),
            },
            None => Spot::On(node),
        },
        None if stale.is_empty() => Spot::Anywhere,
        None => Spot::Avoiding(stale),
    }
}

/// Returns the id of the least loaded node that fits and has no stale copy, or why there is none.
pub(in crate::planner) fn best_without(
    world: &World,
    stale: &Stale,
    fit: impl Fn(&Node) -> Result<(), Refused>,
    load: impl Fn(&Node) -> u32,
) -> Result<String, Tally> {
    let fit = |node: &Node| {
        fit(node)?;
        let volume = stale.get(node.id());
        volume.map_or(Ok(()), |name| Err(Refused::StaleCopy(name.clone())))
    };
    let fitting = world.nodes().filter(|node| fit(node).is_ok());
    let best = fitting.min_by_key(|node| load(node));
    best.map(|node| node.id().to_owned())
        .ok_or_else(|| Tally::of(world.nodes().map(|node| (&**node, fit(node)))))
}

/// Returns the verdict on a task that may run [`Spot::Nowhere`].
pub(in crate::planner) fn verdict(reason: String, remedy: String, now: Nanos) -> Verdict {
    Verdict {
        at_ns: now,
        summary: reason.clone(),
        refusals: vec![Refusal {
            filter: Filter::Volume.into(),
            reason,
            remedy,
            ..Refusal::default()
        }],
        ..Verdict::default()
    }
}

/// Whether a global service leaves this node out, because it mounts a volume that is on another one.
pub(in crate::planner) fn excludes(world: &World, service: &Service, node: &Node) -> bool {
    current_volumes(service, 0).any(|(name, _)| {
        let holder = world.volume(&name).and_then(|volume| holder(volume));
        holder.is_some_and(|id| id != node.id())
    })
}
