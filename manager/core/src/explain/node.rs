//! Explains a node: why it is unreachable or cannot do its work, and when it will be removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, Explanation, Node, NodeState, Problem, Task, TaskState};

use super::note::NAMED_MAX;
use super::volume::node_volume_notes;
use crate::planner::absent::{absence_tracking_period, mass_outage_size, node_down_since};
use crate::planner::settings::{is_down_worker, node_removal_timeout};
use crate::state::node::{LEADER_IN_DOUBT, reported_newer_term};
use crate::state::service::pins_slots_to_nodes;
use crate::state::volume::volumes_with_current_copy_on;
use crate::state::{Nanos, World};
use crate::text::{
    count_u64, format_duration, format_volume_names, free_disk_hint, join_names, node_display_name,
    pluralise, restart_engine_hint,
};

/// Whether the task was last reported as running, by an engine that no longer answers.
pub(super) fn is_task_status_stale(world: &World, task: &Task) -> bool {
    let node = world.node(&task.node_id);
    task.state() == TaskState::Running
        && node.is_some_and(|n| n.state() != NodeState::Down && n.is_engine_unavailable())
}

/// Returns the leader's warning about a ready node, which is that a second host has its identity.
fn duplicate_identity_warning(node: &Node) -> Option<&str> {
    let status = node.status.as_ref()?;
    let is_warning = status.state() == NodeState::Ready && !status.message.is_empty();
    is_warning.then_some(status.message.as_str())
}

/// Returns the problem with the engine of a ready node.
pub(super) fn engine_fault(node: &Node) -> Option<String> {
    let error = node.engine_error()?;
    Some(format!("its engine cannot be used: {error}"))
}

/// Returns the consequences of a ready node's faults, and their remedies.
pub(super) fn fault_notes(node: &Node) -> Vec<String> {
    let mut notes = Vec::new();
    if node.state() != NodeState::Ready {
        return notes;
    }
    let name = node_display_name(node);
    if node.is_engine_unavailable() {
        notes.extend([
            "no new tasks are scheduled on the node; existing tasks are left in place".to_owned(),
            format!(
                "try: {}, or move its tasks: skep node update --availability drain {name}",
                restart_engine_hint(&name)
            ),
        ]);
    } else if node.engine_error().is_some() {
        notes.extend([
            "no new tasks are scheduled on the node until disk space is freed".to_owned(),
            format!("try: {}", free_disk_hint(&name)),
        ]);
    }
    if duplicate_identity_warning(node).is_some() {
        notes.push(
            "try: run skep swarm leave on the rejected host, then join it as a separate node"
                .to_owned(),
        );
    }
    notes
}

/// Returns the problem that nodes refuse the leader, because they have seen a newer term than its own.
pub fn stale_leader_state_problem(world: &World) -> Option<Problem> {
    let ahead = count_u64(world.nodes().filter_map(|node| reported_newer_term(node)));
    (ahead > 0).then(|| Problem {
        about: "managers".to_owned(),
        what: format!(
            "the swarm's state is older than what {} saw earlier (was a disk or VM snapshot \
             restored?); later changes are lost, and those nodes are refusing tasks",
            pluralise(ahead, "node")
        ),
        notes: vec![
            "try: look for the lost changes on another manager or in a newer copy of the data; \
             otherwise run skep swarm init --force-new-cluster on a manager to continue from this \
             state"
                .to_owned(),
        ],
    })
}

pub(super) fn unhealthy_node_notes(nodes: &[Node], now: Nanos) -> impl Iterator<Item = String> {
    nodes.iter().filter_map(move |node| {
        let name = node_display_name(node);
        Some(match node.state() {
            NodeState::Ready => format!("{name}: {}", engine_fault(node)?),
            _ => format!("{name} {}", unknown_node_state_note(node, now)?),
        })
    })
}

/// Returns a note on a node whose state is uncertain.
pub(super) fn unknown_node_state_note(node: &Node, now: Nanos) -> Option<String> {
    let since = node.status.as_ref().map_or(now, |s| s.since_ns);
    let ago = format_duration(now.saturating_sub(since));
    match node.state() {
        NodeState::Suspect if node.status_message() == LEADER_IN_DOUBT => Some(
            "is not responding, but is not marked down yet: the leader may be at fault, because \
             it stalled or lost contact with most nodes at once"
                .to_owned(),
        ),
        NodeState::Unknown if reported_newer_term(node).is_some() => {
            Some("rejects the managers' state as outdated: its tasks are left alone".to_owned())
        }
        NodeState::Suspect => Some(format!(
            "lost its connection {ago} ago: its tasks are left alone until it reconnects or is \
             marked down"
        )),
        NodeState::Unknown if node.is_awaiting_reconnect() => Some(format!(
            "has not connected since the swarm was restored {ago} ago: its tasks are left alone. \
             Run `skep swarm rejoin ADDRESS` on that host to point it at a manager, or `skep node \
             rm --force` here if it is gone for good"
        )),
        NodeState::Unknown => Some("has not connected to this leader yet".to_owned()),
        NodeState::Down | NodeState::Ready => None,
    }
}

