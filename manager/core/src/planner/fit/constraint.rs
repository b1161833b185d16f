//! Placement constraints such as `node.labels.zone==eu`: parsed once, then checked against nodes.

use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use skep_proto::objects::Identified;
use skep_proto::v1::Node;
use skep_proto::{Error, Result};

use super::label::TopologyLabel;
pub use crate::compat::planner_fit_constraint::*;

/// Keys that constraints may use, for error messages.
pub const KEYS: &str = "node.id, node.hostname, node.ip, node.role, node.platform.os, \
                        node.platform.arch, node.labels.NAME, engine.labels.NAME";

/// One condition on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    key: ConstraintKey,
    /// Key as the user wrote it, for messages.
    key_text: String,
    equal: bool,
    value: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum ConstraintKey {
    Id,
    Hostname,
    Ip,
    Role,
    Os,
    Arch,
    Label(TopologyLabel),
}

impl Constraint {
    /// Parses `KEY==VALUE` or `KEY!=VALUE`, with or without spaces around
    /// the parts. Keys are case-insensitive except for the names of labels.
    ///
    /// # Errors
    /// `CODE_INVALID` with what is wrong; the caller adds the field.
    pub fn parse(text: &str) -> Result<Self> {
        let (at, equal) = match (text.find("=="), text.find("!=")) {
            (Some(eq), Some(ne)) if eq < ne => (eq, true),
            (_, Some(ne)) => (ne, false),
            (Some(eq), None) => (eq, true),
            (None, None) => {
                return Err(invalid_constraint(
                    "constraint expected one operator from ==, !=",
                ));
            }
        };
        let key_text = text.get(..at).unwrap_or_default().trim();
        let value = text.get(at + 2..).unwrap_or_default().trim();
        if !is_valid_key(key_text) {
            return Err(invalid_constraint(format!("key '{key_text}' is invalid")));
        }
        if !is_valid_value(value) {
            return Err(invalid_constraint(format!("value '{value}' is invalid")));
        }
        let key = ConstraintKey::parse(key_text).ok_or_else(|| {
            invalid_constraint(format!("key '{key_text}' is not a node attribute"))
        })?;
        if key == ConstraintKey::Ip && parse_ip_network(value).is_none() {
            return Err(invalid_constraint(format!(
                "value '{value}' is invalid: node.ip must be an IP address or a CIDR"
            )));
        }
        Ok(Self {
            key,
            key_text: key_text.to_owned(),
            equal,
            value: value.to_owned(),
        })
    }

    /// Whether `node` meets the constraint. A missing label counts as empty.
    pub fn is_met_by(&self, node: &Node) -> bool {
        let platform = || node.description.as_ref().and_then(|d| d.platform.as_ref());
        let same = |text: &str| text.eq_ignore_ascii_case(&self.value);
        let found = match &self.key {
            ConstraintKey::Id => node.id() == self.value,
            ConstraintKey::Hostname => same(node.hostname()),
            ConstraintKey::Ip => self.matches_ip(node.addr()),
            ConstraintKey::Role => same(skep_proto::names::Words::word(node.role())),
            ConstraintKey::Os => same(platform().map_or("", |p| p.os.as_str())),
            ConstraintKey::Arch => {
                let arch = platform().map_or("", |p| p.architecture.as_str());
                normalize_arch(arch) == normalize_arch(&self.value)
            }
            ConstraintKey::Label(label) => same(label.value_for_node(node)),
        };
        found == self.equal
    }

    /// Returns the node label, as `name=value`, that would make
    /// a node meet the constraint; `None` when no label would.
    pub fn required_node_label(&self) -> Option<String> {
        match &self.key {
            ConstraintKey::Label(TopologyLabel::Node(name)) if self.equal => {
                Some(format!("{name}={}", self.value))
            }
            _ => None,
        }
    }

    fn matches_ip(&self, addr: &str) -> bool {
        let host = addr.parse::<std::net::SocketAddr>().map(|s| s.ip());
        let ip = host.or_else(|_| addr.parse::<IpAddr>());
        match (parse_ip_network(&self.value), ip) {
            (Some(network), Ok(ip)) => network.contains(&ip.to_canonical()),
            _ => false,
        }
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = if self.equal { "==" } else { "!=" };
        write!(f, "{}{operator}{}", self.key_text, self.value)
    }
}

impl ConstraintKey {
    fn parse(text: &str) -> Option<Self> {
        Some(match text.to_ascii_lowercase().as_str() {
            "node.id" => Self::Id,
            "node.hostname" => Self::Hostname,
            "node.ip" => Self::Ip,
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Arch,
            _ => match TopologyLabel::parse(text) {
                TopologyLabel::Host | TopologyLabel::Unknown => return None,
                label => Self::Label(label),
            },
        })
    }
}

