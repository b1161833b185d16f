//! Finds the addresses and neighbours of the engine's containers for DNS relays, and their processes as
//! early as possible.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, EventMessage};
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::StreamExt;
use tokio_util::task::AbortOnDropHandle;

use crate::engine::all_containers_options;
use crate::network::docker::attached::RETRY_INTERVAL;
use crate::network::docker::{BridgeNetworks, LABEL_CLUSTER, TIMEOUT};
use crate::network::names::relay::{DnsRelayRegistry, NetworkMember};
use crate::network::namespace::Process;
use crate::runtime::Result;

/// Folders in which containerd keeps a folder for each of the engine's containers: as a service of
/// the system, and as a child of the engine.
const BUNDLES: [&str; 2] = [
    "/run/containerd/io.containerd.runtime.v2.task/moby",
    "/run/docker/containerd/daemon/io.containerd.runtime.v2.task/moby",
];
/// Timeout for the process of a container that is expected to start.
const START_WITHIN: Duration = Duration::from_secs(60);
/// Interval between checks for that process's pid file.
const START_POLL: Duration = Duration::from_millis(5);
/// Maximum containers that are expected to start.
const EXPECTED_MAX: usize = 256;

/// A running container.
#[derive(Debug)]
pub struct RunningContainer {
    pub process: Process,
    name: String,
    pub is_task: bool,
    /// Endpoints by the engine's ids of their networks.
    pub endpoints: BTreeMap<String, Endpoint>,
}

#[derive(Debug)]
pub struct Endpoint {
    addr: Option<IpAddr>,
    /// Names that the engine resolves to it, in lower case.
    names: Vec<String>,
}

impl RunningContainer {
    /// Returns `None` unless the container runs.
    pub fn from_inspected(found: &ContainerInspectResponse) -> Option<Self> {
        let pid = found.state.as_ref()?.pid.filter(|pid| *pid > 0)?;
        let name = found.name.as_ref()?.trim_start_matches('/').to_owned();
        let labels = found.config.as_ref().and_then(|c| c.labels.as_ref());
        let settings = found.network_settings.iter().flat_map(|s| &s.networks);
        let endpoints = settings.flatten().filter_map(|(_, settings)| {
            let names = settings.dns_names.iter().chain(&settings.aliases).flatten();
            let endpoint = Endpoint {
                addr: settings.ip_address.as_ref().and_then(|a| a.parse().ok()),
                names: names.chain([&name]).map(|n| n.to_lowercase()).collect(),
            };
            Some((settings.network_id.clone()?, endpoint))
        });
        Some(Self {
            endpoints: endpoints.collect(),
            process: Process {
                container: found.id.clone()?,
                pid,
            },
            is_task: labels.is_some_and(|labels| labels.contains_key(LABEL_CLUSTER)),
            name,
        })
    }

    /// Returns its place among `others`; `None` if it is on none of the swarm's networks. `swarm_id`
    /// returns the swarm's id for one of the engine's networks.
    pub fn to_network_member<'a>(
        &self,
        others: impl Iterator<Item = &'a Self>,
        swarm_id: impl Fn(&str) -> Option<String>,
    ) -> Option<NetworkMember> {
        let mut own = self.endpoints.iter();
        let (network_id, addr) = own.find_map(|(id, endpoint)| swarm_id(id).zip(endpoint.addr))?;
        let near = others.flat_map(|other| &other.endpoints);
        let near = near.filter(|(id, _)| self.endpoints.contains_key(*id));
        let neighbours: BTreeSet<String> = near.flat_map(|(_, at)| at.names.clone()).collect();
        Some(NetworkMember {
            name: self.name.clone(),
            network_id,
            addr,
            neighbours,
            has_other_networks: self.endpoints.keys().any(|id| swarm_id(id).is_none()),
        })
    }
}

