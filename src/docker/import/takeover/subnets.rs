//! Chooses subnets that the Docker Swarm does not use. Both swarms have the same default address pool,
//! and an engine rejects a task of Docker's whose subnet overlaps one of this swarm's on its host.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde_json::Value;
use skep_proto::v1::{Network, NetworkSpec, Subnet};
use skep_proto::{Error, Result};

use super::{TargetSwarm, array_at_pointer};
use crate::import::plan::str_at_pointer;

const DEFAULT_POOL: &str = "10.0.0.0/8";
const DEFAULT_BITS: u8 = 20;
/// Prefix length of the range around a subnet of Docker's that is left for its next networks.
const HEADROOM_BITS: u8 = 17;
/// Prefix length of the range around a host's address in which further hosts are likely to be.
const NEIGHBOURHOOD_BITS: u8 = 16;

/// Address ranges of both swarms.
#[derive(Debug)]
pub struct SubnetAllocator {
    pools: Vec<Ipv4Net>,
    bits: u8,
    docker: Vec<Ipv4Net>,
    /// Subnets of this swarm, and its hosts' addresses.
    taken: Vec<Ipv4Net>,
    /// Ranges that are used only if no other is free.
    avoided: Vec<Ipv4Net>,
}

impl SubnetAllocator {
    /// Collects the ranges; `networks` are the Docker Swarm's.
    pub fn new(networks: &[Value], new: &TargetSwarm) -> Self {
        let overlays = networks
            .iter()
            .filter(|n| str_at_pointer(n, "/Driver") == "overlay");
        let docker = overlays.flat_map(|network| array_at_pointer(network, "/IPAM/Config"));
        let docker = parse_subnets(docker.map(|config| str_at_pointer(config, "/Subnet")));
        let addresses = new.nodes.iter().filter_map(|node| node.status.as_ref());
        let addresses = addresses.filter_map(|status| status.addr.parse::<Ipv4Addr>().ok());
        let hosts: Vec<Ipv4Net> = addresses.map(Ipv4Net::from).collect();
        let own = new.networks.iter().flat_map(|network| &network.subnets);
        let own = parse_subnets(own.map(|subnet| subnet.subnet.as_str()));
        let widen = |net: &Ipv4Net, bits: u8| Ipv4Net::new(net.addr(), bits).ok();
        let headroom = docker.iter().filter_map(|net| widen(net, HEADROOM_BITS));
        let neighbours = hosts
            .iter()
            .filter_map(|net| widen(net, NEIGHBOURHOOD_BITS));
        let pools = &new.cluster.address_pools;
        let pools = pools
            .iter()
            .map(String::as_str)
            .chain(pools.is_empty().then_some(DEFAULT_POOL));
        Self {
            pools: parse_subnets(pools),
            bits: match u8::try_from(new.cluster.subnet_bits) {
                Ok(0) | Err(_) => DEFAULT_BITS,
                Ok(bits) => bits,
            },
            avoided: headroom.chain(neighbours).map(|net| net.trunc()).collect(),
            taken: [own, hosts].concat(),
            docker,
        }
    }

    /// Whether a network of this swarm overlaps one of the Docker Swarm.
    pub fn overlaps_docker_swarm(&self, network: &Network) -> bool {
        let own = parse_subnets(network.subnets.iter().map(|s| s.subnet.as_str()));
        own.iter().any(|net| overlaps_any(net, &self.docker))
    }

    /// Gives a network a free IPv4 subnet, unless it has one.
    pub fn assign_subnet(&mut self, spec: &mut NetworkSpec) -> Result<()> {
        if spec.subnets.iter().any(|s| !s.subnet.contains(':')) {
            return Ok(());
        }
        let pools = self.pools.iter();
        let all = pools
            .filter_map(|pool| pool.subnets(self.bits).ok())
            .flatten();
        let mut free =
            all.filter(|net| !overlaps_any(net, &self.docker) && !overlaps_any(net, &self.taken));
        let best = free.clone().find(|net| !overlaps_any(net, &self.avoided));
        let Some(found) = best.or_else(|| free.next()) else {
            return Err(Error::precondition(format!(
                "cannot allocate a subnet for network {}: none is free in both swarms",
                spec.name
            ))
            .hint(
                "create this swarm with a different address pool: skep swarm init \
                 --default-addr-pool",
            ));
        };
        self.taken.push(found);
        spec.subnets.push(Subnet {
            subnet: found.to_string(),
            ..Subnet::default()
        });
        Ok(())
    }
}

/// Whether Docker has chosen the subnet from a pool that its swarm was created with.
pub fn is_from_address_pool(subnet: &str, settings: &Value) -> bool {
    let pools =
        parse_subnets(array_at_pointer(settings, "/DefaultAddrPool").filter_map(Value::as_str));
    let bits = settings.get("SubnetSize").and_then(Value::as_u64);
    let subnet = subnet.parse::<Ipv4Net>();
    subnet.is_ok_and(|net| bits == Some(net.prefix_len().into()) && overlaps_any(&net, &pools))
}

fn parse_subnets<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<Ipv4Net> {
    texts.filter_map(|text| text.parse().ok()).collect()
}

fn overlaps_any(net: &Ipv4Net, others: &[Ipv4Net]) -> bool {
    others.iter().any(|o| o.contains(net) || net.contains(o))
}
