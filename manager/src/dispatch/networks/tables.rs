//! Builds the network tables for one host from the state: full tables or a delta.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_core::state::World;
use skep_core::state::network::attached::{node_address_ranges, standalone_containers_on};
use skep_core::state::network::{MTU, is_encrypted};
use skep_core::state::service::scaling::connection_hold_timeout_ns;
use skep_core::state::service::sleep::is_scaling_to_zero;
use skep_proto::grants::StackOwned;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    AttachedContainer, Backends, BackendsKey, Encryption, Endpoint, HostNetwork, Network,
    NetworkAddress, NetworkTables, Node, NodeState, Peer, PortConfig, Service, Task,
};

use super::changes::{BackendKey, ChangedTasks, NetworkChanges, accepts_connections};
use super::parts::SharedTableSection;
use super::ports::{PortRouting, ingress_ports};

/// Network entries that the worker of one session has been sent.
#[derive(Debug, Default)]
pub struct SentNetworkEntries {
    /// Ids of the networks that were sent with all their members.
    pub networks: BTreeSet<String>,
    /// Ids of the attachable networks that were sent without members.
    pub open: BTreeSet<String>,
    /// Whether the peer entries of all other hosts were sent, because any of them may forward
    /// connections to this host's tasks, or because one of its networks is encrypted.
    pub peers: bool,
}

/// Network tables for one host.
#[derive(Debug, Default)]
pub struct HostNetworkTables {
    /// Entries for this host alone.
    pub own: NetworkTables,
    /// Further entries, the same for every host.
    pub shared: Vec<SharedTableSection>,
}

/// Returns the networks that a host needs: the ingress network, and those of these tasks and of the
/// host's other containers. The flag says whether it needs the peer entries of all other hosts.
pub fn required_networks<'a>(
    world: &World,
    node_id: &str,
    tasks: impl IntoIterator<Item = &'a Arc<Task>>,
) -> (BTreeSet<String>, bool) {
    let ingress = world.ingress().map(|network| network.id());
    let mut ids: BTreeSet<&str> = BTreeSet::new();
    for task in tasks {
        let addresses = task.allocated_addresses().iter();
        ids.extend(addresses.map(|address| address.network_id.as_str()));
    }
    let through = ingress.is_some_and(|id| ids.contains(id));
    let node = world.node(node_id).into_iter();
    let containers = node.flat_map(|n| standalone_containers_on(n));
    let on = containers.map(|container| container.network_id.as_str());
    ids.extend(on.filter(|id| world.network(id).is_some()));
    ids.extend(ingress);
    let spec = |id: &&str| world.network(id).and_then(|network| network.spec.as_ref());
    let peers = through || ids.iter().filter_map(spec).any(is_encrypted);
    (ids.into_iter().map(str::to_owned).collect(), peers)
}

/// Builds the full network tables for a host.
pub fn build_full_tables(
    world: &World,
    node_id: &str,
    sent: &mut SentNetworkEntries,
) -> HostNetworkTables {
    let (networks, peers) = required_networks(world, node_id, world.tasks_on_node(node_id));
    let mut own = NetworkTables {
        full: true,
        revision: world.version(),
        data_path_port: world.data_path_port(),
        ..NetworkTables::default()
    };
    *sent = SentNetworkEntries {
        peers,
        ..SentNetworkEntries::default()
    };
    let mut shared = add_networks(world, node_id, &mut own, sent, &networks);
    add_attachable_networks(world, node_id, &mut own, sent);
    if peers {
        shared.push(SharedTableSection::Peers);
    } else {
        let entry = world.node(node_id).and_then(|n| peer_entry(n));
        own.peers.extend(entry);
    }
    HostNetworkTables { own, shared }
}