impl BridgeNetworks {
    /// Announces standalone containers before their command runs, so that a relay gets even their
    /// first query. The engine cannot be asked for that: it answers only after the start. Runs until it
    /// is aborted.
    pub(in crate::network) async fn watch_container_starts(&self) {
        let mut expected = HashMap::new();
        loop {
            if let Err(error) = self.watch_container_starts_once(&mut expected).await {
                tracing::debug!(%error, "cannot watch for starting containers; retrying");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn watch_container_starts_once(
        &self,
        expected: &mut HashMap<String, AbortOnDropHandle<()>>,
    ) -> Result<()> {
        let filters = HashMap::from([
            ("type", vec!["container", "network"]),
            ("event", vec!["create", "die", "connect", "destroy"]),
        ]);
        let options = EventsOptionsBuilder::default().filters(&filters).build();
        let mut events = self.client.docker().await?.events(Some(options));
        while let Some(event) = events.next().await {
            let EventMessage { action, actor, .. } =
                event.map_err(|e| self.client.convert_error(e))?;
            let actor = actor.unwrap_or_default();
            let mut attributes = actor.attributes.unwrap_or_default();
            let id = attributes.remove("container");
            let joined = attributes.remove("name");
            let (id, joined) = match action.as_deref() {
                Some("connect") => (id.unwrap_or_default(), joined),
                _ => (actor.id.unwrap_or_default(), None),
            };
            expected.retain(|_, waiting| !waiting.is_finished());
            if action.as_deref() == Some("destroy") {
                expected.remove(&id);
            } else if !attributes.contains_key(LABEL_CLUSTER)
                && !expected.contains_key(&id)
                && expected.len() < EXPECTED_MAX
                && self.is_standalone(&id, joined.as_deref()).await?
            {
                let waiting =
                    register_container_once_started(id.clone(), self.networks.containers.clone());
                expected.insert(id, AbortOnDropHandle::new(tokio::spawn(waiting)));
            }
        }
        Ok(())
    }

    /// Whether a container is no task and on an attachable network. `joined` is the network that it
    /// is joining, which the engine may not list yet.
    async fn is_standalone(&self, id: &str, joined: Option<&str>) -> Result<bool> {
        let networks = self.networks.tables().borrow().networks.clone();
        let attachable: Vec<_> = networks.values().filter(|n| n.attachable).collect();
        // The engine's name ends with the id if the plain name was taken.
        let is_attachable = |name: &str| {
            let mut networks = attachable.iter();
            networks.any(|n| n.name == name || name.ends_with(&n.id))
        };
        if attachable.is_empty() || joined.is_some_and(|name| !is_attachable(name)) {
            return Ok(false);
        }
        let options = all_containers_options(&HashMap::from([("id", vec![id])]));
        let Some(found) = self.client.list_containers(TIMEOUT, options).await?.pop() else {
            return Ok(false);
        };
        let is_task = found.labels.is_some_and(|l| l.contains_key(LABEL_CLUSTER));
        let on = found.network_settings.and_then(|s| s.networks);
        let is_on = on.iter().flatten().any(|(name, _)| is_attachable(name));
        Ok(!is_task && (is_on || joined.is_some()))
    }
}

/// Announces a container once its process exists, which is before that runs the command.
async fn register_container_once_started(container: String, containers: Arc<DnsRelayRegistry>) {
    let find = |folder: &&str| {
        let pid = std::fs::read_to_string(format!("{folder}/{container}/init.pid")).ok()?;
        let process = Process {
            container: container.clone(),
            pid: pid.trim().parse().ok()?,
        };
        process.is_alive().then_some(process)
    };
    let poll = async {
        loop {
            if let Some(process) = BUNDLES.iter().find_map(find) {
                return containers.add_candidate(process, None);
            }
            tokio::time::sleep(START_POLL).await;
        }
    };
    let _ = tokio::time::timeout(START_WITHIN, poll).await;
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn running(name: &str, networks: serde_json::Value) -> RunningContainer {
        let found = json!({
            "Id": name, "Name": format!("/{name}"), "State": {"Pid": 7},
            "NetworkSettings": {"Networks": networks},
        });
        RunningContainer::from_inspected(&serde_json::from_value(found).unwrap()).unwrap()
    }

    #[test]
    fn neighbours_are_the_containers_on_shared_networks() {
        let on = |id: &str, alias: &str| json!({"NetworkID": id, "IPAddress": "10.0.24.1", "Aliases": [alias]});
        let all = [
            running("app", json!({"a": on("open", "x"), "b": on("own", "x")})),
            running("store", json!({"b": on("own", "DB")})),
            running("other", json!({"c": on("foreign", "cache")})),
        ];
        let swarm_id = |id: &str| (id == "open").then(|| "n1".to_owned());
        let app = all[0].to_network_member(all.iter(), swarm_id).unwrap();
        assert_eq!(app.network_id, "n1");
        assert!(app.has_other_networks);
        assert_eq!(Vec::from_iter(&app.neighbours), ["app", "db", "store", "x"]);
        assert_eq!(all[1].to_network_member(all.iter(), swarm_id), None);
    }
}
