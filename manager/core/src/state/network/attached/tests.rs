use proptest::prelude::*;
use skep_proto::v1::{Change, Meta, NetworkSpec, NodeDescription, change};

use super::*;
use crate::state::network::AddressRange;

fn subnet(text: &str, range: &str) -> Subnet {
    let mut subnet = Subnet {
        subnet: text.to_owned(),
        range: range.to_owned(),
        ..Subnet::default()
    };
    subnet.containers = standalone_container_range("s", &subnet).unwrap();
    subnet
}

fn meta(id: &str) -> Option<Meta> {
    Some(Meta {
        id: id.to_owned(),
        ..Meta::default()
    })
}

fn put(world: &mut World, object: impl Into<skep_proto::v1::Object>) {
    let change = Change {
        change: Some(change::Change::Put(Box::new(object.into()))),
    };
    world.apply_change(&change, 1);
}

fn network(id: &str, attachable: bool) -> Network {
    let mut subnets = vec![subnet("10.9.0.0/24", "")];
    if !attachable {
        subnets[0].containers.clear();
    }
    Network {
        meta: meta(id),
        spec: Some(NetworkSpec {
            name: id.to_owned(),
            attachable,
            ..NetworkSpec::default()
        }),
        subnets,
        ..Network::default()
    }
}

fn container(network: &str, addr: &str) -> AttachedContainer {
    AttachedContainer {
        id: format!("id-{addr}"),
        name: "tool".to_owned(),
        network_id: network.to_owned(),
        addrs: vec![addr.to_owned()],
        ..AttachedContainer::default()
    }
}

fn node(id: &str, number: u32, containers: Vec<AttachedContainer>) -> Node {
    Node {
        meta: meta(id),
        number,
        description: Some(NodeDescription {
            attached: Some(AttachedContainers { containers }),
            ..NodeDescription::default()
        }),
        ..Node::default()
    }
}

#[test]
fn each_node_gets_a_share_of_the_container_range() {
    let back = subnet("10.9.0.0/24", "");
    assert_eq!(back.containers, "10.9.0.128/25");
    let of = |number| node_address_range(&back, number).map(|part| part.to_string());
    assert_eq!(of(0), None, "who has yet to come");
    assert_eq!(of(1).unwrap(), "10.9.0.128/29");
    assert_eq!(of(16).unwrap(), "10.9.0.248/29");
    assert_eq!(of(17), None, "there is no room for more");
    assert_eq!(of(u32::MAX), None);
    let large = subnet("10.9.0.0/20", "");
    assert_eq!(
        node_address_range(&large, 128).unwrap().to_string(),
        "10.9.15.240/28"
    );
    // Nodes get a part of the assignable range only, not of the whole subnet.
    assert_eq!(
        subnet("10.9.0.0/24", "10.9.0.64/26").containers,
        "10.9.0.96/27"
    );
    let tiny = Subnet {
        subnet: "10.9.0.0/24".to_owned(),
        range: "10.9.0.8/30".to_owned(),
        ..Subnet::default()
    };
    assert_eq!(
        standalone_container_range("s", &tiny).unwrap_err().field,
        "s.range"
    );
}

#[test]
fn node_reports_only_its_own_attachable_addresses() {
    let mut world = World::default();
    put(&mut world, network("back", true));
    put(&mut world, network("closed", false));
    let said = AttachedContainers {
        containers: vec![
            container("back", "10.9.0.137"),
            container("back", "10.9.0.137"),
            container("back", "10.9.0.129"),
            container("closed", "10.9.0.138"),
            container("gone", "10.9.0.139"),
            AttachedContainer {
                addrs: Vec::new(),
                ..container("back", "10.9.0.140")
            },
        ],
    };
    let admitted = sanitize_container_report(&world, 2, &said).containers;
    assert_eq!(admitted, [container("back", "10.9.0.137")]);
}

#[test]
fn index_tracks_containers_and_free_node_numbers() {
    let mut world = World::default();
    put(&mut world, network("back", true));
    put(&mut world, network("closed", false));
    assert_eq!(
        world
            .attachment_index()
            .attachable_network_ids()
            .collect::<Vec<_>>(),
        ["back"]
    );
    put(
        &mut world,
        node("a", 1, vec![container("back", "10.9.0.128")]),
    );
    put(&mut world, node("b", 3, Vec::new()));
    assert_eq!(world.attachment_index().next_free_node_number(), 2);
    assert_eq!(
        world
            .attachment_index()
            .nodes_on_network("back")
            .collect::<Vec<_>>(),
        ["a"]
    );
    let (host, found) = first_container_on_network(&world, "back").unwrap();
    assert_eq!((host.id(), found.name.as_str()), ("a", "tool"));
    put(&mut world, node("a", 1, Vec::new()));
    assert_eq!(world.attachment_index().nodes_on_network("back").count(), 0);
    let gone = skep_proto::v1::Removal {
        kind: skep_proto::v1::Kind::Node.into(),
        id: "a".to_owned(),
    };
    let change = Change {
        change: Some(change::Change::Remove(gone)),
    };
    world.apply_change(&change, 1);
    assert_eq!(world.attachment_index().next_free_node_number(), 1);
}

proptest! {
    /// In any subnet, a node's part overlaps neither with other nodes' parts nor with the
    /// tasks' range, and stays inside the subnet.
    #[test]
    fn node_ranges_do_not_overlap(bits in 8_u8..=29, range_bits in 0_u8..8, one in 1_u32..3_000, other in 1_u32..3_000) {
        let net = Ipv4Net::new(Ipv4Addr::new(10, 0, 0, 0), bits).unwrap();
        let range = Ipv4Net::new(net.network(), (bits + range_bits).min(29)).unwrap();
        let range = if range_bits == 0 { String::new() } else { range.to_string() };
        let subnet = subnet(&net.to_string(), &range);
        let room = AddressRange::for_subnet(&subnet).unwrap();
        prop_assert!(room.first <= room.last);
        prop_assert!(node_address_range(&subnet, 1).is_some(), "there is one at least");
        if let Some(part) = node_address_range(&subnet, one) {
            prop_assert!(net.contains(&part) && u32::from(part.network()) > room.last);
            if let Some(other) = self::node_address_range(&subnet, other).filter(|_| one != other) {
                prop_assert!(!part.contains(&other) && !other.contains(&part));
            }
        }
    }
}
