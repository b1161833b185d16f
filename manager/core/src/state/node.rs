//! Rules for a node's spec and id.

use std::net::{IpAddr, SocketAddr};

use skep_proto::v1::{Availability, Node, NodeSpec, PortProtocol, Role};
use skep_proto::{Error, Result};

use super::check;
pub use crate::compat::state_node::*;

/// Status message of a node that said goodbye before it went down.
pub const LEFT: &str = "it left";

/// Status message of a node that is not marked down yet, because the fault may be the leader's.
pub const LEADER_IN_DOUBT: &str = "silent, but the fault may be the leader's";

/// Start of the status message of a node that knows a newer term than the leader's. The term follows.
pub const NEWER_TERM: &str = "it refuses the managers, because it has seen term ";

/// Returns the term that a node has reported, if it refuses the leader's as outdated.
pub fn reported_newer_term(node: &Node) -> Option<u64> {
    node.status_message().strip_prefix(NEWER_TERM)?.parse().ok()
}

/// Validates a node's spec.
pub fn validate(spec: &NodeSpec) -> Result<()> {
    if !spec.name.is_empty() {
        check::check_dns_name("name", &spec.name)?;
    }
    check::check_label_keys("labels", &spec.labels)?;
    check::parse_enum::<Role>("role", spec.role)?;
    check::parse_enum::<Availability>("availability", spec.availability)?;
    Ok(())
}

/// Returns the role for the next certificate of `node`. A manager that is being demoted
/// keeps its role until it has left the Raft group, because it could not leave without it.
pub fn next_certificate_role(node: &Node) -> Role {
    if node.manager.is_some() {
        return Role::Manager;
    }
    node.desired_role()
}

/// Parses the address of a manager, `HOST[:PORT]`, and returns it as `host:port`. Without a port, that
/// of `present` stays. The host may be a name, which each connection resolves again.
pub fn manager_addr(text: &str, present: &str) -> Result<String> {
    let wrong = |why: &str| {
        Error::invalid("addr", format!("{text:?} {why}")).hint(
            "use an address or host name that the other managers can reach, with an optional \
             port: m1.example:2377",
        )
    };
    let kept = present.rsplit_once(':').map_or("2377", |(_, port)| port);
    let (host, port) = if text.parse::<IpAddr>().is_ok() {
        (text, kept)
    } else if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or_else(|| wrong("lacks a ]"))?;
        match rest.strip_prefix(':') {
            Some(port) => (host, port),
            None if rest.is_empty() => (host, kept),
            None => return Err(wrong("has unexpected text after the closing bracket")),
        }
    } else {
        text.rsplit_once(':').unwrap_or((text, kept))
    };
    let port: u16 = port.parse().unwrap_or(0);
    if port == 0 {
        return Err(wrong("has an invalid port"));
    }
    match host.parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() || ip.is_multicast() => {
            Err(wrong("is not a unicast address"))
        }
        Ok(ip) => Ok(SocketAddr::new(ip, port).to_string()),
        Err(_) if is_host_name(host) => Ok(format!("{host}:{port}")),
        Err(_) => Err(wrong("is neither an address nor a host name")),
    }
}

fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
        (1..=63).contains(&label.len()) && label.bytes().all(fits)
    };
    let labels = text.strip_suffix('.').unwrap_or(text);
    // An address with a typo is no name: its last part is a number.
    let last = labels.rsplit('.').next().unwrap_or_default();
    text.len() <= 253
        && labels.split('.').all(is_label)
        && !last.bytes().all(|b| b.is_ascii_digit())
}

/// Checks the format of a node id: 1 to 64 lower-case letters and digits.
pub fn validate_id(field: &str, id: &str) -> Result<()> {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    if (1..=64).contains(&id.len()) && id.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Error::invalid(
        field,
        format!("{id:?} is not a valid id: expected 1 to 64 lower-case letters and digits"),
    ))
}

/// Whether a node has reported that a program of its host listens on a port.
pub(crate) fn is_listening_on(node: &Node, protocol: PortProtocol, port: u32) -> bool {
    let mut used = node.description.iter().flat_map(|d| &d.host_use);
    used.any(|used| match protocol {
        PortProtocol::Tcp => used.tcp_ports.binary_search(&port).is_ok(),
        PortProtocol::Udp => used.udp_ports.binary_search(&port).is_ok(),
        PortProtocol::Sctp => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manager_address_is_an_ip_or_hostname() {
        for (given, full) in [
            ("10.0.0.9", "10.0.0.9:99"),
            ("10.0.0.9:2377", "10.0.0.9:2377"),
            ("m1.example", "m1.example:99"),
            ("m1:2377", "m1:2377"),
            ("fd00::1", "[fd00::1]:99"),
            ("[fd00::1]", "[fd00::1]:99"),
            ("[fd00::1]:1", "[fd00::1]:1"),
        ] {
            assert_eq!(manager_addr(given, "10.0.0.1:99").unwrap(), full);
        }
        for bad in [
            "",
            ":1",
            "m1:",
            "m1:0",
            "m1:99999",
            "0.0.0.0",
            "::",
            "224.0.0.1",
            "10.0.0.300",
            "a b",
            "http://m1",
            "m1/x",
            "[fd00::1",
            "[fd00::1]x",
            "a..b",
            "fd00::x",
        ] {
            assert_eq!(manager_addr(bad, "").unwrap_err().field, "addr", "{bad:?}");
        }
    }

    #[test]
    fn out_of_range_error_names_the_field_path() {
        let cases = [
            (
                NodeSpec {
                    role: 7,
                    ..NodeSpec::default()
                },
                "role",
            ),
            (
                NodeSpec {
                    availability: -1,
                    ..NodeSpec::default()
                },
                "availability",
            ),
            (
                NodeSpec {
                    name: "a.b".to_owned(),
                    ..NodeSpec::default()
                },
                "name",
            ),
            (
                NodeSpec {
                    labels: [(String::new(), "x".to_owned())].into(),
                    ..NodeSpec::default()
                },
                "labels",
            ),
        ];
        for (spec, field) in cases {
            assert_eq!(validate(&spec).unwrap_err().field, field);
        }
        assert_eq!(validate(&NodeSpec::default()), Ok(()));
    }
}
