use std::collections::BTreeSet;

use skep_proto::v1::{
    Encryption, EndpointMode, EndpointSpec, Kind, Network, NetworkAttachment, NetworkSpec,
    NodeState, PortConfig, ServiceSpec, Subnet, Task, TaskState,
};

use crate::planner::testing::{Lab, meta, restart_policy_mut};

pub(super) fn network(lab: &mut Lab, name: &str, subnet: &str) {
    lab.put(Network {
        meta: Some(meta(name)),
        spec: Some(NetworkSpec {
            name: name.to_owned(),
            ingress: name == "ingress",
            ..NetworkSpec::default()
        }),
        subnets: vec![Subnet {
            subnet: subnet.to_owned(),
            gateway: subnet
                .replace(".0/", ".1/")
                .split('/')
                .next()
                .unwrap()
                .to_owned(),
            ..Subnet::default()
        }],
        ..Network::default()
    });
}

pub(super) fn on(networks: &[&str]) -> impl FnOnce(&mut ServiceSpec) {
    let attachments = networks.iter().map(|&network| NetworkAttachment {
        network: network.to_owned(),
        ..NetworkAttachment::default()
    });
    let attachments = attachments.collect();
    |spec| {
        restart_policy_mut(spec).delay_ns = Some(0);
        spec.task.get_or_insert_default().networks = attachments;
    }
}

fn publishing(spec: &mut ServiceSpec) {
    spec.endpoint = Some(EndpointSpec {
        ports: vec![PortConfig {
            target_port: 80,
            ..PortConfig::default()
        }],
        ..EndpointSpec::default()
    });
}

pub(super) fn addr(task: &Task, network: &str) -> String {
    let on = task.addresses.iter().find(|a| a.network_id == network);
    on.unwrap().addrs[0].clone()
}

pub(super) fn own(lab: &Lab, service: &str) -> Vec<String> {
    let service = lab.world.service(service).unwrap();
    let addresses = service.virtual_addresses.iter();
    addresses.map(|a| a.network_id.clone()).collect()
}

#[test]
fn addresses_are_allocated_together_with_placement() {
    let mut lab = Lab::new(3);
    network(&mut lab, "back", "10.9.0.0/24");
    network(&mut lab, "ingress", "10.8.0.0/24");
    lab.add_service("web", 4, |spec| {
        on(&["back"])(spec);
        publishing(spec);
    });
    lab.decide();
    assert_eq!(own(&lab, "web"), ["back", "ingress"]);
    assert_eq!(
        lab.world.service("web").unwrap().ports[0].published_port,
        30_000
    );
    let tasks = lab.live_tasks("web");
    for network in ["back", "ingress"] {
        let addrs: BTreeSet<String> = tasks.iter().map(|t| addr(t, network)).collect();
        assert_eq!(addrs.len(), 4, "{addrs:?}");
    }
    assert!(tasks.iter().all(|t| t.state() == TaskState::Assigned));
}

#[test]
fn service_without_networks_gets_no_addresses() {
    let mut lab = Lab::new(1);
    network(&mut lab, "ingress", "10.8.0.0/24");
    lab.add_service("web", 2, |_| {});
    lab.decide();
    assert!(own(&lab, "web").is_empty());
    let puts = lab.last.changes.iter().filter(|c| {
        use skep_proto::v1::{change::Change, object::Object};
        matches!(&c.change, Some(Change::Put(o)) if matches!(o.object, Some(Object::Service(_))))
    });
    assert_eq!(puts.count(), 0, "the service is not written once more");
    assert!(lab.live_tasks("web").iter().all(|t| t.addresses.is_empty()));
}

#[test]
fn allocated_port_survives_other_port_changes() {
    let mut lab = Lab::new(1);
    network(&mut lab, "ingress", "10.8.0.0/24");
    fn with(targets: &'static [(u32, u32)]) -> impl Fn(&mut ServiceSpec) {
        let port = |(target_port, published_port): &(u32, u32)| PortConfig {
            target_port: *target_port,
            published_port: *published_port,
            ..PortConfig::default()
        };
        move |spec| {
            let endpoint = spec.endpoint.get_or_insert_default();
            endpoint.ports = targets.iter().map(port).collect();
        }
    }
    let numbers = |lab: &mut Lab| -> Vec<u32> {
        lab.decide();
        let ports = &lab.world.service("web").unwrap().ports;
        ports.iter().map(|port| port.published_port).collect()
    };
    lab.add_service("other", 1, with(&[(80, 30_001)]));
    lab.add_service("web", 1, with(&[(80, 0), (80, 0), (90, 0)]));
    assert_eq!(numbers(&mut lab), [30_000, 30_002, 30_003]);
    lab.update_spec("web", false, with(&[(70, 0), (80, 0), (90, 0), (91, 0)]));
    assert_eq!(numbers(&mut lab), [30_002, 30_000, 30_003, 30_004]);
    // A number that the user has chosen for another port is lost to the one that had it.
    lab.update_spec("web", false, with(&[(80, 0), (90, 0), (92, 30_000)]));
    assert_eq!(numbers(&mut lab), [30_002, 30_003, 30_000]);
}

