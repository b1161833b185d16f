//! The engine's bridge networks behind the swarm's networks. They have their own ids, and sometimes
//! their own names, which Docker's clients do not expect: requests and responses are translated.
//! All that is needed comes from the engine, so this works on workers and without a quorum.

use hyper::body::Bytes;
use hyper::{Method, Response, StatusCode};
use serde_json::{Value, json};
use skep_client::engine::Engine;
use skep_proto::names::{NETWORK_KIND_LABEL, NETWORK_NAME_LABEL};
use skep_proto::objects::Identified;
use skep_proto::v1::{FilterTerm, Meta, Network, NetworkSpec, Subnet};

use super::error::ApiError;
use super::query::{group_filters, percent_encode};
use super::response::parse_engine_json;
use crate::json::network::OVERLAY;

/// Label of an engine's local network, with the id of the swarm network that it belongs to.
pub(super) const LABEL: &str = "io.skep.network";

/// Asks the engine for its networks that pass one filter.
pub(super) async fn list_engine_networks(
    engine: &Engine,
    key: &str,
    value: &str,
) -> skep_proto::Result<Response<Bytes>> {
    let filters = json!({ key: [value] }).to_string();
    let target = format!("/networks?filters={}", percent_encode(&filters));
    engine.send_without_body(Method::GET, &target).await
}

/// Asks the engine for one of its networks, by name or id.
pub(super) async fn inspect_engine_network(
    engine: &Engine,
    reference: &str,
) -> skep_proto::Result<Response<Bytes>> {
    let target = format!("/networks/{}", percent_encode(reference));
    engine.send_without_body(Method::GET, &target).await
}

/// The engine's local network behind a network of the swarm.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct LocalNetwork {
    pub id: String,
    pub name: String,
    /// The swarm's network, as far as this host knows it: without labels and options.
    pub swarm: Network,
}

impl LocalNetwork {
    /// Lists the local networks of the swarm.
    pub async fn list(engine: &Engine) -> Result<Vec<Self>, ApiError> {
        let response = list_engine_networks(engine, "label", LABEL).await?;
        let all: Vec<Value> = parse_engine_json(response.body())?;
        Ok(all.iter().filter_map(Self::from_json).collect())
    }

    /// Looks up a local network by the engine's or the swarm's name or id for it; `None` if it is
    /// the engine's own or unknown.
    pub async fn find(engine: &Engine, reference: &str) -> Result<Option<Self>, ApiError> {
        let response = inspect_engine_network(engine, reference).await?;
        if response.status() == StatusCode::OK {
            let found = serde_json::from_slice(response.body()).unwrap_or_default();
            return Ok(Self::from_json(&found));
        }
        let mut all = Self::list(engine).await?;
        all.retain(|local| local.matches_reference(reference));
        Ok(all.pop().filter(|_| all.is_empty()))
    }

    /// Whether `reference` is the swarm's name for the network, or a prefix of its id.
    pub fn matches_reference(&self, reference: &str) -> bool {
        !reference.is_empty()
            && (self.swarm.name() == reference || self.swarm.id().starts_with(reference))
    }

    /// Reads the engine's JSON of a network; `None` if it is not the swarm's.
    pub fn from_json(network: &Value) -> Option<Self> {
        let text = |path| network.pointer(path).and_then(Value::as_str);
        let label = |key: &str| network.get("Labels")?.get(key)?.as_str();
        let (id, local_name) = (label(LABEL)?, text("/Name")?);
        // Networks that an earlier version created have no label with their name or kind.
        let name = label(NETWORK_NAME_LABEL).unwrap_or(match local_name {
            "0.ingress" => "ingress",
            other => other,
        });
        let kind = label(NETWORK_KIND_LABEL);
        let configs = network.pointer("/IPAM/Config").and_then(Value::as_array);
        let subnets = configs.into_iter().flatten().filter_map(|config| {
            Some(Subnet {
                subnet: config.get("Subnet")?.as_str()?.to_owned(),
                gateway: config.get("Gateway")?.as_str()?.to_owned(),
                ..Subnet::default()
            })
        });
        let created = text("/Created").and_then(|time| time.parse::<jiff::Timestamp>().ok());
        let created = created.and_then(|time| i64::try_from(time.as_nanosecond()).ok());
        let spec = NetworkSpec {
            name: name.to_owned(),
            ingress: kind.unwrap_or(name) == "ingress",
            internal: kind == Some("internal"),
            // In a range of one address, the gateway has it, so that none is left for a container.
            attachable: !text("/IPAM/Config/0/IPRange").is_some_and(|range| range.ends_with("/32")),
            ipv6: network.get("EnableIPv6") == Some(&Value::Bool(true)),
            ..NetworkSpec::default()
        };
        Some(Self {
            id: text("/Id")?.to_owned(),
            name: local_name.to_owned(),
            swarm: Network {
                meta: Some(Meta {
                    id: id.to_owned(),
                    created_at_ns: created.unwrap_or_default(),
                    ..Meta::default()
                }),
                spec: Some(spec),
                subnets: subnets.collect(),
                ..Network::default()
            },
        })
    }