/// Builds the delta that brings the host to `revision`; `None` when nothing changed for it.
/// `tasks`: the host's own tasks that are new to it.
pub fn build_delta_tables(
    world: &World,
    node_id: &str,
    sent: &mut SentNetworkEntries,
    revision: u64,
    changes: &[Arc<NetworkChanges>],
    tasks: &[Arc<Task>],
) -> Option<HostNetworkTables> {
    let mut own = NetworkTables {
        revision,
        ..NetworkTables::default()
    };
    let came_or_went = changes.iter().any(|c| !c.came_or_went.is_empty());
    if came_or_went || (sent.networks.len() > 1 && !changes.is_empty()) {
        let (all, _) = required_networks(world, node_id, world.tasks_on_node(node_id));
        let gone = sent.networks.iter().filter(|id| !all.contains(*id));
        own.remove_networks = gone.cloned().collect();
        sent.networks.retain(|id| all.contains(id));
    }
    let mut members: BTreeMap<&BackendKey, ChangedTasks> = BTreeMap::new();
    for (key, which) in changes.iter().flat_map(|c| &c.members) {
        if !sent.networks.contains(&key.0) {
            continue;
        }
        match (members.get_mut(key), which) {
            (None, _) => drop(members.insert(key, which.clone())),
            (Some(ChangedTasks::Some(all)), ChangedTasks::Some(more)) => {
                all.extend(more.iter().cloned())
            }
            (Some(all), _) => *all = ChangedTasks::All,
        }
    }
    for (key, which) in members {
        match service_backends(world, key, &which) {
            Some(backends) => own.backends.push(backends),
            None => own.remove_backends.push(BackendsKey {
                network_id: key.0.clone(),
                service_id: key.1.clone(),
            }),
        }
    }
    let (needed, peers) = required_networks(world, node_id, tasks);
    let new = needed.difference(&sent.networks).cloned().collect();
    let mut shared = add_networks(world, node_id, &mut own, sent, &new);
    if came_or_went || !own.remove_networks.is_empty() {
        add_attachable_networks(world, node_id, &mut own, sent);
    }
    if peers && !sent.peers {
        shared.push(SharedTableSection::Peers);
        sent.peers = true;
    } else {
        for id in changes.iter().flat_map(|c| &c.peers) {
            if !sent.peers && id != node_id {
                continue;
            }
            match world.node(id).and_then(|node| peer_entry(node)) {
                Some(peer) => own.peers.push(peer),
                None => own.remove_peers.push(id.to_string()),
            }
        }
    }
    let nothing = NetworkTables {
        revision,
        ..NetworkTables::default()
    };
    (own != nothing || !shared.is_empty()).then_some(HostNetworkTables { own, shared })
}

/// Adds the attachable networks, which are on every host because a container may join at any
/// moment. Their members are sent once a container of the host has joined.
fn add_attachable_networks(
    world: &World,
    node_id: &str,
    tables: &mut NetworkTables,
    sent: &mut SentNetworkEntries,
) {
    let open: BTreeSet<&str> = world.attachment_index().attachable_network_ids().collect();
    let gone = sent.open.iter().filter(|id| !open.contains(id.as_str()));
    tables.remove_networks.extend(gone.cloned());
    sent.open.retain(|id| open.contains(id.as_str()));
    for id in open {
        if !sent.networks.contains(id) && sent.open.insert(id.to_owned()) {
            let network = world.network(id);
            let network = network.map(|n| build_network_entry(world, node_id, n));
            tables.networks.extend(network);
        }
    }
}

/// Adds these networks. Returns their members, which are the same for every host.
fn add_networks(
    world: &World,
    node_id: &str,
    tables: &mut NetworkTables,
    sent: &mut SentNetworkEntries,
    networks: &BTreeSet<String>,
) -> Vec<SharedTableSection> {
    let mut members = Vec::new();
    for network in networks.iter().filter_map(|id| world.network(id)) {
        tables
            .networks
            .push(build_network_entry(world, node_id, network));
        members.push(SharedTableSection::Members(network.id().to_owned()));
        sent.open.remove(network.id());
        sent.networks.insert(network.id().to_owned());
    }
    members
}

/// Builds the entries of all services and other containers on a network.
pub(super) fn network_backends(world: &World, network_id: &str) -> Vec<Backends> {
    let services = world.services_on_network(network_id);
    let ids = services.chain(world.attachment_index().nodes_on_network(network_id));
    let key = |id: &str| (network_id.to_owned(), id.to_owned());
    ids.filter_map(|id| service_backends(world, &key(id), &ChangedTasks::All))
        .collect()
}

