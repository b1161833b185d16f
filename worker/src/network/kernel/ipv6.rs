//! IPv6-specific setup of this host.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use serde_json::Value;
use skep_proto::v1::{Endpoint, NetworkTables};

use crate::network::kernel::{link_addresses, str_field};
use crate::network::plan::KernelState;
use crate::network::plan::routes::{RoutingEntryKey, SEALED, TUNNEL};

const SETTINGS: &str = "/proc/sys/net/ipv6";
/// Minimum MTU of a link that carries IPv6, in bytes.
pub const MTU_MIN: u32 = 1280;

/// Whether this host's kernel supports IPv6.
pub fn has_ipv6() -> bool {
    Path::new(SETTINGS).exists()
}

/// Removes IPv6 addresses from a leader's change, because this kernel does not support them.
pub fn remove_ipv6_addresses(change: &mut NetworkTables) {
    let is_ipv4 = |addr: &String| !addr.contains(':');
    for network in &mut change.networks {
        network.subnets.retain(|subnet| is_ipv4(&subnet.subnet));
    }
    for backends in &mut change.backends {
        backends.virtual_addrs.retain(is_ipv4);
        let endpoints = backends.endpoints.iter_mut();
        endpoints.for_each(|endpoint: &mut Endpoint| endpoint.addrs.retain(is_ipv4));
    }
}

/// Removes entries for bridges that the engine has not created yet, because they are added with the
/// bridge.
pub fn drop_neighbours_of_missing_bridges(wanted: &mut KernelState) {
    let mut known = BTreeMap::new();
    let mut is_there = |bridge: &String| {
        let exists = || Path::new(SETTINGS).join("conf").join(bridge).exists();
        *known.entry(bridge.clone()).or_insert_with(exists)
    };
    let paths = &mut wanted.paths;
    paths.retain(|place, bridge| {
        !matches!(place, RoutingEntryKey::ProxyNeighbour(_)) || is_there(bridge)
    });
}

/// Returns the sysctl settings for forwarding, and those of the tunnel or a bridge. Omits missing
/// ones, because a device whose MTU is too small for IPv6 has none.
pub fn required_sysctls(device: &str) -> Vec<(PathBuf, &'static str)> {
    let root = Path::new(SETTINGS);
    let own = root.join("conf").join(device);
    let mut settings = vec![
        (own.join("accept_ra"), "0"),
        (own.join("accept_dad"), "0"),
        // The kernel answers only for the neighbours that we add as proxy entries.
        (root.join("conf/all/proxy_ndp"), "1"),
        (root.join("neigh").join(device).join("proxy_delay"), "0"),
        (root.join("conf/all/forwarding"), "1"),
    ];
    // The engine decides on IPv6 for bridges, because not all networks have it.
    if [TUNNEL, SEALED].contains(&device) {
        settings.push((own.join("disable_ipv6"), "0"));
    }
    settings.retain(|(path, _)| path.exists());
    settings
}

/// Returns the commands that make a bridge's own addresses usable at once, without duplicate
/// address detection. Detection takes up to two seconds from the first container on, in which the
/// kernel neither answers for the addresses nor asks for a neighbour; but the leader assigns each
/// address only once.
pub fn disable_dad_commands(bridge: &str, link: &Value) -> String {
    let tentative = link_addresses(link).filter(|addr| has_flag(addr, "tentative"));
    let commands = tentative.filter_map(|addr| {
        let length = addr.get("prefixlen")?.as_u64()?;
        let addr = format!("{}/{length} dev {bridge}", str_field(addr, "local")?);
        Some(format!("addr del {addr}\naddr add {addr} nodad\n"))
    });
    commands.collect()
}

/// Lets devices that have their address from router advertisements keep accepting them. With
/// forwarding on, Linux ignores advertisements unless `accept_ra` is 2, and the host would lose
/// its address.
pub fn keep_accepting_router_adverts(links: &[Value]) -> io::Result<()> {
    for link in links {
        let name = str_field(link, "ifname").unwrap_or_default();
        let accepts = format!("{SETTINGS}/conf/{name}/accept_ra");
        if !has_slaac_addr(link) || std::fs::read_to_string(&accepts)?.trim() != "1" {
            continue;
        }
        std::fs::write(accepts, "2")?;
        tracing::info!(
            device = name,
            "set accept_ra=2 to keep accepting router advertisements with forwarding on"
        );
    }
    Ok(())
}

/// Whether a device has an address from router advertisements.
fn has_slaac_addr(link: &Value) -> bool {
    link_addresses(link).any(|addr| {
        str_field(addr, "family") == Some("inet6")
            && str_field(addr, "scope") == Some("global")
            && has_flag(addr, "dynamic")
    })
}

fn has_flag(addr: &Value, flag: &str) -> bool {
    addr.get(flag).and_then(Value::as_bool) == Some(true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skep_proto::v1::{Backends, HostNetwork, Subnet};

    use super::*;

    #[test]
    fn kernel_without_ipv6_gets_only_ipv4() {
        let both = || vec!["10.0.1.5".to_owned(), "fd00::5".to_owned()];
        let subnet = |subnet: &str| Subnet {
            subnet: subnet.into(),
            ..Subnet::default()
        };
        let mut told = NetworkTables {
            networks: vec![HostNetwork {
                subnets: vec![subnet("10.0.1.0/24"), subnet("fd00::/64")],
                ..HostNetwork::default()
            }],
            backends: vec![Backends {
                virtual_addrs: both(),
                endpoints: vec![Endpoint {
                    addrs: both(),
                    ..Endpoint::default()
                }],
                ..Backends::default()
            }],
            ..NetworkTables::default()
        };
        remove_ipv6_addresses(&mut told);
        assert_eq!(told.networks[0].subnets.len(), 1);
        assert_eq!(told.backends[0].virtual_addrs, ["10.0.1.5"]);
        assert_eq!(told.backends[0].endpoints[0].addrs, ["10.0.1.5"]);
    }

    #[test]
    fn router_assigned_addresses_are_detected() {
        let with = |dynamic: bool| {
            json!({"ifname": "eth0", "addr_info": [
                {"family": "inet", "scope": "global", "dynamic": true},
                {"family": "inet6", "scope": "link"},
                {"family": "inet6", "scope": "global", "dynamic": dynamic}
            ]})
        };
        assert!(has_slaac_addr(&with(true)) && !has_slaac_addr(&with(false)));
    }
}
