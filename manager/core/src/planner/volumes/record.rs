//! Keeps the record of a volume in line with the tasks that mount it and with what nodes report.
//!
//! A node's report changes only what is recorded about that node. The exception is a host that has
//! joined again: it takes over the copy of a node that is gone if it knows that copy's random id.

use std::sync::Arc;

use skep_proto::grants::StackOwned;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Node, NodeState, SwarmVolume, Task, TaskState, VolumeCopy, volume_copy::State,
};
use skep_proto::volumes::UNLABELLED_PREFIX;

use super::kind::{self, VolumeUser, set_owner, set_stack};
use crate::planner::home;
use crate::planner::lookup::is_down_or_gone;
use crate::planner::task_records::slot_key;
use crate::resolve::node_name;
use crate::state::owner::has_stack_prefix;
use crate::state::service::varies_by_slot;
use crate::state::volume::{
    has_task_started, is_single_copy, new_volume, owning_service, set_copy_state,
};
use crate::state::{Nanos, World};

/// Number of copies of a volume beyond which further outdated ones are not recorded.
const COPIES_MAX: usize = 100;

/// Returns the record as it should be; `None` if there should be none.
pub(super) fn desired_volume_record(world: &World, name: &str, now: Nanos) -> Option<SwarmVolume> {
    let tasks: Vec<&Arc<Task>> = world.tasks_mounting_volume(name).collect();
    let stored = world.volume(name);
    let mut volume = stored.map_or_else(|| new_volume(name), |stored| SwarmVolume::clone(stored));
    // A new record also learns from the tasks of stopped services.
    let counts = |task: &&Arc<Task>| {
        task.is_live() || (stored.is_none() && task.desired() != TaskState::Remove)
    };
    let users = kind::volume_users(world, name, tasks.iter().copied().filter(counts));
    if stored.is_none() && users.is_empty() {
        return None;
    }
    kind::update_volume_kind(world, &mut volume, &users, &tasks);
    update_owner(world, &mut volume, &users, &tasks);
    reassign_copies_to_rejoined_nodes(world, &mut volume);
    apply_node_reports(world, &mut volume, &tasks, now);
    if volume.removing {
        discard_copies_if_unused(world, &mut volume, now);
    } else if is_single_copy(&volume) {
        if volume.current_copy().is_none() {
            let adopted =
                || node_with_existing_data(world, name, &users).filter(|_| stored.is_none());
            if let Some(node) = last_used_node(world, &volume, &tasks).or_else(adopted) {
                set_copy_state(&mut volume, node, State::Current);
            }
        }
        mark_outdated_copies(world, &mut volume);
    }
    let is_gone = tasks.is_empty()
        && volume.copies.is_empty()
        && volume.backup.is_none()
        && volume.active_move().is_none()
        && world.nodes_reporting_volume(name).next().is_none();
    (!is_gone).then_some(volume)
}

/// Whether the task has used its volumes, or is about to.
fn has_used_volumes(task: &Task) -> bool {
    task.state() == TaskState::Starting || has_task_started(task)
}

