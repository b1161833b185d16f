//! Findings of `explain` on hosts that answer but cannot do their work: an unusable engine, a second
//! host with the same identity, and managers whose state is older than their workers'.

use skep_proto::v1::{Node, NodeState, Problem, Task, TaskState};

use super::explain::count;
use super::health_report::pluralise;
use super::schedule::display_name;
use crate::state::World;
use crate::state::node::newer_term;

pub(super) fn restart_engine_hint(node: &str) -> String {
    format!("start or restart the Docker Engine on {node}")
}

pub(super) fn free_disk_hint(node: &str) -> String {
    format!("free disk space on {node}: docker system df shows what uses it")
}

/// Whether the task was last reported as running, by an engine that no longer answers.
pub(super) fn is_unconfirmed(world: &World, task: &Task) -> bool {
    let node = world.node(&task.node_id);
    task.state() == TaskState::Running
        && node.is_some_and(|n| n.state() != NodeState::Down && n.is_engine_unavailable())
}

/// Returns the leader's warning about a ready node, which is that a second host has its identity.
fn duplicate_warning(node: &Node) -> Option<&str> {
    let status = node.status.as_ref()?;
    let is_warning = status.state() == NodeState::Ready && !status.message.is_empty();
    is_warning.then_some(status.message.as_str())
}

/// Returns the problem with the engine of a ready node.
pub(super) fn engine_fault(node: &Node) -> Option<String> {
    let error = node.engine_error()?;
    Some(format!("its engine cannot be used: {error}"))
}

/// Returns all problems of a ready node, as one sentence; `None` if it has none.
pub(super) fn describe_faults(node: &Node) -> Option<String> {
    let duplicate = duplicate_warning(node).map(str::to_owned);
    let faults: Vec<String> = engine_fault(node).into_iter().chain(duplicate).collect();
    (!faults.is_empty()).then(|| faults.join("; "))
}

/// Returns the consequences of a ready node's [`describe_faults`], and their remedies.
pub(super) fn notes(node: &Node) -> Vec<String> {
    let mut notes = Vec::new();
    if node.state() != NodeState::Ready {
        return notes;
    }
    let name = display_name(node);
    if node.is_engine_unavailable() {
        notes.extend([
            "it gets no new tasks; any that may still be running are left alone".to_owned(),
            format!(
                "try: {}, or move its tasks: skep node update --availability drain {name}",
                restart_engine_hint(&name)
            ),
        ]);
    } else if node.engine_error().is_some() {
        notes.extend([
            "it gets no new tasks until disk space is freed".to_owned(),
            format!("try: {}", free_disk_hint(&name)),
        ]);
    }
    if duplicate_warning(node).is_some() {
        notes.push(
            "try: run skep swarm leave on the rejected host, then join it as a separate node"
                .to_owned(),
        );
    }
    notes
}

/// Returns the problem that nodes refuse the leader, because they have seen a newer term than its own.
pub fn outdated_state_problem(world: &World) -> Option<Problem> {
    let ahead = count(world.nodes().filter_map(|node| newer_term(node)));
    (ahead > 0).then(|| Problem {
        about: "managers".to_owned(),
        what: format!(
            "the swarm's state is older than what {} last saw, e.g. after restoring a disk or VM \
             snapshot: later changes are lost, and those nodes accept no tasks",
            pluralise(ahead, "node")
        ),
        notes: vec![
            "try: skep swarm init --force-new-cluster on a manager continues from this state, \
             unless a newer copy of its data or another manager has the lost changes"
                .to_owned(),
        ],
    })
}