/// Normalises the name of an architecture, because kernels and image builders use different ones.
pub fn normalize_arch(arch: &str) -> String {
    match arch.to_ascii_lowercase().as_str() {
        "x86_64" | "x86-64" | "amd64" => "amd64".to_owned(),
        "aarch64" | "arm64" => "arm64".to_owned(),
        other => other.to_owned(),
    }
}

fn invalid_constraint(message: impl Into<String>) -> Error {
    Error::invalid("", message).hint(format!(
        "use KEY==VALUE or KEY!=VALUE; valid keys are {KEYS}"
    ))
}

fn is_valid_key(text: &str) -> bool {
    let start = |c: char| c.is_ascii_alphabetic() || c == '_';
    let rest = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
    text.len() >= 2 && text.starts_with(start) && text.chars().all(rest)
}

fn is_valid_value(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || ":-_ .*()?+[]\\^$|/".contains(c);
    !text.is_empty() && text.chars().all(allowed)
}

/// Parses an address or a CIDR. An IPv4-mapped address becomes an IPv4 one.
fn parse_ip_network(text: &str) -> Option<IpNet> {
    let (base, bits) = match text.split_once('/') {
        Some((base, bits)) => (base, Some(bits.parse::<u8>().ok()?)),
        None => (text, None),
    };
    let base: IpAddr = base.parse().ok()?;
    let width = |ip: IpAddr| IpNet::from(ip).max_prefix_len();
    let bits = Some(bits.unwrap_or(width(base))).filter(|bits| *bits <= width(base))?;
    let base = base.to_canonical();
    IpNet::new(base, bits.min(width(base))).ok()
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{
        EngineDescription, Meta, NodeDescription, NodeSpec, NodeStatus, Platform, Role,
    };

    use super::*;

    fn node() -> Node {
        Node {
            meta: Some(Meta {
                id: "n1id".into(),
                ..Meta::default()
            }),
            spec: Some(NodeSpec {
                labels: [("zone".to_owned(), "EU".to_owned())].into(),
                ..NodeSpec::default()
            }),
            description: Some(NodeDescription {
                hostname: "Alpha".into(),
                platform: Some(Platform {
                    architecture: "x86_64".into(),
                    os: "linux".into(),
                }),
                engine: Some(EngineDescription {
                    labels: [("disk".to_owned(), "ssd".to_owned())].into(),
                    ..EngineDescription::default()
                }),
                ..NodeDescription::default()
            }),
            status: Some(NodeStatus {
                addr: "10.1.2.3".into(),
                ..NodeStatus::default()
            }),
            role: Role::Manager.into(),
            ..Node::default()
        }
    }

    fn met(text: &str) -> bool {
        Constraint::parse(text).unwrap().is_met_by(&node())
    }

    #[test]
    fn every_key_matches_its_node_attribute() {
        for text in [
            "node.id==n1id",
            "node.hostname == alpha",
            "NODE.ROLE==Manager",
            "node.ip==10.1.2.3",
            "node.ip==10.1.0.0/16",
            "node.ip!=10.2.0.0/16",
            "node.platform.os==linux",
            "node.labels.zone==eu",
            "engine.labels.disk!=hdd",
        ] {
            assert!(met(text), "{text}");
        }
        for text in [
            "node.id==N1ID",
            "node.role==worker",
            "node.labels.Zone==eu",
            "node.ip==10.2.0.0/16",
        ] {
            assert!(!met(text), "{text}");
        }
    }

    #[test]
    fn architecture_aliases_are_normalised() {
        assert!(met("node.platform.arch==amd64"));
        assert!(met("node.platform.arch==x86_64"));
        assert!(!met("node.platform.arch==arm64"));
    }

    #[test]
    fn a_missing_label_reads_as_empty() {
        assert!(met("node.labels.rack!=r1"));
        assert!(!met("node.labels.rack==r1"));
    }

    #[test]
    fn malformed_constraint_has_a_clear_error() {
        let message = |text: &str| Constraint::parse(text).unwrap_err().message;
        assert_eq!(
            message("node.id"),
            "constraint expected one operator from ==, !="
        );
        assert_eq!(message("1x==a"), "key '1x' is invalid");
        assert_eq!(message("node.id=="), "value '' is invalid");
        assert_eq!(message("node.id==a;b"), "value 'a;b' is invalid");
        assert!(message("node.color==red").contains("node.color"));
        assert!(message("node.ip==somewhere").contains("CIDR"));
    }

    #[test]
    fn constraint_round_trips() {
        let constraint = Constraint::parse(" node.labels.zone == eu ").unwrap();
        assert_eq!(constraint.to_string(), "node.labels.zone==eu");
        assert_eq!(constraint.required_node_label(), Some("zone=eu".to_owned()));
    }
}
