//! Tests with a real kernel, in a network namespace.

use skep_proto::v1::{
    Backends, BackendsKey, Endpoint, HostNetwork, NetworkTables, PortConfig, Subnet,
};

use super::*;
use crate::network::host_tests::{Space, runtime};
use crate::network::plan::Planner;
use crate::network::plan::nftables::Chain;
use crate::network::tables::Tables;

/// Returns the kernel's rules for a service with two tasks that publishes these ports: published
/// port, port of the tasks, and what it is bound to.
fn rules(ports: &[(u32, u32, &str)]) -> KernelState {
    let task = |n: u8| Endpoint {
        task_id: format!("task{n}"),
        addrs: vec![format!("10.0.0.{n}")],
        ready: true,
        ..Endpoint::default()
    };
    let port = |(published_port, target_port, bind): &(u32, u32, &str)| PortConfig {
        published_port: *published_port,
        target_port: *target_port,
        bind: (*bind).to_owned(),
        ..PortConfig::default()
    };
    let ingress = HostNetwork {
        id: "ingress".into(),
        ingress: true,
        subnets: vec![Subnet {
            subnet: "10.0.0.0/24".into(),
            ..Subnet::default()
        }],
        ..HostNetwork::default()
    };
    let service = Backends {
        key: Some(BackendsKey {
            network_id: "ingress".into(),
            service_id: "web".into(),
        }),
        endpoints: vec![task(5), task(6)],
        ports: ports.iter().map(port).collect(),
        ..Backends::default()
    };
    let mut tables = Tables::default();
    let told = NetworkTables {
        full: true,
        revision: 1,
        networks: vec![ingress],
        backends: vec![service],
        ..NetworkTables::default()
    };
    tables.apply_change(told).unwrap();
    let mut planner = Planner::new("here");
    planner.ipv6 = ipv6::has_ipv6();
    KernelState {
        rules: planner.plan_full_state(&tables).rules,
        ..KernelState::default()
    }
}

#[test]
fn rejected_rule_is_reported() {
    let error = "/dev/stdin:5:1-3: Error: Could not process rule: Operation not supported";
    let rule = format!("add rule ip skep own {}", "x".repeat(5000));
    let told = first_error_line(&format!("{error}\n{rule}\n^^^\n"));
    assert_eq!(told, format!("{error}, in: {}", &rule[..160]));
    assert_eq!(
        first_error_line("No such device\nCommand failed\n"),
        "No such device"
    );
}

#[test]
fn published_ports_change_in_place() {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("NOT RUN: network namespaces need root");
        return;
    }
    let own = "192.0.2.7";
    let same = |from: u32, bind| (from..from + 4).map(move |port| (port, port, bind));
    let to_80 = |from: u32, bind| (from..from + 4).map(move |port| (port, 80, bind));
    let shifted = |from: u32, bind| (from..from + 4).map(move |port| (port, port + 500, bind));
    let first: Vec<_> = same(7000, "").collect();
    let with = |ports: &mut dyn Iterator<Item = (u32, u32, &'static str)>| {
        let ports: Vec<_> = ports.collect();
        rules(&ports)
    };
    let steps = [
        rules(&first),
        with(&mut same(7001, "").chain([(7005, 80, "")])),
        with(&mut same(7001, own).chain([(7005, 7005, own)])),
        with(&mut same(7000, own).chain([(7004, 80, own)])),
        with(&mut to_80(7000, "eth1").chain([(7004, 80, "")])),
        with(&mut shifted(7000, "")),
        with(&mut shifted(7001, own).chain(shifted(7002, "eth1"))),
        rules(&[]),
    ];
    // An older version has a chain for each port.
    let mut older = rules(&first);
    for (port, ..) in &first {
        let name = format!("port_6_{port}");
        let chain = Chain::new(vec![format!("tcp dport {port} accept")]);
        let (key, way) = (format!("6 . {port}"), format!("goto {name}"));
        older.rules.add_chain(Table::Ip, name, chain);
        older.rules.add_to_map(Table::Ip, "published", key, way);
    }
    let space = Space::new();
    let changes = space.inside(move || {
        runtime().block_on(async {
            replace_state(&KernelState::default(), &older)
                .await
                .unwrap();
            let mut has = older;
            for want in steps {
                apply_diff(&has, &want).await.unwrap();
                let found = ObservedState::read().await.unwrap().rules.unwrap();
                assert_eq!(found.count_differences(&want.rules), 0, "{found:?}");
                has = want;
            }
        });
    });
    changes.join().unwrap();
}
