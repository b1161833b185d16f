use proptest::prelude::*;
use skep_proto::v1::{Change, Cluster, ClusterSpec, Meta, Subnet, Transaction, change};

use super::*;

fn named(name: &str) -> NetworkSpec {
    NetworkSpec {
        name: name.into(),
        ..NetworkSpec::default()
    }
}

fn with_subnet(subnet: &str) -> NetworkSpec {
    let subnet = Subnet {
        subnet: subnet.into(),
        ..Subnet::default()
    };
    NetworkSpec {
        subnets: vec![subnet],
        ..named("back")
    }
}

fn put(world: &mut World, object: impl Into<skep_proto::v1::Object>) {
    world.apply(&Transaction {
        changes: vec![Change {
            change: Some(change::Change::Put(Box::new(object.into()))),
        }],
        ..Transaction::default()
    });
}

fn meta(id: impl Into<String>) -> Option<Meta> {
    Some(Meta {
        id: id.into(),
        ..Meta::default()
    })
}

fn pool_of(pools: &[&str], subnet_bits: u32) -> World {
    let mut world = World::default();
    let spec = ClusterSpec {
        address_pools: pools.iter().map(|&p| p.to_owned()).collect(),
        subnet_bits,
        ..ClusterSpec::default()
    };
    assert_eq!(validate_pools(&spec), Ok(()));
    put(
        &mut world,
        Cluster {
            meta: meta("c"),
            spec: Some(spec),
            ..Cluster::default()
        },
    );
    world
}

