//! Departure of a node for good, whether a person or the planner decides on it.

use skep_proto::objects::Identified;
use skep_proto::v1::{Change, Kind, Node, RemovedNode, TaskState};

use super::change::{patch_task, put_change, remove, terminal_status_patch};
use super::{Nanos, SECOND_NS, World, cluster};

/// How long a removed node is refused after its certificate has expired, because clocks differ.
pub(super) const REFUSED_MARGIN_NS: Nanos = 7 * 24 * 3_600 * SECOND_NS;

/// Returns the changes that remove a node, mark its tasks ORPHANED so that the planner replaces them,
/// and refuse its certificate until that expires. `why`: what its host is told, if no person did it.
pub(crate) fn removal_changes(world: &World, node: &Node, now: Nanos, why: &str) -> Vec<Change> {
    let id = node.id();
    let tasks = world.tasks_on_node(id).filter(|t| !t.is_terminal());
    let message = "Task belonged to a node that has been deleted";
    let orphaned = tasks.map(|task| terminal_status_patch(task, TaskState::Orphaned, message, now));
    let mut changes: Vec<Change> = orphaned.map(patch_task).collect();
    changes.push(remove(Kind::Node, id));
    if let Some(stored) = world.cluster() {
        let mut next = (**stored).clone();
        next.removed_nodes
            .retain(|r| r.until_ns > now && r.node_id != id);
        // Assumes the longest lifetime for a certificate that was never reported.
        let expiry = match node.cert_not_after_ns {
            0 => now.saturating_add(cluster::node_cert_expiry_ns(stored)),
            known => known.max(now),
        };
        next.removed_nodes.push(RemovedNode {
            node_id: id.to_owned(),
            until_ns: expiry.saturating_add(REFUSED_MARGIN_NS),
            why: why.to_owned(),
        });
        changes.push(put_change(next));
    }
    changes
}
