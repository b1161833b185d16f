//! This host's state in the swarm, as part of `/info`.

use skep_proto::v1::{self, InfoResponse, SwarmState};

use super::{Cluster, View, is_default, none_if_default};

json_objects! {
    /// The daemon's info; `cluster` is set on a manager that can read it.
    pub struct Info from(info: &InfoResponse, cluster: Option<&v1::Cluster>) {
        #[serde(rename = "NodeID")]
        node_id: String,
        node_addr: String,
        local_node_state: &'static str = swarm_state_name(info.state()),
        control_available: bool = info.manager,
        error: String,
        /// Managers of the swarm; null while the host is in no swarm.
        remote_managers: Option<Vec<Peer>> =
            none_if_default(info.managers.iter().map(Peer::from).collect::<Vec<_>>()),
        #[serde(skip_serializing_if = "is_default")]
        nodes: u64,
        #[serde(skip_serializing_if = "is_default")]
        managers: u64 = info.manager_count,
        #[serde(skip_serializing_if = "Option::is_none")]
        cluster: Option<Cluster> = cluster.map(|cluster| Cluster::new(cluster, View::Api)),
        #[serde(skip_serializing_if = "is_default")]
        warnings: Vec<String>,
    }

    struct Peer from(peer: &v1::ManagerPeer) {
        #[serde(rename = "NodeID")]
        node_id: String,
        addr: String,
    }
}

/// Returns the word for a host's state in the swarm.
pub fn swarm_state_name(state: SwarmState) -> &'static str {
    match state {
        SwarmState::Inactive => "inactive",
        SwarmState::Pending => "pending",
        SwarmState::Active => "active",
        SwarmState::Error => "error",
        SwarmState::Locked => "locked",
    }
}
