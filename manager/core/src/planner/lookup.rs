//! Look-ups in specs, statuses and nodes that many rules share.

use skep_proto::v1::{Availability, Node, NodeState, Placement, Service, Task, TaskSpec};

use crate::state::{Nanos, World};
use crate::text::node_display_name;

/// Returns the task settings in a service's spec.
pub(crate) fn current_task_spec(service: &Service) -> Option<&TaskSpec> {
    service.spec.as_ref()?.task.as_ref()
}

/// Returns the current placement settings of a service, which apply to tasks of every template.
pub(crate) fn current_placement(service: &Service) -> Option<&Placement> {
    current_task_spec(service)?.placement.as_ref()
}

/// Returns the settings of the template that `task` was created from.
pub(crate) fn template_spec<'a>(service: &'a Service, task: &Task) -> Option<&'a TaskSpec> {
    service.template(task.template_version)?.task.as_ref()
}

/// Returns when the leader stored the task's status; 0 if it has none.
pub(crate) fn status_applied_at(task: &Task) -> Nanos {
    task.status.as_ref().map_or(0, |s| s.applied_at_ns)
}

/// Returns the message in the task's status; empty if it has none.
pub(crate) fn status_message(task: &Task) -> &str {
    task.status.as_ref().map_or("", |s| s.message.as_str())
}

/// Returns the error in the task's status; empty if it has none.
pub(crate) fn status_error(task: &Task) -> &str {
    task.status.as_ref().map_or("", |s| s.error.as_str())
}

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
