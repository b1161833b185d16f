//! Chooses the addresses that this node listens on and advertises, by Swarm's rules. An explicit
//! address always wins, an interface or a name may stand for an address, and a host with only one
//! address needs no setting.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use nix::ifaddrs::getifaddrs;
use skep_core::state::World;
use skep_proto::transport::{DEFAULT_PORT, with_default_port};
use skep_proto::v1::ManagerPeer;
use skep_proto::{Error, Result};
use skep_worker::network::is_engine_device;

use super::data_dir::NodeFile;
pub use crate::compat::daemon_addr::*;

/// A network interface of this host, with one of its addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Name, such as `eth0`.
    pub name: String,
    /// Address of the interface.
    pub ip: IpAddr,
}

/// Lists all addresses of this host's interfaces, in the kernel's order.
pub fn list_interfaces() -> Result<Vec<Interface>> {
    let all = getifaddrs()
        .map_err(|e| Error::internal(format!("cannot list this host's interfaces: {e}")))?;
    Ok(all
        .filter_map(|interface| {
            let address = interface.address?;
            let ip = match (address.as_sockaddr_in(), address.as_sockaddr_in6()) {
                (Some(v4), _) => IpAddr::V4(v4.ip()),
                (_, Some(v6)) => IpAddr::V6(v6.ip()),
                _ => return None,
            };
            Some(Interface {
                name: interface.interface_name,
                ip,
            })
        })
        .collect())
}

/// Resolves the listen address: `text` is an address, an interface or a name; the port is optional.
pub fn resolve_listen_addr(text: &str, interfaces: &[Interface]) -> Result<SocketAddr> {
    let (host, port) = split_host_port(text, "listen-addr")?;
    let ip = resolve_host(host, "listen-addr", interfaces)?;
    Ok(SocketAddr::new(ip, port.unwrap_or(DEFAULT_PORT)))
}

/// Returns the advertised address, `host:port`. A name is kept as a name, because its address may
/// change.
pub fn resolve_advertise_addr(
    text: Option<&str>,
    listen: SocketAddr,
    interfaces: &[Interface],
) -> Result<String> {
    let Some(text) = text.filter(|t| !t.is_empty()) else {
        if !listen.ip().is_unspecified() {
            return Ok(listen.to_string());
        }
        return Ok(SocketAddr::new(detect_advertise_ip(interfaces)?, listen.port()).to_string());
    };
    let (host, port) = split_host_port(text, "advertise-addr")?;
    let port = port.unwrap_or(listen.port());
    let is_interface = interfaces.iter().any(|i| i.name == host);
    let ip = resolve_host(host, "advertise-addr", interfaces)?;
    if ip.is_unspecified() {
        return Err(Error::invalid(
            "advertise-addr",
            format!("{text} is not an address that other hosts can reach"),
        ));
    }
    if host.parse::<IpAddr>().is_ok() || is_interface {
        return Ok(SocketAddr::new(ip, port).to_string());
    }
    Ok(format!("{host}:{port}"))
}

/// Returns the stored listen address of a node. If this host does not have it, because it has moved,
/// the daemon's setting takes its place, if there is one.
pub fn current_listen_addr(
    stored: &str,
    setting: Option<&str>,
    interfaces: &[Interface],
) -> Result<SocketAddr> {
    let stored: SocketAddr = stored.parse().map_err(|_| {
        Error::precondition(format!("{stored} is not a valid listen address")).at("listen-addr")
    })?;
    let ip = stored.ip();
    let is_here = ip.is_unspecified()
        || ip.is_loopback()
        || interfaces.iter().any(|interface| interface.ip == ip);
    match setting {
        Some(setting) if !is_here => resolve_listen_addr(setting, interfaces),
        _ => Ok(stored),
    }
}

/// Resolves the address for overlay traffic from an address or an interface; empty if `text` is.
pub fn resolve_data_path_addr(text: &str, interfaces: &[Interface]) -> Result<String> {
    const FIELD: &str = "data-path-addr";
    if text.is_empty() {
        return Ok(String::new());
    }
    let ip = resolve_host(text, FIELD, interfaces)?;
    if !interfaces.iter().any(|interface| interface.ip == ip) {
        return Err(
            Error::invalid(FIELD, format!("{ip} is not an address of this host"))
                .hint("other hosts send task traffic to this address; specify a local interface"),
        );
    }
    Ok(ip.to_string())
}

