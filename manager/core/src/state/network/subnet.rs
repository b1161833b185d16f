//! Rules for a single subnet, and the range of it that is assigned to tasks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use skep_proto::v1::{Network, Subnet};
use skep_proto::{Error, Result};

use super::ipv6;
use super::pool::host_addrs;
use crate::state::{World, check};

/// Example of an IPv4 subnet, for error messages.
const EXAMPLE: &str = "10.20.0.0/16";
/// Maximum prefix length, because longer ones leave room for a task or two only.
pub(super) const BITS_MAX: u8 = 29;
/// Minimum prefix length, because shorter ones take addresses that others need.
pub(super) const BITS_MIN: u8 = 8;

/// Returns the IPv4 subnet in canonical form, with its gateway. `field` is its path in the
/// request, for errors.
pub(super) fn canonicalize_subnet(field: &str, wanted: &Subnet) -> Result<Subnet> {
    let at = format!("{field}.subnet");
    let net = parse_ipv4_cidr(&at, &wanted.subnet)?;
    if !(BITS_MIN..=BITS_MAX).contains(&net.prefix_len()) {
        let message =
            format!("the prefix length of {net} is not between /{BITS_MIN} and /{BITS_MAX}");
        return Err(Error::invalid(at, message));
    }
    let first = net.network();
    if first.is_loopback()
        || first.is_multicast()
        || first.is_link_local()
        || first.octets()[0] == 0
    {
        let hint = "use a subnet of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16";
        return Err(Error::invalid(at, format!("{net} is a special-purpose range")).hint(hint));
    }
    canonicalize_with_gateway(field, wanted, net.into(), EXAMPLE)
}

/// Returns a subnet of either family in canonical form, with its gateway. `net` is its parsed
/// CIDR.
pub(super) fn canonicalize_with_gateway(
    field: &str,
    wanted: &Subnet,
    net: IpNet,
    example: &str,
) -> Result<Subnet> {
    let family = if net.addr().is_ipv4() { "IPv4" } else { "IPv6" };
    let inside = |field: String, text: &str| -> Result<IpAddr> {
        let addr = text.parse::<IpAddr>().ok();
        let Some(addr) = addr.filter(|addr| addr.is_ipv4() == net.addr().is_ipv4()) else {
            let message = format!("{text:?} is not an {family} address");
            return Err(Error::invalid(field, message));
        };
        let is_broadcast = addr.is_ipv4() && addr == net.broadcast();
        if !net.contains(&addr) || addr == net.network() || is_broadcast {
            let message = format!("{addr} is not a usable address in {net}");
            return Err(Error::invalid(field, message));
        }
        Ok(addr)
    };
    let gateway = match (wanted.gateway.as_str(), net) {
        ("", IpNet::V4(net)) => Ipv4Addr::from(u32::from(net.network()) + 1).into(),
        ("", IpNet::V6(net)) => Ipv6Addr::from(u128::from(net.network()) + 1).into(),
        (given, _) => inside(format!("{field}.gateway"), given)?,
    };
    let range = match (wanted.range.as_str(), net) {
        ("", _) => String::new(),
        (given, net) => {
            let at = format!("{field}.range");
            let range: IpNet = match net {
                IpNet::V4(_) => parse_cidr::<Ipv4Net>(&at, given, example)?.into(),
                IpNet::V6(_) => parse_cidr::<Ipv6Net>(&at, given, example)?.into(),
            };
            if !net.contains(&range) {
                return Err(Error::invalid(at, format!("{range} is not within {net}")));
            }
            range.to_string()
        }
    };
    let mut reserved = std::collections::BTreeMap::new();
    check::check_label_keys(&format!("{field}.reserved"), &wanted.reserved)?;
    for (name, addr) in &wanted.reserved {
        let addr = inside(format!("{field}.reserved[{name:?}]"), addr)?;
        reserved.insert(name.clone(), addr.to_string());
    }
    Ok(Subnet {
        subnet: net.to_string(),
        gateway: gateway.to_string(),
        range,
        reserved,
        containers: String::new(),
    })
}

/// Parses an IPv4 CIDR, which must name a network and not a host in it.
pub(super) fn parse_ipv4_cidr(field: &str, text: &str) -> Result<Ipv4Net> {
    parse_cidr(field, text, EXAMPLE)
}

