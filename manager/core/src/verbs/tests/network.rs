use skep_proto::Code;

use super::*;
use crate::read::{LiveManagerStatus, list};
use crate::state::network::INGRESS;

fn make(name: &str) -> Verb {
    Verb::CreateNetwork(CreateNetwork {
        spec: Some(NetworkSpec {
            name: name.into(),
            ..NetworkSpec::default()
        }),
    })
}

fn take_away(network: &str) -> Verb {
    Verb::RemoveNetwork(RemoveNetwork {
        network: network.into(),
    })
}

/// Returns the spec of a service on these networks.
fn on(name: &str, networks: &[&str]) -> ServiceSpec {
    let mut spec = spec(name);
    spec.task.as_mut().unwrap().networks = networks
        .iter()
        .map(|&network| NetworkAttachment {
            network: network.into(),
            ..NetworkAttachment::default()
        })
        .collect();
    spec
}

fn term(key: &str, value: &str) -> FilterTerm {
    FilterTerm {
        key: key.into(),
        value: value.into(),
    }
}

fn names(swarm: &Swarm, filters: Vec<FilterTerm>) -> Vec<String> {
    let request = ListRequest {
        kind: Kind::Network.into(),
        filters,
        ..ListRequest::default()
    };
    let found = list(&swarm.world, &LiveManagerStatus::default(), &request).unwrap();
    let mut names: Vec<String> = found
        .objects
        .into_iter()
        .filter_map(|object| match object.object {
            Some(object::Object::Network(network)) => Some(network.name().to_owned()),
            _ => None,
        })
        .collect();
    names.sort();
    names
}

#[test]
fn swarm_starts_with_exactly_one_ingress_network() {
    let mut swarm = Swarm::founded();
    let ingress = swarm.world.ingress().unwrap().clone();
    assert_eq!(ingress.name(), INGRESS);
    assert_eq!(ingress.subnets[0].subnet, "10.0.0.0/20");
    assert_eq!(ingress.subnets[0].gateway, "10.0.0.1");
    let another = Verb::CreateNetwork(CreateNetwork {
        spec: Some(NetworkSpec {
            name: "other".into(),
            ingress: true,
            ..NetworkSpec::default()
        }),
    });
    let error = swarm.err(another.clone());
    assert_eq!(error.code(), Code::Exists);
    assert!(error.message.ends_with("is already present"), "{error}");
    swarm.ok(take_away(INGRESS));
    swarm.ok(another);
    assert_eq!(swarm.world.ingress().unwrap().name(), "other");
}

#[test]
fn network_is_found_by_name_or_id_prefix() {
    let mut swarm = Swarm::founded();
    let made = swarm.ok(make("back"));
    assert_eq!(swarm.err(make("Back")).code(), Code::Exists);
    let references = ["back", "BACK", &made.id, &made.id[..8]];
    for (n, reference) in references.into_iter().enumerate() {
        swarm.ok(create(ServiceSpec {
            name: format!("web-{n}"),
            ..on("x", &[reference])
        }));
    }
    for service in swarm.world.services() {
        let task = service.spec.as_ref().unwrap().task.as_ref().unwrap();
        assert_eq!(task.networks[0].network, made.id);
    }
}

#[test]
fn service_networks_must_exist() {
    let mut swarm = Swarm::founded();
    let error = swarm.err(create(on("web", &["back"])));
    assert_eq!(error.field, "task.networks[0].network");
    assert!(error.hint.contains("skep network create back"), "{error:?}");
    let error = swarm.err(create(on("web", &[INGRESS])));
    assert!(error.message.contains("cannot be explicitly attached"));
    swarm.ok(create(on("web", &["host"])));
}

#[test]
fn removing_a_network_in_use_fails_and_names_its_users() {
    let mut swarm = Swarm::founded();
    swarm.ok(make("back"));
    swarm.ok(create(on("web", &["back"])));
    swarm.ok(create(on("api", &["back"])));
    let error = swarm.err(take_away("back"));
    assert_eq!(error.message, "network back is in use by services api, web");
    assert!(error.hint.contains("--network-rm back api"), "{error:?}");
    for service in ["web", "api"] {
        swarm.ok(Verb::RemoveService(RemoveService {
            service: service.into(),
        }));
    }
    swarm.ok(take_away("back"));
    assert_eq!(swarm.err(take_away("back")).code(), Code::NotFound);
}

#[test]
fn standalone_containers_block_network_removal() {
    let mut swarm = Swarm::founded();
    let made = swarm.ok(Verb::CreateNetwork(CreateNetwork {
        spec: Some(NetworkSpec {
            name: "back".into(),
            attachable: true,
            ..NetworkSpec::default()
        }),
    }));
    let seen = |containers: Vec<AttachedContainer>| {
        Verb::NodeSeen(NodeSeen {
            node_id: NODE.into(),
            description: Some(NodeDescription {
                hostname: "alpha".into(),
                attached: Some(AttachedContainers { containers }),
                ..NodeDescription::default()
            }),
            ..NodeSeen::default()
        })
    };
    let tool = AttachedContainer {
        id: "c1".into(),
        name: "tool".into(),
        network_id: made.id.clone(),
        addrs: vec!["10.0.24.0".into()],
        ..AttachedContainer::default()
    };
    swarm.ok(seen(vec![tool]));
    assert_eq!(swarm.node(NODE).number, 1);
    let error = swarm.err(take_away("back"));
    assert_eq!(
        error.message,
        "network back is in use by container tool on alpha"
    );
    let prune = || Verb::PruneNetworks(PruneNetworks::default());
    assert!(swarm.ok(prune()).related.is_empty());
    swarm.ok(seen(Vec::new()));
    assert_eq!(swarm.ok(prune()).related, ["back"]);
}

