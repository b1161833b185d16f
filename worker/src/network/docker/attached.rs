//! Containers on the swarm's networks that are not tasks, because somebody started them at the
//! engine itself. The engine assigns their addresses from this host's range; this module detects
//! them, reports them to the leader, and disconnects them from networks that they may not join.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::replace;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, EventMessage, EventMessageTypeEnum};
use bollard::query_parameters::ListContainersOptionsBuilder;
use futures_util::StreamExt;
use ipnet::IpNet;
use skep_proto::v1::{AttachedContainer, AttachedContainers, NodeDescription};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::engine::event_stream_options;
use crate::network::Networks;
use crate::network::docker::members::RunningContainer;
use crate::network::docker::{BridgeNetworks, LABEL_CLUSTER, TIMEOUT};
use crate::network::plan::items::unsupported_reason;
use crate::network::requirements::rootless_engine_error;
use crate::network::tables::Tables;
use crate::publish::send_if_changed;
use crate::runtime::{Result, RuntimeError};

/// Interval between full scans of the containers, because events may be missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// Retry interval after the connection to the engine was lost.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long to wait for the start event of a container that joined a network. Without one it was
/// running before.
const STARTS_WITHIN: Duration = Duration::from_millis(500);

/// Copies the attached containers into the node's description, whenever they change.
pub async fn publish_attached_containers(
    networks: Arc<Networks>,
    description: watch::Sender<NodeDescription>,
) {
    let mut found = networks.attached.subscribe();
    loop {
        let now = found.borrow_and_update().clone();
        let update = |node: &mut NodeDescription| replace(&mut node.attached, now) != node.attached;
        description.send_if_modified(update);
        if found.changed().await.is_err() {
            return;
        }
    }
}

/// Engine event that concerns attached containers.
#[derive(Debug, PartialEq, Eq)]
enum AttachmentEvent {
    /// A container that is not a task has started.
    Runs(String),
    /// A container, task or not, has joined a network.
    Joins(String),
    /// A task's container has started.
    IsTask(String),
    Left {
        container: String,
        network: String,
    },
    Ended(String),
    /// One of the engine's networks was removed.
    NetworkGone(String),
}

fn parse_event(event: EventMessage) -> Option<AttachmentEvent> {
    let actor = event.actor?;
    let id = actor.id?;
    let mut attributes = actor.attributes.unwrap_or_default();
    let is_task = attributes.contains_key(LABEL_CLUSTER);
    match (event.typ?, event.action?.as_str()) {
        (EventMessageTypeEnum::CONTAINER, "start") if is_task => Some(AttachmentEvent::IsTask(id)),
        (EventMessageTypeEnum::CONTAINER, "start") => Some(AttachmentEvent::Runs(id)),
        (EventMessageTypeEnum::CONTAINER, "die") => Some(AttachmentEvent::Ended(id)),
        (EventMessageTypeEnum::NETWORK, "connect") => {
            attributes.remove("container").map(AttachmentEvent::Joins)
        }
        (EventMessageTypeEnum::NETWORK, "disconnect") => Some(AttachmentEvent::Left {
            container: attributes.remove("container")?,
            network: id,
        }),
        (EventMessageTypeEnum::NETWORK, "destroy") => Some(AttachmentEvent::NetworkGone(id)),
        _ => None,
    }
}

/// Containers and networks that this engine is known to have.
#[derive(Debug, Default)]
struct EngineInventory {
    /// Attached containers, by the engine's ids of the container and the network.
    containers: BTreeMap<(String, String), AttachedContainer>,
    /// Swarm ids of networks by the engine's ids; `None`: the network is not the swarm's.
    networks: HashMap<String, Option<String>>,
    /// Containers that have joined a network, with the deadline for their start event.
    joining: BTreeMap<String, Instant>,
    /// Running containers that are not tasks, on whatever networks, by id.
    running: BTreeMap<String, RunningContainer>,
    /// Running containers of tasks that have been inspected.
    tasks: BTreeSet<String>,
}

impl EngineInventory {
    /// Replaces the recorded networks of `container`.
    fn set_attachments(&mut self, container: &str, places: Vec<(String, AttachedContainer)>) {
        self.containers.retain(|(id, _), _| id != container);
        for (network, place) in places {
            self.containers
                .insert((container.to_owned(), network), place);
        }
    }