pub(super) fn nodes_of_tasks(world: &World, tasks: &[Arc<Task>]) -> Vec<Node> {
    let ids: BTreeSet<&str> = tasks.iter().map(|t| t.node_id.as_str()).collect();
    let nodes = ids.into_iter().filter_map(|id| world.node(id));
    nodes.map(|node| (**node).clone()).collect()
}

/// Returns the state of a node and of the tasks on it.
pub(super) fn explain_node(world: &World, node: &Arc<Node>, now: Nanos) -> Explanation {
    let live = world.tasks_on_node(node.id()).filter(|task| task.is_live());
    let tasks: Vec<Task> = live.map(|task| (**task).clone()).collect();
    let name = node_display_name(node);
    let running = tasks.iter().filter(|task| {
        task.state() == task.desired_state_after_start() && !is_task_status_stale(world, task)
    });
    let (running, desired) = (count_u64(running), count_u64(tasks.iter()));
    let mut notes = Vec::new();
    if let Some(problem) = node_problem(node, now) {
        notes.push(problem.what);
        notes.extend(removal_notes(world, node, now));
        notes.extend(fault_notes(node));
    }
    notes.extend(node_volume_notes(world, node, now));
    let availability = node.availability();
    notes.extend(match availability {
        Availability::Active => None,
        Availability::Pause => Some("is paused: it gets no new tasks".to_owned()),
        Availability::Drain => Some("is drained: its tasks are moved to other nodes".to_owned()),
    });
    if availability != Availability::Active {
        notes.push(format!(
            "try: skep node update --availability active {name}"
        ));
    }
    let state = node.state().word();
    Explanation {
        headline: format!("{name} is {state}: {running} of {desired} tasks running"),
        nodes: vec![(**node).clone()],
        tasks,
        desired,
        running,
        notes,
        ..Explanation::default()
    }
}

/// Returns a node's problem, without notes; `None` if it has none.
pub(super) fn node_problem(node: &Node, now: Nanos) -> Option<Problem> {
    let since = node.status.as_ref().map_or(now, |s| s.since_ns);
    let what = match node.state() {
        NodeState::Down => {
            let ago = format_duration(now.saturating_sub(since));
            format!("has been down for {ago}: it is not responding to the managers")
        }
        NodeState::Ready => {
            let duplicate = duplicate_identity_warning(node).map(str::to_owned);
            let faults = engine_fault(node).into_iter().chain(duplicate);
            faults.reduce(|first, second| format!("{first}; {second}"))?
        }
        NodeState::Suspect | NodeState::Unknown => unknown_node_state_note(node, now)?,
    };
    Some(Problem {
        about: format!("node {}", node_display_name(node)),
        what,
        notes: Vec::new(),
    })
}

/// Explains when a worker that is down is removed, or why it is not.
pub(super) fn removal_notes(world: &World, node: &Node, now: Nanos) -> Vec<String> {
    let limit = node_removal_timeout(world.cluster_spec());
    let Some(limit) = limit.filter(|_| is_down_worker(node)) else {
        return Vec::new();
    };
    let name = node_display_name(node);
    let copies: Vec<&str> = volumes_with_current_copy_on(world, node.id())
        .map(|v| v.name.as_str())
        .collect();
    let remove_hint = format!("try: skep node rm {name} if it is gone for good");
    let kept_for = |what: String| {
        format!("the node is not removed automatically, because it has the only {what}")
    };
    if !copies.is_empty() {
        let copies = format_volume_names(&copies);
        return vec![kept_for(format!("copy of {copies}")), remove_hint];
    }
    let pinned = world.services().filter(|s| pins_slots_to_nodes(s));
    let slots = pinned.flat_map(|service| {
        let here = service.homes.iter().filter(|h| h.node_id == node.id());
        here.map(move |home| (service.name(), home.slot))
    });
    let slots: Vec<(&str, u64)> = slots.collect();
    if let Some((service, slot)) = slots.first() {
        let named = slots
            .iter()
            .map(|(service, slot)| format!("{service}.{slot}"));
        let named: Vec<String> = named.collect();
        return vec![
            kept_for(format!(
                "copy of the volumes of {}",
                join_names(&named, NAMED_MAX)
            )),
            format!(
                "{remove_hint}, or skep service update --reset-home {slot} {service} to start with \
                 an empty volume elsewhere"
            ),
        ];
    }
    let lost = mass_outage_size(world);
    if lost > 0 {
        let note = format!(
            "{lost} of {} nodes were lost at once, which looks like an outage, so automatic node \
             removal is paused",
            world.node_count()
        );
        return vec![note, remove_hint];
    }
    let from = world
        .cluster()
        .and_then(|cluster| absence_tracking_period(cluster, now))
        .map_or(now, |watch| watch.since_ns);
    let seen = now.saturating_sub(node_down_since(node).max(from));
    let left = format_duration(limit.saturating_sub(seen));
    vec![format!(
        "the node will be removed from the swarm in {left} unless it reconnects"
    )]
}