/// Builds the peer entries of all hosts.
pub(super) fn all_peer_entries(world: &World) -> Vec<Peer> {
    world.nodes().filter_map(|n| peer_entry(n)).collect()
}

fn build_network_entry(world: &World, node_id: &str, network: &Network) -> HostNetwork {
    let spec = network.spec.clone().unwrap_or_default();
    let number = world.node(node_id).map_or(0, |node| node.number);
    let parts = node_address_ranges(network, number);
    let mtu = spec.options.get(MTU).and_then(|mtu| mtu.parse().ok());
    HostNetwork {
        encrypted: is_encrypted(&spec),
        id: network.id().to_owned(),
        name: spec.name,
        subnets: network.subnets.clone(),
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        mtu: mtu.unwrap_or_default(),
        containers: parts.iter().map(ToString::to_string).collect(),
    }
}

/// Builds the entry of a service on a network, with the given tasks; `None` when neither the
/// service nor a task of it is on the network.
fn service_backends(
    world: &World,
    (network_id, service_id): &BackendKey,
    which: &ChangedTasks,
) -> Option<Backends> {
    if let Some(node) = world.node(service_id) {
        return standalone_container_backends(node, network_id);
    }
    let service = world.service(service_id);
    let through = world.ingress().is_some_and(|n| n.id() == network_id);
    let on_it =
        |task: &&Arc<Task>| address_on_network(task.allocated_addresses(), network_id).is_some();
    let own = service.and_then(|s| address_on_network(&s.virtual_addresses, network_id));
    let any = world.tasks_of_service(service_id).find(on_it);
    if own.is_none() && any.is_none() {
        return None;
    }
    let recorded_name = any.map(|task| task.service_name.as_str());
    let name = service.map(|s| s.name()).or(recorded_name);
    let spec = service.and_then(|s| s.spec.as_ref());
    let spread = spec.and_then(|s| s.endpoint.as_ref());
    let mut backends = Backends {
        key: Some(BackendsKey {
            network_id: network_id.clone(),
            service_id: service_id.clone(),
        }),
        service_name: name.unwrap_or_default().to_owned(),
        owner: service.map_or("", |s| s.owner_stack()).to_owned(),
        sticky: spread.is_some_and(|e| e.sticky),
        local_first: spread.is_some_and(|e| e.local_first),
        hold_ns: spec
            .and_then(connection_hold_timeout_ns)
            .unwrap_or_default(),
        ..Backends::default()
    };
    if through {
        backends.ports = service.map(|s| ingress_ports(s)).unwrap_or_default();
    } else {
        backends.virtual_addrs = own.map(|a| a.addrs.clone()).unwrap_or_default();
        backends.ports = spread.map_or_else(Vec::new, |e| e.virtual_ports.clone());
    }
    let mut leading = service
        .filter(|_| through)
        .map(|s| PortRouting::new(s, &backends.ports));
    let mut tell = |task: &Arc<Task>| {
        let ports = match &mut leading {
            Some(leading) => leading.ports_for_template(task.template_version),
            None => Some(&[][..]),
        };
        build_task_endpoint(world, service, task, (network_id, through), ports)
    };
    match which {
        ChangedTasks::All => {
            let tasks = world.tasks_of_service(service_id).filter(on_it);
            backends.endpoints = tasks.filter_map(&mut tell).collect();
        }
        ChangedTasks::Some(ids) => {
            backends.partial = true;
            for id in ids {
                match world.task(id).filter(on_it).and_then(&mut tell) {
                    Some(endpoint) => backends.endpoints.push(endpoint),
                    None => backends.remove_endpoints.push(id.to_string()),
                }
            }
        }
    }
    Some(backends)
}

