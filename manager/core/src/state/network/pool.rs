//! Address pools, from which networks without a subnet of their own get one.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use skep_proto::v1::{ClusterSpec, Node, Subnet};
use skep_proto::{Code, Error, Result};

use super::subnet::{self, BITS_MAX, BITS_MIN};
use crate::state::World;

/// Default address pool, the same as Swarm's.
pub const ADDRESS_POOL_DEFAULT: &str = "10.0.0.0/8";
/// Default prefix length, which gives 4,094 addresses to each
/// of 4,096 networks. Swarm's networks have 254, which run out.
pub const SUBNET_BITS_DEFAULT: u32 = 20;
/// Default UDP port for overlay traffic between hosts, which is that of Swarm and of VXLAN itself.
pub const DATA_PATH_PORT_DEFAULT: u32 = 4789;
const DATA_PATH_PORTS: std::ops::RangeInclusive<u32> = 1024..=49_151;
const POOLS_MAX: usize = 64;
/// Prefix length of the range around a known host that is avoided, because further hosts are
/// likely to be in it.
const NEIGHBOURHOOD_BITS: u8 = 16;

/// Validates address pools and the data path port.
pub fn validate_pools(spec: &ClusterSpec) -> Result<()> {
    if spec.address_pools.len() > POOLS_MAX {
        let message = format!("has more than {POOLS_MAX} pools");
        return Err(Error::invalid("address_pools", message));
    }
    let bits = match spec.subnet_bits {
        0 => SUBNET_BITS_DEFAULT,
        bits => bits,
    };
    if !(u32::from(BITS_MIN)..=u32::from(BITS_MAX)).contains(&bits) {
        let message = format!("subnet size is out of range: {bits}");
        return Err(Error::invalid("subnet_bits", message).hint(format!(
            "the size must be between {BITS_MIN} and {BITS_MAX}"
        )));
    }
    let mut before: Vec<Ipv4Net> = Vec::new();
    for (i, text) in spec.address_pools.iter().enumerate() {
        let at = format!("address_pools[{i}]");
        let pool = subnet::parse_ipv4_cidr(&at, text)?;
        if u32::from(pool.prefix_len()) > bits {
            return Err(Error::invalid(
                at,
                format!("invalid CIDR: {text:?}. Subnet size is too small for pool: {bits}"),
            )
            .hint("use a larger pool, or smaller subnets: --default-addr-pool-mask-length"));
        }
        let overlaps = |other: &&Ipv4Net| other.contains(&pool) || pool.contains(*other);
        if let Some(other) = before.iter().find(overlaps) {
            return Err(Error::invalid(at, format!("{pool} overlaps with {other}")));
        }
        before.push(pool);
    }
    let port = spec.data_path_port;
    if port != 0 && !DATA_PATH_PORTS.contains(&port) {
        let message = format!("Datapath port number is not in valid range (1024-49151) : {port}");
        return Err(Error::invalid("data_path_port", message));
    }
    Ok(())
}

/// Returns the first free subnet of the swarm's pools. Avoids the ranges around known hosts
/// as long as others are free, because more hosts may join there.
pub fn free_subnet(world: &World) -> Result<Subnet> {
    let spec = world.cluster_spec();
    let pools: Vec<Ipv4Net> = match spec.map(|s| s.address_pools.as_slice()) {
        None | Some([]) => ADDRESS_POOL_DEFAULT.parse().into_iter().collect(),
        Some(pools) => pools.iter().filter_map(|pool| pool.parse().ok()).collect(),
    };
    let bits = spec
        .map(|s| s.subnet_bits)
        .filter(|bits| *bits != 0)
        .and_then(|bits| u8::try_from(bits).ok())
        .unwrap_or(20);
    let subnets = world.networks().flat_map(|network| &network.subnets);
    let taken: Vec<Ipv4Net> = subnets.filter_map(|s| s.subnet.parse().ok()).collect();
    let free = [NEIGHBOURHOOD_BITS, 32].into_iter().find_map(|around| {
        let hosts = world.nodes().flat_map(|node| host_addrs(node));
        let near = hosts.filter_map(|addr| match addr {
            IpAddr::V4(addr) => Ipv4Net::new(addr, around).ok(),
            IpAddr::V6(_) => None,
        });
        first_free_subnet(&pools, bits, taken.iter().copied().chain(near).collect())
    });
    let free = free.map(|net| Subnet {
        subnet: net.to_string(),
        ..Subnet::default()
    });
    let free = free.and_then(|net| subnet::canonicalize_subnet("subnet", &net).ok());
    free.ok_or_else(|| {
        let pools: Vec<String> = pools.iter().map(Ipv4Net::to_string).collect();
        let pools = pools.join(", ");
        let message = format!("no subnet is left: every /{bits} of {pools} is in use by a network");
        let hint = "remove unused networks (skep network prune), or use --subnet to choose one \
                    outside the pool";
        Error::new(Code::Exhausted, message).hint(hint)
    })
}

/// Returns the first aligned subnet that overlaps with none of `taken`.
fn first_free_subnet(pools: &[Ipv4Net], bits: u8, mut taken: Vec<Ipv4Net>) -> Option<Ipv4Net> {
    taken.sort_by_key(Ipv4Net::network);
    let size = 1_u64 << (32 - u32::from(bits).min(32));
    let number = |addr: Ipv4Addr| u64::from(u32::from(addr));
    pools.iter().find_map(|pool| {
        let mut at = number(pool.network());
        for net in &taken {
            if number(net.broadcast()) < at {
                continue;
            }
            if number(net.network()) >= at + size {
                break;
            }
            at = (number(net.broadcast()) / size + 1) * size;
        }
        let fits = at + size - 1 <= number(pool.broadcast());
        let first = u32::try_from(at).ok().filter(|_| fits)?;
        Ipv4Net::new(first.into(), bits).ok()
    })
}

/// Returns the addresses under which other hosts reach this node.
pub(super) fn host_addrs(node: &Node) -> impl Iterator<Item = IpAddr> {
    let manager = node.manager.as_ref().map_or("", |m| m.addr.as_str());
    let manager = manager.rsplit_once(':').map_or("", |(host, _)| host);
    let manager = manager.trim_matches(['[', ']']);
    let seen = node.addr();
    let data = node.description.as_ref().map_or("", |d| &d.data_addr);
    let own = node.description.iter().flat_map(|d| &d.addrs);
    [manager, seen, data]
        .into_iter()
        .chain(own.map(String::as_str))
        .filter_map(|addr| addr.parse().ok())
        .filter(|addr: &IpAddr| !addr.is_loopback() && !addr.is_unspecified())
}