#[test]
fn rollback_to_a_removed_network_is_rejected() {
    let mut swarm = Swarm::founded();
    swarm.ok(make("back"));
    swarm.ok(create(on("web", &["back"])));
    let change = |swarm: &Swarm, spec: Option<ServiceSpec>| {
        Verb::UpdateService(UpdateService {
            service: "web".into(),
            version: swarm.service("web").meta().version,
            rollback: spec.is_none(),
            spec,
            ..UpdateService::default()
        })
    };
    swarm.ok(change(&swarm, Some(on("web", &[]))));
    let told = swarm.ok(take_away("back"));
    assert!(told.warnings[0].contains("cannot be rolled back"));
    let error = swarm.err(change(&swarm, None));
    assert!(error.message.contains("which was removed"), "{error}");
}

#[test]
fn networks_are_listed_and_pruned_by_filter() {
    let mut swarm = Swarm::founded();
    for name in ["back", "front", "store_back"] {
        swarm.ok(make(name));
    }
    swarm.ok(create(on("web", &["front"])));
    assert_eq!(
        names(&swarm, vec![term("name", "back")]),
        ["back", "store_back"]
    );
    assert_eq!(names(&swarm, vec![term("dangling", "false")]), ["front"]);
    let prune = |filters| Verb::PruneNetworks(PruneNetworks { filters });
    let never = swarm.ok(prune(vec![term("until", "1")]));
    assert!(never.related.is_empty());
    let none = swarm.ok(prune(vec![term("label", "x")]));
    assert!(none.related.is_empty());
    let pruned = swarm.ok(prune(vec![term("label!", "x")]));
    assert_eq!(pruned.related.len(), 2);
    assert_eq!(names(&swarm, Vec::new()), ["front", INGRESS]);
}

#[test]
fn network_settings_are_fixed_at_swarm_init() {
    let mut swarm = Swarm::founded();
    let with = |swarm: &Swarm, spec: ClusterSpec| {
        Verb::UpdateCluster(UpdateCluster {
            version: swarm.cluster().meta().version,
            spec: Some(spec),
            ..UpdateCluster::default()
        })
    };
    let before = swarm.cluster().spec.unwrap();
    assert_eq!(before.address_pools, ["10.0.0.0/8"]);
    swarm.ok(with(&swarm, ClusterSpec::default()));
    assert_eq!(swarm.cluster().spec.unwrap(), before);
    let other = ClusterSpec {
        data_path_port: 5000,
        ..before
    };
    assert_eq!(swarm.err(with(&swarm, other)).field, "data_path_port");
}

#[test]
fn static_address_must_be_in_subnet_and_unused() {
    let mut swarm = Swarm::founded();
    swarm.ok(Verb::CreateNetwork(CreateNetwork {
        spec: Some(NetworkSpec {
            name: "back".into(),
            attachable: true,
            subnets: vec![Subnet {
                subnet: "10.9.0.0/24".into(),
                reserved: [("printer".to_owned(), "10.9.0.9".to_owned())].into(),
                ..Subnet::default()
            }],
            ..NetworkSpec::default()
        }),
    }));
    let at = |name: &str, vip: &str, addrs: &[&str]| {
        let mut spec = on(name, &["back"]);
        let attachment = &mut spec.task.as_mut().unwrap().networks[0];
        attachment.virtual_addr = vip.into();
        attachment.addrs = addrs.iter().map(|&a| a.to_owned()).collect();
        create(spec)
    };
    swarm.ok(at("db", "10.9.0.4", &["10.9.0.5", "10.9.0.6"]));
    for (vip, addrs, why) in [
        (
            "10.8.0.4",
            &[][..],
            "10.8.0.4 is not a usable address on network back (10.9.0.0/24)",
        ),
        ("10.9.0.255", &[], "is not a usable address on network back"),
        ("10.9.0.1", &[], "is the gateway of network back"),
        ("10.9.0.9", &[], "is reserved on network back for printer"),
        ("10.9.0.130", &[], "reserves for standalone containers"),
        ("10.9.0.4", &[], "is a static address of service db"),
        ("", &["10.9.0.6"], "is a static address of service db"),
    ] {
        let error = swarm.err(at("web", vip, addrs));
        assert!(error.message.contains(why), "{error}");
    }
    let scale = |replicas| {
        Verb::ScaleService(ScaleService {
            service: "db".into(),
            replicas,
        })
    };
    swarm.ok(scale(2));
    let error = swarm.err(scale(3));
    assert!(
        error.message.contains("2 addresses for 3 replicas"),
        "{error}"
    );
    swarm.ok(Verb::RemoveService(RemoveService {
        service: "db".into(),
    }));
    swarm.ok(at("web", "10.9.0.4", &["10.9.0.6"]));
}
