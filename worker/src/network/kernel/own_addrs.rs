//! This host's own addresses: the possible source addresses of clients on it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv6Addr};

use nix::ifaddrs::getifaddrs;

use crate::network::plan::routes::{SEALED, TUNNEL};

/// Kernel's list of IPv6 addresses, with scope, flags and device (`if6_seq_show` in `addrconf.c`).
const IPV6: &str = "/proc/net/if_inet6";
/// Scope of addresses that other hosts can reach, and flags of addresses that may not last.
const GLOBAL: &str = "00";
const TEMPORARY: u32 = 0x01;
const FAILED: u32 = 0x08;
const DEPRECATED: u32 = 0x20;
const TENTATIVE: u32 = 0x40;
/// Maximum number of own addresses; more than any host needs.
const ADDRESSES_MAX: usize = 32;

/// Whether a device is a bridge or veth pair of the engine, or one of our tunnels, whose addresses
/// are not reachable from outside the host.
pub fn is_engine_device(device: &str) -> bool {
    let made = ["br-", "veth", crate::network::plan::chains::BRIDGE_PREFIX];
    ["docker0", "docker_gwbridge", TUNNEL, SEALED].contains(&device)
        || made.iter().any(|prefix| device.starts_with(prefix))
}

/// Returns this host's lasting addresses, sorted.
pub fn own_addresses() -> Vec<String> {
    let ipv4 = getifaddrs().into_iter().flatten().filter_map(|device| {
        let addr = device.address?.as_sockaddr_in()?.ip();
        let is_own = !addr.is_loopback() && !addr.is_link_local();
        (is_own && !is_engine_device(&device.interface_name)).then_some(IpAddr::V4(addr))
    });
    let listed = std::fs::read_to_string(IPV6).unwrap_or_default();
    let mut all: Vec<IpAddr> = ipv4.chain(parse_stable_addrs(&listed)).collect();
    all.sort_unstable();
    all.dedup();
    all.truncate(ADDRESSES_MAX);
    all.iter().map(IpAddr::to_string).collect()
}

/// Returns the addresses of all devices of this host, also those that no other host can reach.
pub fn all_device_addrs() -> io::Result<BTreeSet<IpAddr>> {
    let addrs = getifaddrs()?.filter_map(|device| {
        let addr = device.address?;
        let v4 = addr.as_sockaddr_in().map(|addr| addr.ip().into());
        v4.or_else(|| Some(addr.as_sockaddr_in6()?.ip().into()))
    });
    Ok(addrs.collect())
}

fn parse_stable_addrs(listed: &str) -> impl Iterator<Item = IpAddr> {
    listed.lines().filter_map(|line| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [addr, _, _, GLOBAL, flags, device] = words.as_slice() else {
            return None;
        };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        let is_lasting = flags & (TEMPORARY | FAILED | DEPRECATED | TENTATIVE) == 0;
        let addr = Ipv6Addr::from(u128::from_str_radix(addr, 16).ok()?);
        (is_lasting && !is_engine_device(device)).then_some(IpAddr::V6(addr))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_addresses_are_the_permanent_host_addresses() {
        let listed = "\
00000000000000000000000000000001 01 80 10 80       lo
20010db8000000000000000000000007 02 40 00 80     eth0
20010db8000000000000000000000008 02 40 00 01     eth0
fe800000000000000000000000000001 02 40 20 80     eth0
fd000000000000000000000000000001 05 40 00 80 skep-abc
nonsense
";
        let found: Vec<String> = parse_stable_addrs(listed)
            .map(|addr| addr.to_string())
            .collect();
        assert_eq!(found, ["2001:db8::7"]);
        assert!(own_addresses().iter().all(|addr| !addr.starts_with("127.")));
        let all = all_device_addrs().unwrap();
        assert!(all.contains(&IpAddr::from([127, 0, 0, 1])), "{all:?}");
    }
}
