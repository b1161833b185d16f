use proptest::prelude::*;
use skep_proto::v1::{Change, Cluster, Meta, NetworkSpec, change};

use super::super::{AddressRange, allocate_subnets, default_ingress_spec, validate};
use super::*;

fn subnet(subnet: &str) -> Subnet {
    Subnet {
        subnet: subnet.into(),
        ..Subnet::default()
    }
}

fn spec(subnets: &[&str]) -> NetworkSpec {
    NetworkSpec {
        name: "back".into(),
        subnets: subnets.iter().map(|&text| subnet(text)).collect(),
        ..NetworkSpec::default()
    }
}

fn put(world: &mut World, object: impl Into<skep_proto::v1::Object>) {
    let change = Change {
        change: Some(change::Change::Put(Box::new(object.into()))),
    };
    world.apply_change(&change, 0);
}

fn swarm(id: &str) -> World {
    let mut world = World::default();
    put(
        &mut world,
        Cluster {
            meta: Some(meta(id)),
            ..Cluster::default()
        },
    );
    world
}

fn meta(id: &str) -> Meta {
    Meta {
        id: id.into(),
        ..Meta::default()
    }
}

fn network(id: &str, subnets: Vec<Subnet>) -> Network {
    Network {
        meta: Some(meta(id)),
        subnets,
        ..Network::default()
    }
}

/// Returns a network's subnets and gateways as text.
fn given(world: &World, spec: &NetworkSpec) -> Result<Vec<String>> {
    validate(spec)?;
    let subnets = allocate_subnets(world, spec)?.into_iter();
    Ok(subnets
        .map(|s| format!("{} {}", s.subnet, s.gateway))
        .collect())
}

#[test]
fn ipv6_is_opt_in_except_for_published_ports() {
    let world = swarm("c");
    assert_eq!(given(&world, &spec(&[])).unwrap().len(), 1);
    let asked = NetworkSpec {
        ipv6: true,
        ..spec(&[])
    };
    for spec in [&asked, &default_ingress_spec()] {
        let all = given(&world, spec).unwrap();
        assert_eq!(all[0], "10.0.0.0/20 10.0.0.1");
        assert!(
            all[1].starts_with("fd") && all[1].contains("::/64 "),
            "{all:?}"
        );
    }
    // Subnets of both families in either order, and of one family alone.
    let both = ["2001:db8:1::/64 2001:db8:1::1", "10.9.0.0/24 10.9.0.1"];
    let said = given(&world, &spec(&["2001:db8:1::/64", "10.9.0.0/24"])).unwrap();
    assert_eq!(said, [both[1], both[0]]);
    let said = given(&world, &spec(&["2001:db8:1::/64"])).unwrap();
    assert_eq!(said, ["10.0.0.0/20 10.0.0.1", both[0]]);
}

#[test]
fn invalid_subnet_error_names_the_field() {
    let world = swarm("c");
    for (subnets, field) in [
        (&["fd00::5/64"][..], "spec.subnets[0].subnet"),
        (&["fd00::/127"], "spec.subnets[0].subnet"),
        (&["fe80::/64"], "spec.subnets[0].subnet"),
        (&["::ffff:10.0.0.0/104"], "spec.subnets[0].subnet"),
        (&["fd00::"], "spec.subnets[0].subnet"),
        (
            &["fd00::/64", "10.9.0.0/24", "fd01::/64"],
            "spec.subnets[2]",
        ),
        (&["fd00::/120", "10.9.0.0/20"], "spec.subnets[0].subnet"),
    ] {
        assert_eq!(
            given(&world, &spec(subnets)).unwrap_err().field,
            field,
            "{subnets:?}"
        );
    }
    let wanted = Subnet {
        gateway: "fd01::1".into(),
        ..subnet("fd00::/64")
    };
    assert_eq!(
        canonicalize_subnet("s", &wanted).unwrap_err().field,
        "s.gateway"
    );
}

#[test]
fn ipv6_subnets_are_unique_per_swarm_and_network() {
    let mut world = swarm("c");
    let wanted = NetworkSpec {
        ipv6: true,
        ..spec(&[])
    };
    let other = given(&swarm("d"), &wanted).unwrap();
    let mut seen = BTreeSet::new();
    for n in 0..4 {
        let subnets = allocate_subnets(&world, &wanted).unwrap();
        assert!(seen.insert(subnets[1].subnet.clone()));
        assert!(!other[1].starts_with(&subnets[1].subnet));
        put(&mut world, network(&format!("n{n}"), subnets));
    }
    let first = seen.first().unwrap().clone();
    let error = given(&world, &spec(&[&first])).unwrap_err();
    assert!(error.message.contains("overlaps"), "{error}");
    // A larger subnet that an operator named is avoided as a whole.
    let site = format!("{}/56", first.split('/').next().unwrap());
    let mut world = swarm("c");
    put(
        &mut world,
        network("n", vec![subnet("10.0.0.0/20"), subnet(&site)]),
    );
    let next = allocate_subnets(&world, &wanted).unwrap();
    assert!(next[1].subnet.ends_with(":100::/64"), "{next:?}");
}

proptest! {
    /// Every address has its counterpart in the other family, and no two owners share one.
    #[test]
    fn addresses_are_allocated_in_dual_stack_pairs(
        first in 0_u32..250, second in 0_u32..250,
        gateway in 1_u32..250, range in any::<bool>(),
    ) {
        let ipv4 = super::super::subnet::canonicalize_subnet("s", &subnet("10.9.0.0/24")).unwrap();
        let wanted = Subnet {
            gateway: format!("fd00::{gateway:x}"),
            range: if range { "fd00::100/120".into() } else { String::new() },
            ..subnet("fd00::/64")
        };
        let ipv6 = canonicalize_subnet("s", &wanted).unwrap();
        let network = network("n", vec![ipv4, ipv6]);
        let room = AddressRange::for_network(&network).unwrap();
        let base = room.first - 1;
        let one = dual_stack_addrs(&network, base + first);
        let other = dual_stack_addrs(&network, base + second);
        prop_assert_eq!(one.len(), 2);
        prop_assert_eq!(one[0] == other[0], one[1] == other[1]);
        let within: Ipv6Net = if range { "fd00::100/120" } else { "fd00::/64" }.parse().unwrap();
        let addr: Ipv6Addr = one[1].parse().unwrap();
        prop_assert!(within.contains(&addr));
        let is_gateway = addr == wanted.gateway.parse::<Ipv6Addr>().unwrap();
        prop_assert!(!(is_gateway && room.contains(base + first)));
    }
}