fn update_owner(
    world: &World,
    volume: &mut SwarmVolume,
    users: &[VolumeUser<'_>],
    tasks: &[&Arc<Task>],
) {
    let present = owning_service(world, volume);
    let mut services = users.iter().map(|user| user.service);
    let namesake = services.find(|service| has_stack_prefix(&volume.name, service.owner_stack()));
    if let Some(service) = namesake {
        set_stack(volume, service.owner_stack());
    }
    // A job owns a volume only until another service mounts it.
    let candidate = users
        .iter()
        .map(|user| user.service)
        .min_by_key(|service| service.is_job());
    let better = candidate.filter(|new| present.is_none_or(|old| old.is_job() && !new.is_job()));
    let Some(service) = better.or(present) else {
        return;
    };
    if better.is_some() {
        set_owner(volume, service);
    }
    let mut own = tasks.iter().filter(|task| task.service_id == service.id());
    if own.any(|task| has_used_volumes(task)) {
        service.id().clone_into(&mut volume.service_id);
    }
}

/// Whether a node's report is of this very copy.
fn node_reports_copy(copy: &VolumeCopy, name: &str, node: &Node) -> bool {
    // Machines that were cloned from one image share the id of their engine.
    let is_same_host = !copy.id.starts_with(UNLABELLED_PREFIX) || copy.hostname == node_name(node);
    !copy.id.is_empty() && is_same_host && node.volume(name).is_some_and(|v| v.id == copy.id)
}

/// Gives the copies of nodes that are gone to the nodes as which their hosts have joined again.
fn reassign_copies_to_rejoined_nodes(world: &World, volume: &mut SwarmVolume) {
    for copy in volume.copies.clone() {
        if !is_down_or_gone(world, &copy.node_id) {
            continue;
        }
        let rejoined = world.nodes_reporting_volume(&volume.name).find(|node| {
            node.state() == NodeState::Ready
                && volume.copy_on_node(node.id()).is_none()
                && node_reports_copy(&copy, &volume.name, node)
        });
        if let Some(node) = rejoined {
            volume.copies.retain(|other| other.node_id != copy.node_id);
            set_copy_state(volume, node, copy.state());
        }
    }
}

/// Updates each copy from the report of its node.
fn apply_node_reports(world: &World, volume: &mut SwarmVolume, tasks: &[&Arc<Task>], now: Nanos) {
    let (name, is_moving) = (volume.name.clone(), volume.active_move().is_some());
    volume.copies.retain_mut(|copy| {
        let Some(node) = world.node(&copy.node_id) else {
            return !matches!(copy.state(), State::Incoming | State::Discarded);
        };
        node_name(node).clone_into(&mut copy.hostname);
        let reported = node.volume(&name);
        if copy.state() != State::Current {
            if let Some(reported) = reported {
                copy.id.clone_from(&reported.id);
            }
            // A copy that was never reported may be newer than the report.
            let was_there = !copy.id.is_empty() || copy.state() == State::Outdated;
            let is_awaited = is_moving && copy.state() == State::Incoming;
            return !(node.lacks_volume(&name) && was_there && !is_awaited);
        }
        let runs = |task: &&Arc<Task>| {
            task.node_id == copy.node_id && task.is_live() && has_task_started(task)
        };
        match reported {
            Some(reported) => {
                let is_unlabelled = |id: &str| id.starts_with(UNLABELLED_PREFIX);
                let is_same = copy.id == reported.id
                    || (is_unlabelled(&copy.id) && is_unlabelled(&reported.id));
                copy.missing = !is_same && !copy.id.is_empty() && !tasks.iter().any(runs);
                if !copy.missing {
                    copy.id.clone_from(&reported.id);
                }
            }
            // A copy that was never reported may be newer than the report, unless a task missed it.
            None if node.lacks_volume(&name) => {
                let missed = |task: &&Arc<Task>| {
                    task.node_id == copy.node_id && task.state() == TaskState::Rejected
                };
                copy.missing |= !copy.id.is_empty() || tasks.iter().any(missed);
            }
            None => {}
        }
        true
    });
    // Removing a service and then its volume, with the engine's own command, is a way to start afresh.
    let is_wanted = volume.backup.is_some()
        || owning_service(world, volume).is_some_and(|service| service.id() == volume.service_id);
    if !is_wanted && matches!(volume.copies.as_slice(), [only] if only.missing) {
        volume.copies.clear();
        volume.emptied_at_ns = now;
    }
}

/// Returns the node on which a task uses the volume, or last did since it was emptied.
fn last_used_node<'a>(
    world: &'a World,
    volume: &SwarmVolume,
    tasks: &[&Arc<Task>],
) -> Option<&'a Arc<Node>> {
    let used = tasks.iter().filter(|task| {
        has_used_volumes(task)
            && (task.is_live() || volume.emptied_at_ns == 0 || task.status_applied_at_ns() > volume.emptied_at_ns)
            // Other services had copies of their own.
            && (!volume.was_per_node || volume.declared || task.service_name == volume.service_name)
            && volume.copy_on_node(&task.node_id).is_none()
            && world.node(&task.node_id).is_some()
    });
    let rank = |task: &Task| {
        let (is_live, is_service) = (task.is_live(), task.job_iteration == 0);
        let runs = is_live && task.state() == TaskState::Running;
        (is_live, runs, is_service, task.status_applied_at_ns())
    };
    world.node(&used.max_by_key(|task| rank(task))?.node_id)
}

/// Returns the node that has the data of a volume from before its record: the slot's home, or the
/// only node that reports a volume of this name.
fn node_with_existing_data<'a>(
    world: &'a World,
    name: &str,
    users: &[VolumeUser<'_>],
) -> Option<&'a Arc<Node>> {
    let by_slot = users
        .iter()
        .filter(|user| varies_by_slot(&user.mount.source));
    let mut homes = by_slot.filter_map(|user| {
        // The home may be that of a volume which the slot mounted before.
        let mut records = world.tasks_in_slot(&slot_key(user.service.id(), user.slot));
        let is_its = records.all(|task| task.volumes.iter().any(|other| other == name));
        let home = world.node(home::slot_home_node(user.service, user.slot)?)?;
        (is_its && !home.lacks_volume(name)).then_some(home)
    });
    homes.next().or_else(|| {
        let mut nodes = world.nodes_reporting_volume(name);
        nodes.next().filter(|_| nodes.next().is_none())
    })
}

/// Records as outdated what other nodes have beside the current copy.
fn mark_outdated_copies(world: &World, volume: &mut SwarmVolume) {
    let Some(current) = volume.current_copy().cloned() else {
        return;
    };
    let name = volume.name.clone();
    let holder_is_ready = world
        .node(&current.node_id)
        .is_some_and(|n| n.state() == NodeState::Ready);
    for node in world.nodes_reporting_volume(&name) {
        // The holder itself may have joined again, before its old node is known to be down.
        let may_be_holder = node_reports_copy(&current, &name, node)
            && (!holder_is_ready || current.hostname == node_name(node));
        if node.state() == NodeState::Ready
            && !may_be_holder
            && volume.copy_on_node(node.id()).is_none()
            && volume.copies.len() < COPIES_MAX
        {
            set_copy_state(volume, node, State::Outdated);
        }
    }
}

/// Discards all copies of a volume that is to be removed, once no task can use it any more.
fn discard_copies_if_unused(world: &World, volume: &mut SwarmVolume, now: Nanos) {
    let name = volume.name.clone();
    let uses = |task: &Arc<Task>| task.is_live() || !is_down_or_gone(world, &task.node_id);
    if volume.active_move().is_some() || world.active_tasks_mounting_volume(&name).any(uses) {
        return;
    }
    let recorded: Vec<String> = volume.copies.drain(..).map(|copy| copy.node_id).collect();
    let recorded = recorded.iter().filter_map(|id| world.node(id));
    for node in recorded.chain(world.nodes_reporting_volume(&name)) {
        set_copy_state(volume, node, State::Discarded);
    }
    volume.removing = false;
    volume.emptied_at_ns = now;
    volume.backup = None;
    volume.r#move = None;
}
