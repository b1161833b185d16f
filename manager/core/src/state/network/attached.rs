//! Standalone containers on attachable networks. They start without asking a
//! manager, because Docker Engine assigns their addresses from a part of the
//! subnet that only its node uses. That part follows from the node's number.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use ipnet::{IpNet, Ipv4Net};
use skep_proto::objects::Identified;
use skep_proto::v1::{AttachedContainer, AttachedContainers, Network, Node, Subnet};
use skep_proto::{Error, Result};

use super::ipv6::ipv6_range_for_ipv4;
pub use crate::compat::state_network_attached::*;
use crate::state::World;
use crate::state::id::Id;

/// Maximum prefix length of subnets that can be divided among the nodes.
const SHARED_BITS_MAX: u8 = 29;
/// Minimum size of a node's part of the subnet, in address bits, if there is room for two parts.
const PART_BITS_MIN: u8 = 3;
/// Maximum aliases of one container on one network.
const NAMES_MAX: usize = 64;
/// Maximum length of a container's name or alias.
const NAME_LEN_MAX: usize = 253;

/// Returns the part of an attachable network's subnet that is divided
/// among the nodes, which is the upper half of the assignable range.
pub(super) fn standalone_container_range(field: &str, subnet: &Subnet) -> Result<String> {
    let all = match subnet.range.as_str() {
        "" => subnet.subnet.as_str(),
        range => range,
    };
    let net = all.parse::<Ipv4Net>().ok();
    let net = net.filter(|net| net.prefix_len() <= SHARED_BITS_MAX);
    let upper = net.and_then(|net| net.subnets(net.prefix_len() + 1).ok()?.last());
    let upper = upper.ok_or_else(|| {
        Error::invalid(
            format!("{field}.range"),
            format!("range {all} has too few addresses for an attachable network"),
        )
        .hint("use at least 8 addresses: half of them are reserved for standalone containers")
    })?;
    Ok(upper.to_string())
}

/// Returns the range from which the node with this number assigns addresses to standalone
/// containers; `None` if the network is not attachable or has too few parts for this node.
pub fn node_address_range(subnet: &Subnet, number: u32) -> Option<Ipv4Net> {
    let all: Ipv4Net = subnet.containers.parse().ok()?;
    let bits = 32 - all.prefix_len();
    // For example, 128 addresses make 16 parts of 8; 2,048 make 128 parts of 16.
    let own = PART_BITS_MIN
        .max((bits + 1) / 3)
        .min(bits.saturating_sub(1));
    let first = number.checked_sub(1)?.checked_mul(1 << own)?;
    let first = u32::from(all.network()).checked_add(first)?;
    let part = Ipv4Net::new(Ipv4Addr::from(first), 32 - own).ok()?;
    all.contains(&part).then_some(part)
}

/// Returns the node's range in each IP family of the network.
pub fn node_address_ranges(network: &Network, number: u32) -> Vec<IpNet> {
    let ipv4 = network
        .subnets
        .first()
        .and_then(|s| node_address_range(s, number));
    let ipv6 = ipv4.and_then(|part| ipv6_range_for_ipv4(network, part));
    let ipv6 = ipv6.map(IpNet::from).into_iter();
    ipv4.into_iter().map(IpNet::from).chain(ipv6).collect()
}

/// Filters a node's report of its containers: drops addresses outside the node's range,
/// networks that are not attachable, and names that cannot be looked up.
pub fn sanitize_container_report(
    world: &World,
    number: u32,
    reported: &AttachedContainers,
) -> AttachedContainers {
    let mut taken = BTreeSet::new();
    let mut admitted = reported.clone();
    admitted.containers.retain_mut(|container| {
        let network = world.network(&container.network_id);
        let network = network.filter(|network| is_attachable(network));
        let parts = network
            .map(|n| node_address_ranges(n, number))
            .unwrap_or_default();
        container.aliases.truncate(NAMES_MAX);
        container.aliases.retain(|name| name.len() <= NAME_LEN_MAX);
        let own = |addr: &String| {
            let addr = addr.parse::<IpAddr>();
            addr.is_ok_and(|a| parts.iter().any(|part| part.contains(&a)) && taken.insert(a))
        };
        container.name.len() <= NAME_LEN_MAX
            && !container.addrs.is_empty()
            && container.addrs.iter().all(own)
    });
    admitted
}

/// Whether standalone containers may join the network.
pub(in crate::state) fn is_attachable(network: &Network) -> bool {
    !network.removed && network.spec.as_ref().is_some_and(|spec| spec.attachable)
}

/// Iterates over a node's standalone containers, once per network.
pub fn standalone_containers_on(node: &Node) -> impl Iterator<Item = &AttachedContainer> {
    let description = node.description.as_ref();
    let attached = description.and_then(|description| description.attached.as_ref());
    attached.into_iter().flat_map(|all| &all.containers)
}

/// Index of attachable networks, of the nodes with standalone containers on them, and of node
/// numbers.
#[derive(Debug, Clone, Default)]
pub struct AttachmentIndex {
    pub(in crate::state) attachable: OrdSet<Id>,
    /// (network, node) pairs with standalone containers of the node on the network.
    on: OrdSet<(Id, Id)>,
    numbers: OrdMap<u32, Id>,
}

impl AttachmentIndex {
    pub(in crate::state) fn update_node(&mut self, before: Option<&Node>, after: Option<&Node>) {
        let number = |node: Option<&Node>| node.map_or(0, |node| node.number);
        let Some(id) = after.or(before).map(|node| Id::from(node.id())) else {
            return;
        };
        if number(before) != number(after) {
            self.numbers.remove(&number(before));
            if number(after) != 0 {
                self.numbers.insert(number(after), id.clone());
            }
        }
        let containers = |node: Option<&'_ Node>| -> BTreeSet<Id> {
            let containers = node.into_iter().flat_map(standalone_containers_on);
            containers.map(|c| c.network_id.as_str().into()).collect()
        };
        let (old, new) = (containers(before), containers(after));
        for network in old.difference(&new) {
            self.on.remove(&(network.clone(), id.clone()));
        }
        for network in new.difference(&old) {
            self.on.insert((network.clone(), id.clone()));
        }
    }

    /// Returns the lowest unused node number.
    pub fn next_free_node_number(&self) -> u32 {
        let taken = self.numbers.keys().zip(1_u32..);
        let gapless = taken.take_while(|(number, place)| **number == *place);
        gapless.last().map_or(1, |(_, place)| place + 1)
    }

    /// Iterates over the ids of attachable networks.
    pub fn attachable_network_ids(&self) -> impl Iterator<Item = &str> {
        self.attachable.iter().map(|id| &**id)
    }

    /// Iterates over the ids of nodes with standalone containers on a network.
    pub fn nodes_on_network<'a>(
        &'a self,
        network_id: &str,
    ) -> impl Iterator<Item = &'a str> + use<'a> {
        let network = Id::from(network_id);
        self.on
            .range((network.clone(), Id::from(""))..)
            .take_while(move |(of, _)| *of == network)
            .map(|(_, node)| &**node)
    }
}

/// Returns one standalone container on the network, with its node, if there is any.
pub fn first_container_on_network<'a>(
    world: &'a World,
    network_id: &'a str,
) -> Option<(&'a Arc<Node>, &'a AttachedContainer)> {
    let mut nodes = world.attachment_index().nodes_on_network(network_id);
    nodes.find_map(|id| {
        let node = world.node(id)?;
        let on_it = |container: &&AttachedContainer| container.network_id == network_id;
        Some((node, standalone_containers_on(node).find(on_it)?))
    })
}

#[cfg(test)]
mod tests;
