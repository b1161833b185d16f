//! Turns the state in a backup into the initial state of the restored swarm, on one host.

use std::sync::Arc;

use skep_proto::v1::{
    Cluster, Head, Node, NodeState, NodeStatus, Record, Role, Transaction, record,
};

use super::put_change;
use crate::state::node::next_certificate_role;
use crate::state::{Nanos, SECOND_NS, World};

/// Assumed maximum of state versions per second, so that a restored swarm repeats none.
const VERSIONS_PER_SECOND: u64 = 1 << 16;

/// Returns `world`, of a backup, with `node` as its only manager.
///
/// - The managers of the backup are down, because their state and identity are lost.
/// - The other nodes are awaited, however long they take to find the new manager.
/// - Versions continue above all that the swarm has used since the backup, because workers ignore
///   older assignments.
pub fn restored_world(mut world: World, node: Node, now: Nanos) -> World {
    let second = u64::try_from(now / SECOND_NS).unwrap_or(0);
    let version =
        (world.version() + VERSIONS_PER_SECOND).max(second.saturating_mul(VERSIONS_PER_SECOND));
    world.load(Record {
        record: Some(record::Record::Head(Head { version })),
    });
    let cluster = world.cluster().map(|cluster| {
        put_change(Cluster {
            restored_at_ns: now,
            ..Cluster::clone(cluster)
        })
    });
    let others = world.nodes().filter_map(|old| node_after_restore(old, now));
    let changes = cluster.into_iter().chain(others.map(put_change));
    let changes = changes.chain([put_change(node)]).collect();
    world.apply(&Transaction {
        at_ns: now,
        changes,
        outcomes: Vec::new(),
    });
    world
}

/// Whether the node was a manager, or about to become one.
pub fn was_manager(node: &Node) -> bool {
    next_certificate_role(node) == Role::Manager
}

/// Returns a node of the backup after the loss of all managers; `None` if nothing changes.
fn node_after_restore(old: &Arc<Node>, now: Nanos) -> Option<Node> {
    let mut node = Node::clone(old);
    let (state, message, awaited) = if was_manager(old) {
        if let Some(spec) = &mut node.spec {
            spec.set_role(Role::Worker);
        }
        node.manager = None;
        let why = "it was a manager, and the swarm was restored from a backup";
        (NodeState::Down, why, false)
    } else if old.state() == NodeState::Down {
        return None;
    } else {
        let why = "has not connected since the swarm was restored from a backup";
        (NodeState::Unknown, why, true)
    };
    node.status = Some(NodeStatus {
        state: state.into(),
        message: message.to_owned(),
        addr: old.addr().to_owned(),
        since_ns: now,
        awaited,
    });
    Some(node)
}