fn node(id: &str, addr: &str) -> skep_proto::v1::Node {
    skep_proto::v1::Node {
        meta: meta(id),
        status: Some(skep_proto::v1::NodeStatus {
            addr: addr.into(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Creates a network and returns its subnet.
fn make(world: &mut World, spec: &NetworkSpec) -> Result<String> {
    validate(spec)?;
    let subnets = allocate_subnets(world, spec)?;
    let id = format!("n{}", world.version());
    let subnet = subnets[0].subnet.clone();
    let network = Network {
        meta: meta(id),
        spec: Some(canonical_network_spec(spec)),
        subnets,
        removed: false,
    };
    put(world, network);
    Ok(subnet)
}

#[test]
fn invalid_network_error_names_the_field() {
    let spec = named("back");
    for (spec, field) in [
        (named(""), "spec.name"),
        (named("host"), "spec.name"),
        (
            NetworkSpec {
                driver: "macvlan".into(),
                ..spec.clone()
            },
            "spec.driver",
        ),
        (
            NetworkSpec {
                attachable: true,
                ..default_ingress_spec()
            },
            "spec.attachable",
        ),
        (
            NetworkSpec {
                options: [(MTU.to_owned(), "12".to_owned())].into(),
                ..spec.clone()
            },
            "spec.options[\"com.docker.network.driver.mtu\"]",
        ),
        (with_subnet("10.1.2.3/16"), "spec.subnets[0].subnet"),
        (with_subnet("10.1.0.0"), "spec.subnets[0].subnet"),
        (with_subnet("10.1.0.0/30"), "spec.subnets[0].subnet"),
        (with_subnet("127.0.0.0/16"), "spec.subnets[0].subnet"),
    ] {
        assert_eq!(validate(&spec).unwrap_err().field, field, "{spec:?}");
    }
    let odd = NetworkSpec {
        options: [("vxlanid".to_owned(), "7".to_owned())].into(),
        ..spec
    };
    assert_eq!(validate(&odd).unwrap().len(), 1);
}

#[test]
fn subnet_gets_defaults_and_contains_its_ranges() {
    let wanted = Subnet {
        subnet: "10.9.0.0/24".into(),
        range: "10.9.0.128/25".into(),
        reserved: [("router".to_owned(), "10.9.0.200".to_owned())].into(),
        ..Subnet::default()
    };
    let subnet = subnet::canonicalize_subnet("s", &wanted).unwrap();
    assert_eq!(subnet.gateway, "10.9.0.1");
    let room = AddressRange::for_subnet(&subnet).unwrap();
    let addr = |last: u8| u32::from(std::net::Ipv4Addr::new(10, 9, 0, last));
    assert_eq!((room.first, room.last), (addr(128), addr(254)));
    assert!(room.contains(addr(129)) && !room.contains(addr(200)) && !room.contains(addr(2)));
    for (change, field) in [
        (
            (|s| s.gateway = "10.8.0.1".into()) as fn(&mut Subnet),
            "s.gateway",
        ),
        (|s| s.gateway = "10.9.0.255".into(), "s.gateway"),
        (|s| s.range = "10.0.0.0/8".into(), "s.range"),
        (
            |s| drop(s.reserved.insert("x".into(), "10.9.0.0".into())),
            "s.reserved[\"x\"]",
        ),
    ] {
        let mut wrong = wanted.clone();
        change(&mut wrong);
        assert_eq!(
            subnet::canonicalize_subnet("s", &wrong).unwrap_err().field,
            field
        );
    }
}

#[test]
fn subnets_come_from_the_pool_until_it_is_empty() {
    let mut world = pool_of(&["10.7.0.0/22", "192.168.0.0/24"], 24);
    put(&mut world, node("a", "10.7.1.5"));
    let mut given = Vec::new();
    let error = loop {
        match make(&mut world, &named(&format!("n{}", given.len()))) {
            Ok(subnet) => given.push(subnet),
            Err(error) => break error,
        }
    };
    assert_eq!(
        given,
        [
            "192.168.0.0/24",
            "10.7.0.0/24",
            "10.7.2.0/24",
            "10.7.3.0/24"
        ],
        "away from the hosts first, and never where one is"
    );
    assert_eq!(error.code(), Code::Exhausted);
    assert!(
        error.message.contains("10.7.0.0/22, 192.168.0.0/24"),
        "{error}"
    );
}

#[test]
fn subnet_conflict_error_names_the_owner() {
    let mut world = pool_of(&[], 0);
    assert_eq!(make(&mut world, &named("web")).unwrap(), "10.0.0.0/20");
    put(&mut world, node("a", "192.168.3.4"));
    let error = make(&mut world, &with_subnet("10.0.8.0/24")).unwrap_err();
    assert!(
        error.message.contains("10.0.0.0/20 of network web"),
        "{error}"
    );
    let error = make(&mut world, &with_subnet("192.168.0.0/16")).unwrap_err();
    assert!(error.message.contains("(192.168.3.4)"), "{error}");
    assert_eq!(
        make(&mut world, &with_subnet("10.0.16.0/24")).unwrap(),
        "10.0.16.0/24"
    );
    assert_eq!(make(&mut world, &named("more")).unwrap(), "10.0.32.0/20");
}

#[test]
fn pools_are_validated_at_swarm_init() {
    let spec = |pools: &[&str], subnet_bits, data_path_port| ClusterSpec {
        address_pools: pools.iter().map(|&p| p.to_owned()).collect(),
        subnet_bits,
        data_path_port,
        ..ClusterSpec::default()
    };
    for (spec, field) in [
        (spec(&["10.0.0.0/24"], 20, 0), "address_pools[0]"),
        (
            spec(&["10.0.0.0/8", "10.1.0.0/16"], 24, 0),
            "address_pools[1]",
        ),
        (spec(&["here"], 0, 0), "address_pools[0]"),
        (spec(&[], 30, 0), "subnet_bits"),
        (spec(&[], 0, 80), "data_path_port"),
    ] {
        assert_eq!(validate_pools(&spec).unwrap_err().field, field, "{spec:?}");
    }
}

proptest! {
    /// After any sequence of creations and removals, a new subnet overlaps with no other.
    #[test]
    fn subnets_never_overlap(steps in prop::collection::vec((any::<bool>(), 0_usize..20, 16_u32..28), 1..60)) {
        let mut world = pool_of(&["10.4.0.0/14"], 20);
        put(&mut world, node("a", "10.5.0.1"));
        let mut own = 0_u32;
        for (add, nth, bits) in steps {
            if add {
                own += 1;
                let spec = match nth % 3 {
                    0 => with_subnet(&format!("10.{}.{}.0/{}", 4 + nth % 4, own % 256, bits.max(24))),
                    _ => named("x"),
                };
                let spec = NetworkSpec { name: format!("n{own}"), ..spec };
                let _ = make(&mut world, &spec);
            }
            let id = world.networks().nth(nth).map(|n| n.id().to_owned());
            if let (Some(id), false) = (id, add) {
                world.apply(&Transaction {
                    changes: vec![Change {
                        change: Some(change::Change::Remove(skep_proto::v1::Removal {
                            kind: skep_proto::v1::Kind::Network.into(),
                            id,
                        })),
                    }],
                    ..Transaction::default()
                });
            }
            let nets: Vec<ipnet::Ipv4Net> = world
                .networks()
                .flat_map(|n| &n.subnets)
                .map(|s| s.subnet.parse().unwrap())
                .collect();
            for (i, a) in nets.iter().enumerate() {
                prop_assert!(!a.contains(&std::net::Ipv4Addr::new(10, 5, 0, 1)));
                for b in &nets[i + 1..] {
                    prop_assert!(!a.contains(b) && !b.contains(a), "{a} and {b}");
                }
            }
        }
    }
}