#[test]
fn address_is_held_until_task_ends_then_cools_down() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/24");
    lab.add_service("web", 1, on(&["back"]));
    lab.run_workers();
    let first = lab.task("web", 1);
    let number = |task: &Task| u32::from(addr(task, "back").parse::<std::net::Ipv4Addr>().unwrap());
    lab.set_node_state(&first.node_id, NodeState::Down);
    lab.decide();
    let second = lab.task("web", 1);
    assert_ne!(number(&second), number(&first));
    assert!(lab.world.addresses().next_free(&room(), number(&first)) != Some(number(&first)));
    lab.set_node_state(&first.node_id, NodeState::Ready);
    lab.run_workers();
    assert_eq!(
        lab.world.addresses().next_free(&room(), number(&first)),
        Some(number(&first)),
        "its node has let it go"
    );
    lab.report(&second, TaskState::Failed);
    lab.decide();
    let third = lab.task("web", 1);
    assert!(number(&third) > number(&second), "the others come first");
}

fn room() -> crate::state::network::AddressRange {
    crate::state::network::AddressRange::for_subnet(&Subnet {
        subnet: "10.9.0.0/24".into(),
        gateway: "10.9.0.1".into(),
        ..Subnet::default()
    })
    .unwrap()
}

#[test]
fn exhausted_network_is_reported_and_recovers() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/29");
    // Six addresses: the gateway's, the service's virtual one, and four for tasks.
    lab.add_service("web", 6, on(&["back"]));
    lab.decide();
    let waits = |lab: &Lab| {
        let tasks = lab.live_tasks("web");
        tasks
            .into_iter()
            .filter(|t| t.node_id.is_empty())
            .collect::<Vec<_>>()
    };
    assert_eq!(waits(&lab).len(), 2);
    for task in waits(&lab) {
        assert_eq!(
            task.verdict.unwrap().summary,
            "network back has no free addresses: all 5 are in use"
        );
    }
    lab.run_workers();
    lab.scale("web", 4);
    lab.run_workers();
    assert!(waits(&lab).is_empty());
    lab.scale("web", 5);
    lab.run_workers();
    assert_eq!(waits(&lab).len(), 1);
    // Tasks of a global service wait individually, because each is pinned to its node.
    lab.add_service("agent", 0, |spec| {
        on(&["back"])(spec);
        crate::planner::testing::make_global(spec);
    });
    lab.run_workers();
    assert!(own(&lab, "agent").is_empty(), "its name leads to its tasks");
    lab.scale("web", 1);
    lab.run_workers();
    assert_eq!(own(&lab, "agent"), ["back"]);
    let agents = lab.live_tasks("agent");
    assert!(
        agents.iter().any(|t| t.state() == TaskState::Running),
        "{agents:?}"
    );
}

#[test]
fn service_keeps_its_address_while_old_tasks_remain() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/24");
    network(&mut lab, "front", "10.8.0.0/24");
    lab.add_service("web", 2, on(&["back"]));
    lab.run_workers();
    lab.update_spec("web", true, on(&["front"]));
    lab.decide();
    assert_eq!(own(&lab, "web"), ["back", "front"]);
    for _ in 0..10 {
        lab.run_workers();
        lab.advance_time(10 * crate::planner::testing::SECOND);
    }
    assert_eq!(own(&lab, "web"), ["front"]);
    lab.update_spec("web", true, |spec| {
        spec.endpoint.get_or_insert_default().mode = EndpointMode::Dnsrr.into();
    });
    lab.decide();
    assert!(own(&lab, "web").is_empty());
}

#[test]
fn removed_network_is_deleted_after_its_last_task() {
    let mut lab = Lab::new(2);
    network(&mut lab, "back", "10.9.0.0/24");
    lab.add_service("web", 2, on(&["back"]));
    lab.run_workers();
    lab.remove(Kind::Service, "web");
    let mut back = (**lab.world.network("back").unwrap()).clone();
    back.removed = true;
    lab.put(back);
    lab.decide();
    assert!(lab.world.network("back").is_some());
    assert!(lab.world.network_named("back").is_none());
    lab.run_workers();
    assert!(lab.world.network("back").is_none());
}

#[test]
fn encrypted_network_requires_encryption_support() {
    let mut lab = Lab::new(3);
    network(&mut lab, "back", "10.9.0.0/24");
    let mut secret = (**lab.world.network("back").unwrap()).clone();
    let spec = secret.spec.get_or_insert_default();
    spec.options.insert("encrypted".to_owned(), String::new());
    lab.put(secret);
    let says = |lab: &mut Lab, node: &str, encryption| {
        let mut node = (**lab.world.node(node).unwrap()).clone();
        node.description.get_or_insert_default().encryption = Some(encryption);
        lab.put(node);
    };
    let why = "there is no wg on this host: install wireguard-tools";
    let cannot = Encryption {
        error: why.to_owned(),
        ..Encryption::default()
    };
    says(&mut lab, "n2", cannot.clone());
    says(&mut lab, "n3", cannot);
    lab.add_service("web", 2, on(&["back"]));
    lab.decide();
    let task = lab.live_tasks("web").remove(0);
    let verdict = task.verdict.as_ref().unwrap();
    assert_eq!(
        verdict.summary,
        "no suitable node: 2 nodes without WireGuard, which encrypted network back requires; \
         1 node without WireGuard, which encrypted network back requires"
    );
    assert_eq!(verdict.refusals[0].remedy, format!("on n2: {why}"));

    let can = Encryption {
        key: vec![1; 32],
        ..Encryption::default()
    };
    says(&mut lab, "n1", can);
    lab.decide();
    let nodes: Vec<String> = lab
        .live_tasks("web")
        .iter()
        .map(|t| t.node_id.clone())
        .collect();
    assert_eq!(nodes, ["n1", "n1"]);
}