/// Builds the entry of a node's containers on a network that are not tasks; `None` when there are
/// none or the node is down.
fn standalone_container_backends(node: &Node, network_id: &str) -> Option<Backends> {
    let node_addr = node.data_path_addr().unwrap_or_default();
    let endpoint = |container: &AttachedContainer| Endpoint {
        task_id: container.id.clone(),
        name: container.name.clone(),
        addrs: container.addrs.clone(),
        node_id: node.id().to_owned(),
        node_addr: node_addr.to_owned(),
        aliases: [std::slice::from_ref(&container.name), &container.aliases].concat(),
        ready: true,
        ..Endpoint::default()
    };
    let here =
        standalone_containers_on(node).filter(|container| container.network_id == network_id);
    let endpoints: Vec<Endpoint> = here.map(endpoint).collect();
    let is_there = node.state() != NodeState::Down && !endpoints.is_empty();
    is_there.then(|| Backends {
        key: Some(BackendsKey {
            network_id: network_id.to_owned(),
            service_id: node.id().to_owned(),
        }),
        endpoints,
        ..Backends::default()
    })
}

fn build_task_endpoint(
    world: &World,
    service: Option<&Arc<Service>>,
    task: &Arc<Task>,
    (network_id, through): (&str, bool),
    ports: Option<&[PortConfig]>,
) -> Option<Endpoint> {
    let address = address_on_network(task.allocated_addresses(), network_id)?;
    let node = world.node(&task.node_id);
    let template = service.and_then(|s| s.template(task.template_version));
    let spec = template.and_then(|t| t.task.as_ref());
    let attachments = spec.into_iter().flat_map(|spec| &spec.networks);
    let aliases = attachments
        .filter(|a| a.network == network_id)
        .flat_map(|a| &a.aliases);
    let node_addr = node.and_then(|n| n.data_path_addr()).unwrap_or_default();
    let node_addrs = node.filter(|_| through).map(|n| reported_addrs(n).to_vec());
    let lost = node.is_none_or(|n| n.state() == NodeState::Down);
    let is_closed = service.is_some_and(|service| is_scaling_to_zero(service));
    Some(Endpoint {
        task_id: task.id().to_owned(),
        name: task.short_name(),
        addrs: reachable_addrs(address, node.is_some_and(|n| supports_ipv6(n))),
        node_id: task.node_id.clone(),
        node_addr: node_addr.to_owned(),
        aliases: aliases.cloned().collect(),
        ready: accepts_connections(task) && !lost && !is_closed && ports.is_some(),
        ports: ports.unwrap_or_default().to_vec(),
        node_addrs: node_addrs.unwrap_or_default(),
    })
}

fn address_on_network<'a>(
    all: &'a [NetworkAddress],
    network_id: &str,
) -> Option<&'a NetworkAddress> {
    all.iter().find(|address| address.network_id == network_id)
}

/// Returns a task's addresses, without IPv6 ones if its host has no IPv6.
fn reachable_addrs(address: &NetworkAddress, with_ipv6: bool) -> Vec<String> {
    let addrs = address.addrs.iter();
    let reached = addrs.filter(|addr| with_ipv6 || !addr.contains(':'));
    reached.cloned().collect()
}

pub(super) fn supports_ipv6(node: &Node) -> bool {
    node.description.as_ref().is_some_and(|d| d.ipv6)
}

/// Returns all addresses that a host reports as its own.
pub(super) fn reported_addrs(node: &Node) -> &[String] {
    let description = node.description.as_ref();
    description.map_or(&[], |d| d.addrs.as_slice())
}

fn peer_entry(node: &Node) -> Option<Peer> {
    Some(Peer {
        node_id: node.id().to_owned(),
        addr: node.data_path_addr()?.to_owned(),
        encryption: node_encryption_keys(node).cloned(),
        // A node that is down yields its address to any other, also to an older one that is back.
        since_ns: match node.state() {
            NodeState::Down => 0,
            _ => node.meta().created_at_ns,
        },
    })
}

/// Returns the encryption keys of a host, if it reported any.
pub(super) fn node_encryption_keys(node: &Node) -> Option<&Encryption> {
    let description = node.description.as_ref()?;
    description.encryption.as_ref()
}