/// Splits `host[:port]`; an IPv6 address with a port is in brackets.
fn split_host_port<'a>(text: &'a str, field: &str) -> Result<(&'a str, Option<u16>)> {
    let bad = |why: &str| {
        Error::invalid(field, format!("{text:?} {why}")).hint(
            "use an IP address, interface or hostname, with an optional port: 192.168.0.1:2377",
        )
    };
    let parse_port = |port: &str| match port.parse::<u16>() {
        Ok(0) | Err(_) => Err(bad("has an invalid port")),
        Ok(port) => Ok(port),
    };
    if text.trim() != text || text.is_empty() {
        return Err(bad("is not a valid address"));
    }
    if text.parse::<IpAddr>().is_ok() {
        return Ok((text, None));
    }
    if let Some(rest) = text.strip_prefix('[') {
        let (host, port) = rest
            .split_once(']')
            .ok_or_else(|| bad("has no closing bracket"))?;
        return match port.strip_prefix(':') {
            Some(port) => Ok((host, Some(parse_port(port)?))),
            None if port.is_empty() => Ok((host, None)),
            None => Err(bad("has unexpected characters after the closing bracket")),
        };
    }
    match text.rsplit_once(':') {
        None => Ok((text, None)),
        Some((host, port)) if !host.is_empty() && !host.contains(':') => {
            Ok((host, Some(parse_port(port)?)))
        }
        Some(_) => Err(bad("is not a valid address")),
    }
}

/// Resolves an address, an interface (IPv4 before IPv6) or a name.
fn resolve_host(host: &str, field: &str, interfaces: &[Interface]) -> Result<IpAddr> {
    if let Ok(ip) = host.parse() {
        return Ok(ip);
    }
    let of_interface = interfaces.iter().filter(|i| i.name == host).map(|i| i.ip);
    let usable = of_interface.filter(|ip| !is_link_local(ip));
    if let Some(ip) = usable.min_by_key(IpAddr::is_ipv6) {
        return Ok(ip);
    }
    let found = (host, 0).to_socket_addrs();
    found
        .ok()
        .and_then(|mut addresses| addresses.next())
        .map(|address| address.ip())
        .ok_or_else(|| {
            let names: Vec<&str> = interfaces.iter().map(|i| i.name.as_str()).collect();
            Error::invalid(
                field,
                format!("{host} is not an IP address, a local interface or a resolvable hostname"),
            )
            .hint(format!("available interfaces: {}", names.join(", ")))
        })
}

fn detect_advertise_ip(interfaces: &[Interface]) -> Result<IpAddr> {
    let mut candidates: Vec<&Interface> = interfaces
        .iter()
        .filter(|i| !i.ip.is_loopback() && !is_link_local(&i.ip) && !is_engine_device(&i.name))
        .collect();
    if candidates.iter().any(|i| i.ip.is_ipv4()) {
        candidates.retain(|i| i.ip.is_ipv4());
    }
    let message = match candidates.as_slice() {
        [] => "could not find the system's IP address".to_owned(),
        [one] => return Ok(one.ip),
        [first, second, ..] => format!(
            "could not choose an IP address to advertise since this system has multiple \
             addresses ({} on {} and {} on {})",
            first.ip, first.name, second.ip, second.name
        ),
    };
    Err(Error::invalid("advertise-addr", message).hint("specify one with --advertise-addr"))
}

fn is_link_local(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(v4) => v4.is_link_local() || *v4 == Ipv4Addr::UNSPECIFIED,
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    }
}

