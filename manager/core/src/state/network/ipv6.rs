//! IPv6 on networks: a second subnet beside the IPv4 one.
//!
//! Addresses come in pairs: an IPv4 address, and the IPv6 address at the same offset
//! in its subnet. So the allocation of one family determines that of the other.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use skep_proto::objects::Identified;
use skep_proto::v1::{Network, Subnet};
use skep_proto::{Code, Error, Result};

use super::pool::host_addrs;
use super::subnet::canonicalize_subnet;
use crate::state::World;
use crate::state::seed::fnv1a;

/// Prefix lengths of automatically chosen subnets, and of the site that they are taken from
/// (RFC 4193).
const SUBNET_BITS: u8 = 64;
const SITE_BITS: u8 = 48;

/// Whether this is an IPv6 subnet.
pub fn is_ipv6(subnet: &Subnet) -> bool {
    subnet.subnet.contains(':')
}

/// Fails if the IPv6 subnet has fewer addresses than the network's IPv4 subnet.
pub(super) fn check_subnet_size(field: &str, ipv6: &Subnet, ipv4: &Subnet) -> Result<()> {
    let (Some(given), Ok(beside)) = (assignable_range(ipv6), ipv4.subnet.parse::<Ipv4Net>()) else {
        return Ok(());
    };
    if 128 - given.prefix_len() >= 32 - beside.prefix_len() {
        return Ok(());
    }
    Err(Error::invalid(
        field,
        format!(
            "subnet {given} has fewer addresses than {beside}, but each task needs an \
             address in both"
        ),
    )
    .hint("use a larger subnet, such as a /64, or a smaller IPv4 subnet"))
}

/// Returns the range that addresses are assigned from.
fn assignable_range(subnet: &Subnet) -> Option<Ipv6Net> {
    let range = subnet.range.parse();
    range.or_else(|_| subnet.subnet.parse()).ok()
}

/// Returns the first free subnet of the swarm's own site prefix. Other swarms have other
/// prefixes, so that networks of two swarms can be joined one day.
pub(super) fn next_free_ipv6_subnet(world: &World) -> Result<Subnet> {
    let site = site_prefix(world.cluster().map_or("", |cluster| cluster.id()));
    let networks = world.networks().flat_map(|network| &network.subnets);
    let taken = networks.filter_map(|subnet| subnet.subnet.parse::<Ipv6Net>().ok());
    let hosts = world.nodes().flat_map(|node| host_addrs(node));
    let hosts = hosts.filter_map(|addr| match addr {
        std::net::IpAddr::V6(addr) => Some(Ipv6Net::from(addr)),
        std::net::IpAddr::V4(_) => None,
    });
    let taken: BTreeSet<u16> = taken
        .chain(hosts)
        .flat_map(|net| overlapping_subnet_ids(&site, &net))
        .collect();
    let Some(part) = (0..=u16::MAX).find(|part| !taken.contains(part)) else {
        let message =
            format!("no subnet is left: every /{SUBNET_BITS} of {site} is in use by a network");
        let hint = "remove unused networks: skep network prune";
        return Err(Error::new(Code::Exhausted, message).hint(hint));
    };
    let first = u128::from(site.network()) | u128::from(part) << (128 - SUBNET_BITS);
    let subnet = Subnet {
        subnet: format!("{}/{SUBNET_BITS}", Ipv6Addr::from(first)),
        ..Subnet::default()
    };
    canonicalize_subnet("subnet", &subnet)
}

/// Returns the swarm's site prefix. RFC 4193 wants 40 random bits after `fd`; a hash of the
/// cluster's random id supplies them.
fn site_prefix(cluster_id: &str) -> Ipv6Net {
    let hash = fnv1a(cluster_id);
    let drawn = (hash ^ (hash >> 40)) & 0xff_ffff_ffff;
    let first = (0xfd << 40 | u128::from(drawn)) << 80;
    Ipv6Net::new_assert(first.into(), SITE_BITS)
}

/// Returns the numbers of the site's subnets that overlap with `net`.
fn overlapping_subnet_ids(site: &Ipv6Net, net: &Ipv6Net) -> impl Iterator<Item = u16> + use<> {
    let meet = site.contains(net) || net.contains(site);
    let first = net.network().max(site.network()).segments()[3];
    let last = net.broadcast().min(site.broadcast()).segments()[3];
    (first..=last).filter(move |_| meet)
}

/// Returns an IPv4 address together with its IPv6 counterpart, if the network has IPv6.
pub fn dual_stack_addrs(network: &Network, addr: u32) -> Vec<String> {
    let mut addrs = vec![Ipv4Addr::from(addr).to_string()];
    let ipv6 = || {
        let (first, base) = subnet_base_addresses(network)?;
        let number = u128::from(addr.checked_sub(first)?);
        Some(Ipv6Addr::from(base + number).to_string())
    };
    addrs.extend(ipv6());
    addrs
}

/// Returns the IPv6 range that corresponds to an IPv4 range of the network.
pub(super) fn ipv6_range_for_ipv4(network: &Network, part: Ipv4Net) -> Option<Ipv6Net> {
    let (first, base) = subnet_base_addresses(network)?;
    let number = u128::from(u32::from(part.network()).checked_sub(first)?);
    let bits = 32 - part.prefix_len();
    Ipv6Net::new(Ipv6Addr::from(base + number), 128 - bits).ok()
}

/// Returns the IPv4 addresses that must not be assigned because their IPv6 counterparts are
/// reserved.
pub(super) fn reserved_ipv4_addrs(network: &Network) -> Vec<u32> {
    let subnet = network.subnets.iter().find(|subnet| is_ipv6(subnet));
    let (Some((first, base)), Some(subnet)) = (subnet_base_addresses(network), subnet) else {
        return Vec::new();
    };
    let kept = subnet.reserved.values().chain([&subnet.gateway]);
    kept.filter_map(|addr| {
        let addr = u128::from(addr.parse::<Ipv6Addr>().ok()?);
        let number = u32::try_from(addr.checked_sub(base)?).ok()?;
        first.checked_add(number)
    })
    .collect()
}

/// Returns the first address of the network's IPv4 subnet, and of its IPv6 subnet.
fn subnet_base_addresses(network: &Network) -> Option<(u32, u128)> {
    let ipv4 = network.subnets.iter().find(|subnet| !is_ipv6(subnet))?;
    let ipv4: Ipv4Net = ipv4.subnet.parse().ok()?;
    let ipv6 = network.subnets.iter().find(|subnet| is_ipv6(subnet))?;
    let ipv6 = assignable_range(ipv6)?;
    Some((ipv4.network().into(), ipv6.network().into()))
}

#[cfg(test)]
mod tests;