    fn swarm_network_id(&self, engine_id: &str) -> Option<String> {
        self.networks.get(engine_id).cloned().flatten()
    }

    fn remove_container(&mut self, container: &str) {
        self.set_attachments(container, Vec::new());
        self.running.remove(container);
        self.tasks.remove(container);
    }
}

impl BridgeNetworks {
    /// Tracks the engine's containers until it is aborted; retries after errors.
    pub(in crate::network) async fn watch_containers(&self) {
        loop {
            if let Err(error) = self.watch_containers_once().await {
                tracing::debug!(
                    %error,
                    "cannot watch containers on the swarm's networks; retrying"
                );
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn watch_containers_once(&self) -> Result<()> {
        // The engine may have come back as another version.
        self.client.reset_connection().await;
        // First, so that an engine that is down does not cause a warning at each retry.
        let docker = self.client.docker().await?;
        let is_rootless = self.client.settings().await?.is_rootless;
        let fault = is_rootless.then(|| rootless_engine_error(&self.client));
        self.networks.engine_fault.send_replace(fault);
        if let Err(error) = self.recreate_outdated_networks().await {
            tracing::warn!(%error, "failed to update some outdated Docker networks; retrying");
        }
        let actions = vec!["start", "die", "connect", "disconnect", "destroy"];
        let filters = HashMap::from([("type", vec!["container", "network"]), ("event", actions)]);
        let options = event_stream_options(&filters);
        let mut events = docker.events(Some(options));
        let mut tables = self.networks.tables();
        let mut seen = EngineInventory::default();
        self.scan_containers(&mut seen).await?;
        let mut look_at = Instant::now() + RESYNC_INTERVAL;
        loop {
            let containers = seen.containers.values().cloned().collect();
            let attached = AttachedContainers { containers };
            send_if_changed(&self.networks.attached, Some(attached));
            self.publish_network_members(&seen);
            let late = seen.joining.iter().min_by_key(|(_, until)| **until);
            let late = late.map(|(id, until)| (id.clone(), *until));
            let wake_at = late
                .as_ref()
                .map_or(look_at, |(_, until)| look_at.min(*until));
            let known = tables.borrow_and_update().networks.clone();
            tokio::select! {
                event = events.next() => match event {
                    Some(Ok(event)) => self.handle_event(&mut seen, event).await?,
                    Some(Err(error)) => return Err(self.client.convert_error(error)),
                    None => return Ok(()),
                },
                () = tokio::time::sleep_until(wake_at) => match late {
                    Some((id, until)) if until <= Instant::now() => {
                        seen.joining.remove(&id);
                        self.refresh_container(&mut seen, &id).await?;
                    }
                    _ => {
                        // Events can be lost, and a removed network does not come back by itself.
                        self.missing.notify_one();
                        self.scan_containers(&mut seen).await?;
                        look_at = Instant::now() + RESYNC_INTERVAL;
                    }
                },
                changed = tables.changed() => {
                    if changed.is_err() {
                        return Ok(());
                    }
                    // Containers may have joined a network before the network tables named it.
                    if tables.borrow().networks != known {
                        self.scan_containers(&mut seen).await?;
                    }
                }
            }
        }
    }

    fn publish_network_members(&self, seen: &EngineInventory) {
        let members = seen.running.values().filter_map(|container| {
            let member = container
                .to_network_member(seen.running.values(), |id| seen.swarm_network_id(id))?;
            Some((container.process.clone(), member))
        });
        send_if_changed(&self.networks.containers.standalone, members.collect());
    }

    /// Notes a running container for DNS relays.
    fn register_container_for_dns(
        &self,
        seen: &mut EngineInventory,
        container: RunningContainer,
        tables: &Tables,
    ) {
        let id = container.process.container.clone();
        if !container.is_task {
            seen.running.insert(id, container);
            return;
        }
        // The ingress network has no names.
        let has_names = |id: &String| tables.networks.get(id).is_some_and(|n| !n.ingress);
        let named = |id: &str| seen.swarm_network_id(id).filter(has_names);
        if let Some(mut member) = container.to_network_member(std::iter::empty(), named) {
            member.has_other_networks = false;
            let relays = &self.networks.containers;
            relays.add_candidate(container.process, Some(member));
        }
        if tables.revision > 0 {
            seen.tasks.insert(id);
        }
    }

    async fn handle_event(&self, seen: &mut EngineInventory, event: EventMessage) -> Result<()> {
        match parse_event(event) {
            Some(AttachmentEvent::Runs(id)) => {
                seen.joining.remove(&id);
                self.refresh_container(seen, &id).await?;
            }
            Some(AttachmentEvent::Joins(id)) => {
                seen.joining.insert(id, Instant::now() + STARTS_WITHIN);
            }
            Some(AttachmentEvent::IsTask(id)) => {
                seen.joining.remove(&id);
                let networks = self.networks.tables().borrow().networks.clone();
                if networks.values().any(|network| !network.ingress) {
                    self.refresh_container(seen, &id).await?;
                }
            }
            Some(AttachmentEvent::Left { container, network }) => {
                if let Some(running) = seen.running.get_mut(&container) {
                    running.endpoints.remove(&network);
                }
                seen.containers.remove(&(container, network));
            }
            Some(AttachmentEvent::Ended(id)) => seen.remove_container(&id),
            // An unknown network may be ours, too, if it was created a moment ago.
            Some(AttachmentEvent::NetworkGone(id)) => {
                let known = seen.networks.remove(&id);
                if known.is_none_or(|ours| ours.is_some()) {
                    self.missing.notify_one();
                }
            }
            None => {}
        }
        Ok(())
    }

    /// Inspects all running containers, except tasks that are known.
    async fn scan_containers(&self, seen: &mut EngineInventory) -> Result<()> {
        let ours = self.swarm_network_ids().await?;
        seen.networks = ours
            .into_iter()
            .map(|(id, ours)| (id, Some(ours)))
            .collect();
        seen.containers.clear();
        seen.running.clear();
        if seen.networks.is_empty() {
            return Ok(());
        }
        // Containers on other networks may be neighbours of attached ones.
        let options = ListContainersOptionsBuilder::default().build();
        let listed = self.client.list_containers(TIMEOUT, options).await?;
        let ids: BTreeSet<String> = listed.into_iter().filter_map(|c| c.id).collect();
        seen.tasks.retain(|id| ids.contains(id));
        for id in &ids - &seen.tasks {
            self.refresh_container(seen, &id).await?;
        }
        Ok(())
    }

    /// Returns the swarm's networks that the engine has: the swarm's ids by the engine's.
    async fn swarm_network_ids(&self) -> Result<HashMap<String, String>> {
        let listed = self.list_swarm_networks().await?;
        Ok(listed.into_iter().map(|n| (n.engine_id, n.id)).collect())
    }

    async fn refresh_container(&self, seen: &mut EngineInventory, id: &str) -> Result<()> {
        let Some(found) = self.find_container(id).await? else {
            seen.remove_container(id);
            return Ok(());
        };
        let is_new = |id: &String| !seen.networks.contains_key(id);
        if container_networks(&found).any(is_new) {
            let ours = self.swarm_network_ids().await?;
            for network in container_networks(&found) {
                let id = ours.get(network).cloned();
                seen.networks.insert(network.clone(), id);
            }
        }
        let tables = self.networks.tables().borrow().clone();
        match RunningContainer::from_inspected(&found) {
            Some(container) => self.register_container_for_dns(seen, container, &tables),
            None => seen.remove_container(id),
        }
        let mut stay = Vec::new();
        for (network, place) in container_attachments(&found, &seen.networks) {
            if has_allowed_addrs(&tables, &place) {
                stay.push((network, place));
            } else {
                self.disconnect_disallowed_container(&network, &place)
                    .await?;
            }
        }
        let servers = found.host_config.and_then(|host| host.dns);
        let has_come = !stay.is_empty();
        let nameservers = &self.networks.nameservers;
        nameservers.set_for_container(id, &servers.unwrap_or_default(), has_come);
        seen.set_attachments(id, stay);
        if has_come {
            self.on_container_started().await?;
        }
        Ok(())
    }

    /// Disconnects a container from a network where its address may belong to another container.
    async fn disconnect_disallowed_container(
        &self,
        network: &str,
        place: &AttachedContainer,
    ) -> Result<()> {
        tracing::warn!(
            container = place.name, addrs = ?place.addrs, network = place.network_id,
            "disconnecting a container from a swarm network: the network is not attachable, or \
             the address is not allocated to this host; run the container without --ip"
        );
        match self.disconnect_container(network, &place.id).await {
            // The container has left the network by itself, or has ended.
            Err(RuntimeError::Refused(_) | RuntimeError::NotFound(_)) | Ok(()) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Creates the attachable networks that the engine lacks; returns whether it then has all.
    pub(in crate::network) async fn create_attachable_networks(
        &self,
        tables: &Tables,
    ) -> Result<bool> {
        let networks = tables.networks.values();
        let open = networks.filter(|n| !n.containers.is_empty() && unsupported_reason(n).is_none());
        let open: Vec<_> = open.collect();
        if open.is_empty() {
            return Ok(true);
        }
        let ours = self.swarm_network_ids().await?;
        let mut has_all = true;
        for network in open {
            if ours.values().any(|id| *id == network.id) {
                continue;
            }
            let created = match self.networks.wait_until_ready(&network.id).await {
                Ok(network) => self.ensure_network(&network).await.map(|_| ()),
                Err(why) => Err(RuntimeError::Unavailable(why)),
            };
            if let Err(error) = created {
                tracing::warn!(
                    %error,
                    network = network.name,
                    "failed to create an attachable network; will retry"
                );
                has_all = false;
            }
        }
        Ok(has_all)
    }
}

fn container_networks(found: &ContainerInspectResponse) -> impl Iterator<Item = &String> {
    let networks = found.network_settings.iter().flat_map(|s| &s.networks);
    networks
        .flatten()
        .filter_map(|(_, settings)| settings.network_id.as_ref())
}

/// Returns a running container's addresses and names on swarm networks, by the engine's ids.
fn container_attachments(
    found: &ContainerInspectResponse,
    networks: &HashMap<String, Option<String>>,
) -> Vec<(String, AttachedContainer)> {
    let is_running = found.state.as_ref().and_then(|state| state.running) == Some(true);
    let labels = found.config.as_ref().and_then(|c| c.labels.as_ref());
    if !is_running || labels.is_some_and(|labels| labels.contains_key(LABEL_CLUSTER)) {
        return Vec::new();
    }
    let (Some(id), Some(name)) = (&found.id, &found.name) else {
        return Vec::new();
    };
    let name = name.trim_start_matches('/');
    let settings = found.network_settings.iter().flat_map(|s| &s.networks);
    let places = settings.flatten().filter_map(|(_, settings)| {
        let engine_id = settings.network_id.clone()?;
        let network_id = networks.get(&engine_id)?.clone()?;
        let addrs = [&settings.ip_address, &settings.global_ipv6_address];
        let addrs = addrs.into_iter().flatten().filter(|addr| !addr.is_empty());
        let addrs: Vec<String> = addrs.cloned().collect();
        if addrs.is_empty() {
            return None;
        }
        // Newer engines list all names, and older ones all but the container's own.
        let names = settings.dns_names.iter().chain(&settings.aliases).flatten();
        let mut aliases: Vec<String> = names.filter(|n| *n != name).cloned().collect();
        aliases.sort_unstable();
        aliases.dedup();
        let place = AttachedContainer {
            id: id.clone(),
            name: name.to_owned(),
            network_id,
            addrs,
            aliases,
        };
        Some((engine_id, place))
    });
    places.collect()
}

/// Whether all addresses are in the range that this host's engine may assign. `true` while no
/// leader has sent the network, as its range is unknown.
fn has_allowed_addrs(tables: &Tables, place: &AttachedContainer) -> bool {
    let Some(network) = tables.networks.get(&place.network_id) else {
        return true;
    };
    let parts = network.containers.iter();
    let parts: Vec<IpNet> = parts.filter_map(|part| part.parse().ok()).collect();
    let mut addrs = place.addrs.iter().map(|addr| addr.parse::<IpAddr>());
    addrs.all(|addr| addr.is_ok_and(|addr| parts.iter().any(|part| part.contains(&addr))))
}

#[cfg(test)]
mod tests;