/// Returns the addresses at which a new node may reach managers: those of the `managers`, then the
/// `given` ones that it joined through. A name among these still leads to the swarm when all managers
/// have moved.
pub(super) fn manager_addrs(managers: &[ManagerPeer], given: &[String]) -> Vec<String> {
    let mut addrs: Vec<String> = managers.iter().map(|m| m.addr.clone()).collect();
    for addr in given.iter().map(|addr| with_default_port(addr)) {
        if !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
    addrs
}

/// Returns the address at which the others reach this manager, if they were told another one.
pub(super) fn changed_manager_addr(world: &World, node: &NodeFile) -> Option<String> {
    let manager = world.node(&node.node_id)?.manager.as_ref()?;
    let is_new = Some(manager.raft_id) == node.raft_id && manager.addr != node.advertise_addr;
    (is_new && !manager.addr.is_empty()).then(|| manager.addr.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(list: &[(&str, &str)]) -> Vec<Interface> {
        list.iter()
            .map(|(name, ip)| Interface {
                name: (*name).into(),
                ip: ip.parse().unwrap(),
            })
            .collect()
    }

    fn any() -> SocketAddr {
        "0.0.0.0:2377".parse().unwrap()
    }

    #[test]
    fn data_path_uses_a_host_address() {
        let host = host(&[("eth0", "192.168.0.1"), ("eth1", "10.1.0.1")]);
        let path = |text| resolve_data_path_addr(text, &host);
        assert_eq!(path("").unwrap(), "");
        assert_eq!(path("eth1").unwrap(), "10.1.0.1");
        assert_eq!(path("192.168.0.1").unwrap(), "192.168.0.1");
        let error = path("10.9.9.9").unwrap_err();
        assert_eq!(error.field, "data-path-addr");
        assert!(error.message.contains("not an address of this host"));
    }

    #[test]
    fn a_node_remembers_the_name_that_it_joined_through() {
        let leader = ManagerPeer {
            addr: "10.0.0.5:2377".to_owned(),
            ..ManagerPeer::default()
        };
        let given = ["10.0.0.5", "swarm.example"].map(str::to_owned);
        let known = manager_addrs(&[leader], &given);
        assert_eq!(known, ["10.0.0.5:2377", "swarm.example:2377"]);
    }

    #[test]
    fn single_address_is_advertised_automatically() {
        let host = host(&[
            ("lo", "127.0.0.1"),
            ("docker0", "172.17.0.1"),
            ("eth0", "10.0.0.5"),
            ("eth0", "fe80::1"),
        ]);
        assert_eq!(
            resolve_advertise_addr(None, any(), &host).unwrap(),
            "10.0.0.5:2377"
        );
    }

    #[test]
    fn a_host_with_two_addresses_has_to_choose() {
        let host = host(&[("eth0", "10.0.0.5"), ("eth1", "10.1.0.5")]);
        let error = resolve_advertise_addr(None, any(), &host).unwrap_err();
        assert!(error.message.contains("multiple addresses"));
        assert!(error.hint.contains("--advertise-addr"));
    }

    #[test]
    fn explicit_advertise_address_wins() {
        let host = host(&[("eth0", "10.0.0.5"), ("eth1", "10.1.0.5")]);
        let to = |text| resolve_advertise_addr(Some(text), any(), &host);
        assert_eq!(to("eth1").unwrap(), "10.1.0.5:2377");
        assert_eq!(to("192.0.2.1").unwrap(), "192.0.2.1:2377");
        assert_eq!(to("192.0.2.1:99").unwrap(), "192.0.2.1:99");
        assert_eq!(to("[2001:db8::1]:99").unwrap(), "[2001:db8::1]:99");
        assert_eq!(to("2001:db8::1").unwrap(), "[2001:db8::1]:2377");
        assert_eq!(to("localhost:99").unwrap(), "localhost:99");
        assert!(to("0.0.0.0").is_err());
        assert!(to("no-such-name.invalid").is_err());
        for bad in ["", "10.0.0.1:0", "10.0.0.1:x", "[::1", ":2377", " 10.0.0.1"] {
            assert!(resolve_listen_addr(bad, &host).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn moved_host_listens_on_the_configured_address() {
        let host = host(&[("eth0", "10.1.0.5")]);
        let listens = |stored, setting| {
            current_listen_addr(stored, setting, &host)
                .unwrap()
                .to_string()
        };
        let setting = Some("0.0.0.0:2377");
        assert_eq!(listens("0.0.0.0:99", setting), "0.0.0.0:99");
        assert_eq!(listens("10.1.0.5:99", setting), "10.1.0.5:99");
        assert_eq!(listens("10.9.0.5:99", setting), "0.0.0.0:2377");
        // The address may only be late, so nothing else is opened without being told.
        assert_eq!(listens("10.9.0.5:99", None), "10.9.0.5:99");
        assert!(current_listen_addr("10.9.0.5:99", Some("eth7"), &host).is_err());
    }

    #[test]
    fn specific_listen_address_is_advertised() {
        let listen: SocketAddr = "10.1.0.5:2400".parse().unwrap();
        assert_eq!(
            resolve_advertise_addr(None, listen, &[]).unwrap(),
            "10.1.0.5:2400"
        );
    }
}