    /// Whether the swarm's network passes the filters of a list: keys are AND-ed, the values of one
    /// key OR-ed.
    pub fn matches_filters(&self, filters: &[FilterTerm]) -> bool {
        let passes = |key: &str, value: &str| match key {
            "driver" => value == OVERLAY,
            "scope" => value == "swarm",
            "type" => value == "custom",
            "name" => self.swarm.name().contains(value),
            "id" => self.swarm.id().contains(value),
            "dangling" => ["false", "0"].contains(&value),
            _ => false,
        };
        let mut keys = group_filters(filters).into_iter();
        keys.all(|(key, values)| values.iter().any(|value| passes(&key, value)))
    }

    /// Fails with Swarm's error unless standalone containers may join the network.
    pub fn check_attachable(&self, reference: &str) -> Result<(), ApiError> {
        if self.swarm.spec.as_ref().is_some_and(|spec| spec.attachable) {
            return Ok(());
        }
        Err(ApiError::new(
            StatusCode::FORBIDDEN,
            format!(
                "Could not attach to network {reference}: rpc error: code = PermissionDenied \
                 desc = network {} not manually attachable",
                self.swarm.name()
            ),
        ))
    }
}

/// Translator of the engine's events about local networks.
pub(super) struct NetworkEventTranslator {
    engine: Engine,
    /// The local networks, as of the last event about another one.
    known: Vec<LocalNetwork>,
}

impl NetworkEventTranslator {
    pub fn new(engine: Engine) -> Self {
        let known = Vec::new();
        Self { engine, known }
    }

    /// Returns lines of events with the swarm's ids, names and driver for its networks.
    pub async fn translate(&mut self, lines: Bytes) -> Bytes {
        let mut translated = Vec::with_capacity(lines.len());
        for line in lines.split_inclusive(|byte| *byte == b'\n') {
            match self.translate_event(line).await {
                Some(event) => translated.extend(format!("{event}\n").bytes()),
                None => translated.extend(line),
            }
        }
        translated.into()
    }

    /// Translates one event; `None` if it is about something else.
    async fn translate_event(&mut self, line: &[u8]) -> Option<Value> {
        let is_of_bridge = std::str::from_utf8(line)
            .ok()?
            .contains(r#""type":"bridge""#);
        let mut event: Value = is_of_bridge.then(|| serde_json::from_slice(line).ok())??;
        let id = event.pointer("/Actor/ID")?.as_str()?.to_owned();
        if !self.known.iter().any(|local| local.id == id) {
            self.known = LocalNetwork::list(&self.engine).await.ok()?;
        }
        let swarm = &self.known.iter().find(|local| local.id == id)?.swarm;
        for (path, value) in [
            ("/Actor/ID", swarm.id()),
            ("/Actor/Attributes/name", swarm.name()),
            ("/Actor/Attributes/type", OVERLAY),
        ] {
            *event.pointer_mut(path)? = value.into();
        }
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use skep_client::filter_term;

    use super::*;

    fn local(name: &str, labels: &Value, range: &str) -> Option<LocalNetwork> {
        LocalNetwork::from_json(&json!({
            "Id": "e1", "Name": name, "Labels": labels,
            "IPAM": {"Config": [{"Subnet": "10.9.0.0/24", "IPRange": range}]},
        }))
    }

    #[test]
    fn engine_network_shows_whether_it_is_attachable() {
        let back = |label: &str, range| local("back", &json!({label: "n1"}), range);
        assert_eq!(back("other", "10.9.0.1/32"), None);
        let open = back(LABEL, "10.9.0.128/29").unwrap();
        assert_eq!(open.check_attachable("back"), Ok(()));
        let refused = back(LABEL, "10.9.0.1/32").unwrap().check_attachable("n1");
        let message = refused.unwrap_err().message;
        assert!(message.ends_with("network back not manually attachable"));
    }

    #[test]
    fn the_swarms_network_is_read_from_labels_or_else_from_the_name() {
        let swarm = |name, labels| local(name, &labels, "").unwrap().swarm;
        let old = swarm("0.ingress", json!({LABEL: "n1"}));
        assert_eq!((old.name(), old.is_ingress()), ("ingress", true));
        let labels =
            json!({LABEL: "n1", NETWORK_NAME_LABEL: "door", NETWORK_KIND_LABEL: "ingress"});
        let new = swarm("0.door", labels);
        assert_eq!(
            (new.id(), new.name(), new.is_ingress()),
            ("n1", "door", true)
        );
    }

    #[test]
    fn filters_see_the_swarms_network() {
        let back = local("back", &json!({LABEL: "n1"}), "").unwrap();
        assert!(back.matches_filters(&[
            filter_term("driver", "bridge"),
            filter_term("driver", "overlay")
        ]));
        assert!(back.matches_filters(&[filter_term("name", "ac"), filter_term("id", "n1")]));
        assert!(!back.matches_filters(&[filter_term("name", "ac"), filter_term("scope", "local")]));
        assert!(!back.matches_filters(&[filter_term("id", "e1")]));
    }
}