/// Parses a CIDR of either family, which must name a network and not a host in it.
pub(super) fn parse_cidr<N>(field: &str, text: &str, example: &str) -> Result<N>
where
    N: Copy + FromStr + Into<IpNet>,
{
    let net: N = text.parse().map_err(|_| {
        Error::invalid(field, format!("{text:?} is not a valid subnet"))
            .hint(format!("use CIDR notation: {example}"))
    })?;
    let (said, whole) = (net.into(), net.into().trunc());
    if said != whole {
        let message = format!("{said} is a host address in {whole}, not a subnet");
        return Err(Error::invalid(field, message).hint(format!("use {whole}")));
    }
    Ok(net)
}

/// Fails if the subnet overlaps with another network or contains a host's address.
pub fn check_overlap(world: &World, subnet: &Subnet, field: &str) -> Result<()> {
    let Ok(net) = subnet.subnet.parse::<IpNet>() else {
        return Ok(());
    };
    for network in world.networks() {
        for other in &network.subnets {
            let Ok(taken) = other.subnet.parse::<IpNet>() else {
                continue;
            };
            if taken.contains(&net) || net.contains(&taken) {
                let message = format!("{net} overlaps with {taken} of network {}", network.name());
                let hint = "omit the subnet to have a free one allocated";
                return Err(Error::invalid(field, message).hint(hint));
            }
        }
    }
    for node in world.nodes() {
        if let Some(addr) = host_addrs(node).find(|addr| net.contains(addr)) {
            let message = format!(
                "{net} contains the address of node {} ({addr}): tasks could not reach that \
                 node",
                node.hostname()
            );
            let hint = "omit the subnet to have a free one allocated";
            return Err(Error::invalid(field, message).hint(hint));
        }
    }
    Ok(())
}

/// Range of IPv4 addresses, as numbers, that a network assigns to tasks and services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddressRange {
    /// First address of the range, inclusive.
    pub first: u32,
    /// Last address of the range, inclusive.
    pub last: u32,
    /// Reserved addresses, which are never assigned, in order.
    pub kept: Vec<u32>,
}

impl AddressRange {
    /// Returns the range of a network. Excludes addresses whose IPv6 counterparts are
    /// reserved.
    pub fn for_network(network: &Network) -> Option<Self> {
        let mut room = network.subnets.iter().find_map(Self::for_subnet)?;
        room.kept.extend(ipv6::reserved_ipv4_addrs(network));
        room.kept.sort_unstable();
        room.kept.dedup();
        Some(room)
    }

    /// Returns the range of an IPv4 subnet as it is stored in a network.
    pub fn for_subnet(subnet: &Subnet) -> Option<Self> {
        let net: Ipv4Net = subnet.subnet.parse().ok()?;
        let range = subnet.range.parse().unwrap_or(net);
        // The upper half is reserved for the nodes' standalone containers.
        let left = subnet.containers.parse::<Ipv4Net>().ok();
        let end = left.map_or(u32::MAX, |left| u32::from(left.network()));
        let kept = subnet.reserved.values().chain([&subnet.gateway]);
        let mut kept: Vec<u32> = kept
            .filter_map(|addr| addr.parse::<Ipv4Addr>().ok())
            .map(u32::from)
            .collect();
        kept.sort_unstable();
        kept.dedup();
        Some(Self {
            first: u32::from(range.network()).max(u32::from(net.network()) + 1),
            last: u32::from(range.broadcast())
                .min(u32::from(net.broadcast()) - 1)
                .min(end - 1),
            kept,
        })
    }

    /// Returns the number of assignable addresses.
    pub fn len(&self) -> usize {
        let all = (self.last + 1).saturating_sub(self.first);
        let range = self.first..=self.last;
        let kept = self.kept.iter().filter(|a| range.contains(a)).count();
        usize::try_from(all).unwrap_or(0).saturating_sub(kept)
    }

    /// Whether no address is assignable.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the address is assignable at all.
    pub fn contains(&self, addr: u32) -> bool {
        (self.first..=self.last).contains(&addr) && self.kept.binary_search(&addr).is_err()
    }
}
