//! This host's state in the swarm, as part of `/info`.

use serde::Serialize;
use skep_proto::v1::{self, InfoResponse, SwarmState};

use super::{Cluster, View, is_default};

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Info {
    #[serde(rename = "NodeID")]
    node_id: String,
    node_addr: String,
    local_node_state: &'static str,
    control_available: bool,
    error: String,
    /// Managers of the swarm; null while the host is in no swarm.
    remote_managers: Option<Vec<Peer>>,
    #[serde(skip_serializing_if = "is_default")]
    nodes: u64,
    #[serde(skip_serializing_if = "is_default")]
    managers: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<Cluster>,
    #[serde(skip_serializing_if = "is_default")]
    warnings: Vec<String>,
}

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Peer {
    #[serde(rename = "NodeID")]
    node_id: String,
    addr: String,
}

impl Info {
    /// Converts the daemon's info; `cluster` is set on a manager that can read it.
    pub fn new(info: &InfoResponse, cluster: Option<&v1::Cluster>) -> Self {
        let peers = info.managers.iter().map(|peer| Peer {
            node_id: peer.node_id.clone(),
            addr: peer.addr.clone(),
        });
        Self {
            node_id: info.node_id.clone(),
            node_addr: info.node_addr.clone(),
            local_node_state: match info.state() {
                SwarmState::Inactive => "inactive",
                SwarmState::Pending => "pending",
                SwarmState::Active => "active",
                SwarmState::Error => "error",
                SwarmState::Locked => "locked",
            },
            control_available: info.manager,
            error: info.error.clone(),
            remote_managers: (!info.managers.is_empty()).then(|| peers.collect()),
            nodes: info.nodes,
            managers: info.manager_count,
            cluster: cluster.map(|cluster| Cluster::new(cluster, View::Api)),
            warnings: info.warnings.clone(),
        }
    }
}
