//! Parses the output of `host.sh`: facts about a host, its daemon's info, and the swarm's nodes.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use skep_proto::{Error, Result};

/// Result of probing a host.
#[derive(Debug, Default)]
pub(super) struct HostFacts {
    pub system: String,
    /// Architecture as the kernel names it: `x86_64`.
    pub machine: String,
    /// Architecture as dpkg names it: `amd64`.
    pub architecture: String,
    /// Text that is equal for two names of one host.
    pub identity: String,
    pub is_in_docker_swarm: bool,
    /// Programs that the host has, and `systemd` if that runs.
    pub programs: BTreeSet<String>,
    /// Info of the daemon; the default if none answers.
    pub info: Info,
}

impl HostFacts {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut facts = Self::default();
        for (key, value) in text.lines().filter_map(|line| line.split_once('=')) {
            match key {
                "system" => facts.system = value.into(),
                "machine" => facts.machine = value.into(),
                "architecture" => facts.architecture = value.into(),
                "identity" => facts.identity = value.into(),
                "docker-swarm" => {
                    facts.is_in_docker_swarm = matches!(value, "active" | "pending" | "locked");
                }
                "has" => facts.programs.extend([value.to_owned()]),
                "info" if !value.is_empty() => facts.info = parse_json(value)?,
                _ => {}
            }
        }
        Ok(facts)
    }

    pub(super) fn has_program(&self, program: &str) -> bool {
        self.programs.contains(program)
    }
}

/// Output of `skep info`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Info {
    /// Version of the daemon; empty if there is none.
    pub server_version: String,
    #[serde(default)]
    pub engine_error: String,
    pub swarm: Membership,
}

/// A host's place in its swarm.
#[derive(Debug, Clone, Default, Deserialize)]
pub(super) struct Membership {
    #[serde(rename = "LocalNodeState")]
    pub state: LocalNodeState,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    #[serde(rename = "ControlAvailable")]
    pub is_manager: bool,
    #[serde(rename = "Error", default)]
    pub error: String,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum LocalNodeState {
    #[default]
    Inactive,
    Pending,
    Active,
    Error,
    Locked,
}

/// The swarm as a manager lists it.
#[derive(Debug)]
pub(super) struct SwarmMembers {
    /// Advertised addresses of the managers.
    pub managers: Vec<String>,
    pub nodes: Vec<Node>,
}

/// A row of `skep node ls`.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Node {
    #[serde(rename = "ID")]
    pub id: String,
    pub hostname: String,
    pub status: String,
    pub manager_status: String,
    #[serde(default)]
    pub problem: String,
}

impl SwarmMembers {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines();
        let managers = lines.next().unwrap_or_default().split_whitespace();
        Ok(Self {
            managers: managers.map(str::to_owned).collect(),
            nodes: lines.map(parse_json).collect::<Result<_>>()?,
        })
    }
}

pub(super) fn parse_json<T: DeserializeOwned>(text: &str) -> Result<T> {
    serde_json::from_str(text).map_err(|e| {
        Error::unsupported(format!("cannot parse the output of skep on the host: {e}"))
            .hint("use the same version of Skep on this machine and on the host")
    })
}
