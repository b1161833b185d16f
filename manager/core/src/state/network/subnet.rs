//! Rules for a single subnet, and the range of it that is assigned to tasks.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use skep_proto::v1::{Network, Subnet};
use skep_proto::{Error, Result};

use super::ipv6;
use super::pool::host_addrs;
use crate::state::{World, check};

/// Maximum IPv4 prefix length, because longer ones leave room for a task or two only.
pub(super) const BITS_MAX: u8 = 29;
/// Minimum IPv4 prefix length, because shorter ones take addresses that others need.
pub(super) const BITS_MIN: u8 = 8;
/// Minimum IPv6 prefix length, because larger subnets are an operator's whole site.
const IPV6_BITS_MIN: u8 = 32;
/// Maximum IPv6 prefix length. Longer ones have fewer addresses than the smallest IPv4 subnet.
const IPV6_BITS_MAX: u8 = 125;

/// Returns a subnet of either family in canonical form, with its gateway. `field` is its path in the
/// request, for errors.
pub(super) fn canonicalize_subnet(field: &str, wanted: &Subnet) -> Result<Subnet> {
    let is_ipv6 = ipv6::is_ipv6(wanted);
    let parse = |at: &str, text: &str| {
        if is_ipv6 {
            parse_cidr::<Ipv6Net>(at, text, "fd00:20::/64").map(IpNet::V6)
        } else {
            parse_ipv4_cidr(at, text).map(IpNet::V4)
        }
    };
    let at = format!("{field}.subnet");
    let net = parse(&at, &wanted.subnet)?;
    check_subnet_size_and_range(&at, net)?;
    let family = if is_ipv6 { "IPv6" } else { "IPv4" };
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
    let range = match wanted.range.as_str() {
        "" => String::new(),
        given => {
            let at = format!("{field}.range");
            let range = parse(&at, given)?;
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

/// Fails if the subnet is too large, too small, or a special-purpose range.
fn check_subnet_size_and_range(field: &str, net: IpNet) -> Result<()> {
    let (min, max, is_special, hint) = match net.network() {
        IpAddr::V4(first) => (
            BITS_MIN,
            BITS_MAX,
            first.octets()[0] == 0 || first.is_loopback() || first.is_link_local(),
            "use a subnet of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16",
        ),
        // Loopback, IPv4-mapped addresses and the like are below 0100::.
        IpAddr::V6(first) => (
            IPV6_BITS_MIN,
            IPV6_BITS_MAX,
            first.octets()[0] == 0 || first.is_unicast_link_local(),
            "use a subnet of fd00::/8 or one that your provider routes to the hosts, or omit it",
        ),
    };
    if !(min..=max).contains(&net.prefix_len()) {
        let message = format!("the prefix length of {net} is not between /{min} and /{max}");
        return Err(Error::invalid(field, message));
    }
    if is_special || net.network().is_multicast() {
        return Err(Error::invalid(field, format!("{net} is a special-purpose range")).hint(hint));
    }
    Ok(())
}

/// Parses an IPv4 CIDR, which must name a network and not a host in it.
pub(super) fn parse_ipv4_cidr(field: &str, text: &str) -> Result<Ipv4Net> {
    parse_cidr(field, text, "10.20.0.0/16")
}

/// Parses a CIDR of either family, which must name a network and not a host in it.
fn parse_cidr<N>(field: &str, text: &str, example: &str) -> Result<N>
where
    N: Copy + FromStr + Into<IpNet>,
{
    let net: N = text.parse().map_err(|_| {
        Error::invalid(field, format!("{text:?} is not a valid subnet"))
            .hint(format!("use CIDR notation: {example}"))
    })?;
    let (given, whole) = (net.into(), net.into().trunc());
    if given != whole {
        let message = format!("{given} is a host address in {whole}, not a subnet");
        return Err(Error::invalid(field, message).hint(format!("use {whole}")));
    }
    Ok(net)
}

/// Fails if the subnet overlaps with another network or contains a host's address.
pub fn check_overlap(world: &World, subnet: &Subnet, field: &str) -> Result<()> {
    let Ok(net) = subnet.subnet.parse::<IpNet>() else {
        return Ok(());
    };
    let hint = "omit the subnet to have a free one allocated";
    for network in world.networks() {
        let subnets = network.subnets.iter();
        let mut taken = subnets.filter_map(|other| other.subnet.parse::<IpNet>().ok());
        if let Some(taken) = taken.find(|taken| taken.contains(&net) || net.contains(taken)) {
            let message = format!("{net} overlaps with {taken} of network {}", network.name());
            return Err(Error::invalid(field, message).hint(hint));
        }
    }
    for node in world.nodes() {
        if let Some(addr) = host_addrs(node).find(|addr| net.contains(addr)) {
            let message = format!(
                "{net} contains the address of node {} ({addr}): tasks could not reach that \
                 node",
                node.hostname()
            );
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
        let mut range = network.subnets.iter().find_map(Self::for_subnet)?;
        range.kept.extend(ipv6::reserved_ipv4_addrs(network));
        range.kept.sort_unstable();
        range.kept.dedup();
        Some(range)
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
