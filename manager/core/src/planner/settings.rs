//! Swarm-wide settings that the planner obeys, with their defaults.

use skep_proto::v1::{Cluster, ClusterSpec, Node, NodeState, PlacementStrategy, Rebalance, Role};

use crate::state::cluster::TASK_HISTORY_LIMIT_DEFAULT;
use crate::state::node::next_certificate_role;
use crate::state::{Nanos, World};

/// Returns how long a worker may be down before it is removed; `None`: for ever.
pub(crate) fn node_removal_timeout(spec: Option<&ClusterSpec>) -> Option<Nanos> {
    spec.map(|spec| spec.forget_nodes_after_ns)
        .filter(|ns| *ns > 0)
}

/// Whether the node is a worker that is down, and so may be gone for good.
pub(crate) fn is_down_worker(node: &Node) -> bool {
    node.state() == NodeState::Down && next_certificate_role(node) == Role::Worker
}

/// Returns how many task records are kept per slot; negative if all are.
pub(super) fn configured_history_limit(cluster: &Cluster) -> i64 {
    let spec = cluster.spec.as_ref();
    spec.and_then(|s| s.task_history_limit)
        .unwrap_or(TASK_HISTORY_LIMIT_DEFAULT)
}

/// Returns how many task records are kept per slot; `None` if all are.
pub(super) fn effective_history_limit(world: &World) -> Option<usize> {
    let limit = world.cluster().map(|c| configured_history_limit(c));
    usize::try_from(limit.unwrap_or(TASK_HISTORY_LIMIT_DEFAULT)).ok()
}

/// Returns the rebalancing settings, if automatic rebalancing is turned on.
pub(in crate::planner) fn rebalance_settings(spec: Option<&ClusterSpec>) -> Option<Rebalance> {
    spec?.rebalance.filter(|r| r.enabled)
}

/// Whether tasks are packed onto few nodes, by their service's `own` strategy or else the swarm's.
pub(super) fn is_binpack(world: &World, own: PlacementStrategy) -> bool {
    let strategy = match (own, world.cluster_spec()) {
        (PlacementStrategy::Unspecified, Some(spec)) => spec.strategy(),
        _ => own,
    };
    strategy == PlacementStrategy::Binpack
}

/// Whether the swarm has a place for backups.
pub(crate) fn has_backup_destination(world: &World) -> bool {
    let spec = world.cluster_spec();
    spec.is_some_and(|spec| spec.backup.is_some())
}

/// Whether the swarm places tasks without regard to plain volumes, as Docker Swarm does.
pub(crate) fn ignores_volume_locality(world: &World) -> bool {
    let spec = world.cluster_spec();
    spec.is_some_and(|spec| spec.ignore_volumes)
}
