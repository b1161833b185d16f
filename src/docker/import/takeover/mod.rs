//! Plans the takeover of running services from a Docker Swarm on the same hosts.
//!
//! `old` describes the Docker Swarm's services, `pause` stops and restores them, `setup` decides what
//! to create here or why not, `subnets` keeps the two swarms' addresses apart, and `watch` judges the
//! new tasks.
//!
//! Invariant: the progress of a takeover is stored in labels of both swarms' services, each written
//! together with the change that it records. So any later run can finish it or go back.

mod connected;
pub mod old;
pub mod pause;
pub mod setup;
pub mod subnets;
pub mod watch;

use serde_json::Value;
use skep_proto::v1::{ClusterSpec, Network, Node, Service, SwarmVolume};

use super::plan::ExistingNames;

/// Label of a service in the Docker Swarm that a takeover has paused, and of a service in this swarm
/// whose takeover is not verified yet.
pub const LABEL: &str = "io.skep.takeover";

/// Name of the temporary service in the Docker Swarm through which secrets are read.
pub const READER: &str = "skep-takeover-secrets";

/// Objects of this swarm.
#[derive(Debug, Clone, Default)]
pub struct TargetSwarm {
    pub cluster: ClusterSpec,
    /// Level of the replicated state.
    pub level: u32,
    pub nodes: Vec<Node>,
    pub services: Vec<Service>,
    pub networks: Vec<Network>,
    pub volumes: Vec<SwarmVolume>,
    pub names: ExistingNames,
}

impl TargetSwarm {
    pub fn service(&self, name: &str) -> Option<&Service> {
        let mut services = self.services.iter();
        services.find(|service| service.name().eq_ignore_ascii_case(name))
    }
}

/// Whether a takeover has created the service, and has not been verified.
pub fn is_takeover_pending(service: &Service) -> bool {
    service.label(LABEL).is_some()
}

/// Iterates over the JSON array at `pointer`, which may be absent.
pub fn array_at_pointer<'a>(value: &'a Value, pointer: &str) -> std::slice::Iter<'a, Value> {
    let found = value.pointer(pointer).and_then(Value::as_array);
    found.map_or(&[][..], Vec::as_slice).iter()
}

#[cfg(test)]
mod tests;
