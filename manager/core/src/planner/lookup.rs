//! Look-ups of nodes that many rules share.

use skep_proto::v1::{Availability, Node, NodeState};

use crate::state::{Nanos, World};
use crate::text::node_display_name;

/// Whether the node is connected, and neither paused nor drained.
pub(crate) fn is_active_node(node: &Node) -> bool {
    node.state() == NodeState::Ready && node.availability() == Availability::Active
}

/// Whether the node with this id is down, or not in the swarm.
pub(crate) fn is_down_or_gone(world: &World, id: &str) -> bool {
    world.node(id).is_none_or(|n| n.state() == NodeState::Down)
}

/// Returns when the node went down; `None` if it is not down.
pub(crate) fn node_down_time(node: &Node) -> Option<Nanos> {
    let status = node.status.as_ref()?;
    (status.state() == NodeState::Down).then_some(status.since_ns)
}

/// Returns the display name of the node with this id, or `fallback` if it was removed.
pub(crate) fn node_name_or(world: &World, id: &str, fallback: &str) -> String {
    let node = world.node(id);
    node.map_or_else(|| fallback.to_owned(), |node| node_display_name(node))
}
