//! Standalone containers on a network of the swarm, on any node.

use std::collections::BTreeMap;

use skep_proto::objects::Identified;
use skep_proto::v1;

json_objects! {
    /// Standalone container, as an engine lists it under a network, with its node's name added.
    pub struct Container from(container: &v1::AttachedContainer, node: &v1::Node, length: &str) {
        name: String,
        #[serde(rename = "EndpointID")]
        endpoint: String = String::new(),
        #[serde(rename = "MacAddress")]
        mac: String = String::new(),
        #[serde(rename = "IPv4Address")]
        ipv4: String = address_with_prefix(container, false, length),
        #[serde(rename = "IPv6Address")]
        ipv6: String = address_with_prefix(container, true, length),
        node: String = node.hostname().to_owned(),
    }
}

/// Returns the network's standalone containers by id, without those on nodes that are down.
pub fn containers_on_network(
    network: &v1::Network,
    nodes: &[v1::Node],
) -> BTreeMap<String, Container> {
    let subnet = network.subnets.first();
    let length = subnet.and_then(|subnet| subnet.subnet.split_once('/'));
    let length = length.map_or("", |(_, length)| length);
    let mut found = BTreeMap::new();
    for node in nodes.iter().filter(|n| n.state() != v1::NodeState::Down) {
        let description = node.description.as_ref();
        let attached = description.and_then(|description| description.attached.as_ref());
        let containers = attached.into_iter().flat_map(|all| &all.containers);
        for container in containers.filter(|c| c.network_id == network.id()) {
            let shown = Container::new(container, node, length);
            found.insert(container.id.clone(), shown);
        }
    }
    found
}

/// Returns the container's address of one family with its prefix length; empty if it has none.
fn address_with_prefix(container: &v1::AttachedContainer, is_v6: bool, length: &str) -> String {
    let mut addrs = container.addrs.iter();
    let addr = addrs.find(|addr| addr.contains(':') == is_v6);
    addr.map_or_else(String::new, |addr| format!("{addr}/{length}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_are_shown_with_their_hosts() {
        let container = |id: &str, network: &str| v1::AttachedContainer {
            id: id.into(),
            name: format!("tool-{id}"),
            network_id: network.into(),
            addrs: vec!["10.0.24.3".into()],
            ..v1::AttachedContainer::default()
        };
        let mut node = v1::Node {
            status: Some(v1::NodeStatus::default()),
            description: Some(v1::NodeDescription {
                hostname: "alpha".into(),
                attached: Some(v1::AttachedContainers {
                    containers: vec![container("a", "n1"), container("b", "n2")],
                }),
                ..v1::NodeDescription::default()
            }),
            ..v1::Node::default()
        };
        let network = v1::Network {
            meta: Some(v1::Meta {
                id: "n1".into(),
                ..v1::Meta::default()
            }),
            subnets: vec![v1::Subnet {
                subnet: "10.0.16.0/20".into(),
                ..v1::Subnet::default()
            }],
            ..v1::Network::default()
        };
        node.status
            .get_or_insert_default()
            .set_state(v1::NodeState::Ready);
        let shown = serde_json::to_string(&containers_on_network(
            &network,
            std::slice::from_ref(&node),
        ))
        .unwrap();
        assert_eq!(
            shown,
            "{\"a\":{\"Name\":\"tool-a\",\"EndpointID\":\"\",\"MacAddress\":\"\",\
             \"IPv4Address\":\"10.0.24.3/20\",\"IPv6Address\":\"\",\"Node\":\"alpha\"}}"
        );
        node.status
            .get_or_insert_default()
            .set_state(v1::NodeState::Down);
        assert!(containers_on_network(&network, &[node]).is_empty());
    }
}
