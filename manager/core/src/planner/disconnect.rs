//! Disconnect policy: whether tasks on a node that is down are replaced at once,
//! after a delay, or never, and which task keeps the slot when the node is back.

use skep_proto::v1::{DisconnectPolicy, Node, Service, Task, TaskState, WhenBack};

use super::lookup::node_down_time;
use crate::state::Nanos;

fn disconnect_policy(service: &Service) -> Option<DisconnectPolicy> {
    service.spec.as_ref().and_then(|s| s.disconnect)
}

/// Time at which a service's tasks on a node that is down are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplacementTime {
    At(Nanos),
    Never,
}

/// Returns when tasks on `node` are replaced; `None` while it is not down.
pub(crate) fn replacement_time(service: &Service, node: &Node) -> Option<ReplacementTime> {
    let down_at = node_down_time(node)?;
    let policy = disconnect_policy(service).unwrap_or_default();
    if policy.never_replace {
        return Some(ReplacementTime::Never);
    }
    let after = policy.replace_after_ns.unwrap_or(0).max(0);
    Some(ReplacementTime::At(down_at.saturating_add(after)))
}

/// Whether the disconnect policy still delays replacing the service's tasks on a node that is down.
pub(super) fn delays_replacement(service: &Service, node: &Node, now: Nanos) -> bool {
    match replacement_time(service, node) {
        Some(ReplacementTime::At(at)) => at > now,
        Some(ReplacementTime::Never) => true,
        None => false,
    }
}

/// Whether the policy has already delayed the replacement, so that no restart delay is added.
pub(super) fn has_delayed_replacement(service: &Service) -> bool {
    disconnect_policy(service).is_some_and(|p| p.replace_after_ns.unwrap_or(0) > 0)
}

/// Whether `new`, the replacement of a task whose node is back, gives the slot back to that task.
pub(super) fn should_keep_original_task(service: &Service, new: &Task) -> bool {
    match disconnect_policy(service).map(|p| p.when_back()) {
        Some(WhenBack::KeepOld) => true,
        Some(WhenBack::KeepNew) => new.state() < TaskState::Assigned,
        // By default the old task keeps the slot, unless its replacement already runs.
        None => new.state() < TaskState::Running,
    }
}
