//! Published ports: the chains that they share, and the changes that rewrite them.

use super::*;

fn port(protocol: PortProtocol, published_port: u32, target_port: u32) -> PortConfig {
    PortConfig {
        protocol: protocol.into(),
        published_port,
        target_port,
        ..PortConfig::default()
    }
}

fn tcp(published_port: u32, target_port: u32) -> PortConfig {
    port(PortProtocol::Tcp, published_port, target_port)
}

/// Returns the network tables with `service` alone.
fn with(service: Backends) -> NetworkTables {
    NetworkTables {
        backends: vec![service],
        ..network_tables()
    }
}

fn with_ports(ports: &[PortConfig]) -> NetworkTables {
    with(Backends {
        ports: ports.to_vec(),
        ..published()
    })
}

/// Returns the chain of each element of a map of published ports.
fn chains(rules: &Ruleset, map: &'static str) -> Vec<String> {
    let elements = rules.elements_in_set(Table::Ip, map);
    elements
        .map(|(key, chain)| format!("{key}: {}", chain.trim_start_matches("goto ")))
        .collect()
}

/// Returns a service that publishes `ports` UDP ports, with `tasks` tasks on another host.
fn range(ports: u32, tasks: u8) -> Backends {
    let udp = |number| port(PortProtocol::Udp, number, number);
    let task = |n| endpoint(&format!("task{n:03}"), &format!("10.0.0.{n}"), "there");
    Backends {
        ports: (10_000..10_000 + ports).map(udp).collect(),
        ..backends("ingress", "web", (10..10 + tasks).map(task).collect())
    }
}

#[test]
fn rule_count_is_linear_in_ports_plus_tasks() {
    let elements = |ports, tasks| {
        let script = planner()
            .plan_full_state(&tables(with(range(ports, tasks))))
            .rules
            .recreate_script();
        let chains = script.matches("add chain ip skep port_").count();
        assert_eq!(chains, 1, "{ports} ports, {tasks} tasks");
        script.matches(" : ").count()
    };
    assert_eq!(elements(1000, 100) - elements(1, 2), 999 + 98);

    let word = NetworkTables {
        revision: 2,
        backends: vec![range(1000, 99)],
        ..NetworkTables::default()
    };
    let (script, _) = change(with(range(1000, 100)), word);
    let of_task = "delete element ip skep returning { 10.78.0.11 . 10.0.0.109 }";
    let verbs: Vec<&str> = script
        .lines()
        .filter(|line| *line != of_task)
        .map(|line| line.split(" ip ").next().unwrap())
        .collect();
    assert_eq!(verbs, ["flush chain", "add rule"], "{script}");
}

#[test]
fn ports_with_the_same_target_share_a_chain() {
    let udp = port(PortProtocol::Udp, 9000, 9000);
    let to_80 = (8080..8084).map(|number| tcp(number, 80));
    let same = (9000..9004).map(|number| tcp(number, number));
    let ports: Vec<PortConfig> = to_80.chain(same).chain([udp]).collect();
    let rules = planner().plan_full_state(&tables(with_ports(&ports))).rules;
    assert_eq!(
        chains(&rules, "published"),
        [
            "17 . 9000: port_17_9000",
            "6 . 8080: port_6_8080",
            "6 . 8081: port_6_8080",
            "6 . 8082: port_6_8080",
            "6 . 8083: port_6_8080",
            "6 . 9000: port_6_9000",
            "6 . 9001: port_6_9000",
            "6 . 9002: port_6_9000",
            "6 . 9003: port_6_9000",
        ]
    );
    let script = rules.recreate_script();
    for rule in [
        "port_6_8080 meta l4proto 6 dnat to numgen inc mod 2 \
         map { 0 : 10.0.0.5 . 80, 1 : 10.0.0.6 . 80 }",
        "port_6_9000 meta l4proto 6 dnat to numgen inc mod 2 map { 0 : 10.0.0.5, 1 : 10.0.0.6 }",
        "port_17_9000 meta l4proto 17 dnat to numgen inc mod 2 map { 0 : 10.0.0.5, 1 : 10.0.0.6 }",
    ] {
        assert!(script.contains(rule), "{rule}\n{script}");
    }
}

#[test]
fn remapped_port_range_shares_a_chain() {
    let elements = |ports, tasks| {
        let mut service = range(ports, tasks);
        let shifted = service.ports.iter_mut();
        shifted.for_each(|port| port.target_port -= 3000);
        let script = planner()
            .plan_full_state(&tables(with(service)))
            .rules
            .recreate_script();
        assert_eq!(script.matches("add chain ip skep port_").count(), 1);
        script.matches(" : ").count()
    };
    assert_eq!(elements(1000, 100) - elements(4, 2), 2 * 996 + 98);

    let range = (8000..8004).map(|number| tcp(number, number + 1000));
    let ports: Vec<PortConfig> = range.chain([tcp(80, 9000), tcp(81, 9001)]).collect();
    let script = planner()
        .plan_full_state(&tables(with_ports(&ports)))
        .rules
        .recreate_script();
    for rule in [
        "port_6_8000 meta l4proto 6 dnat to numgen inc mod 2 map { 0 : 10.0.0.5, 1 : 10.0.0.6 } \
         : th dport map { 8000 : 9000, 8001 : 9001, 8002 : 9002, 8003 : 9003 } comment",
        "port_6_81 meta l4proto 6 dnat to numgen inc mod 2 \
         map { 0 : 10.0.0.5 . 9001, 1 : 10.0.0.6 . 9001 } comment",
    ] {
        assert!(script.contains(rule), "{rule}\n{script}");
    }
}

#[test]
fn small_port_sets_get_one_chain_per_port() {
    let ports = [tcp(80, 80), tcp(443, 443)];
    let rules = planner().plan_full_state(&tables(with_ports(&ports))).rules;
    let apart = ["6 . 443: port_6_443", "6 . 80: port_6_80"];
    assert_eq!(chains(&rules, "published"), apart);
}

#[test]
fn ports_route_only_to_tasks_that_publish_them() {
    let mut updated = published();
    updated.ports = vec![tcp(9000, 9000), tcp(9001, 9001), tcp(9002, 9002)];
    updated.endpoints[1].ports = vec![tcp(9001, 9001), tcp(9002, 80)];
    let script = planner()
        .plan_full_state(&tables(with(updated)))
        .rules
        .recreate_script();
    for rule in [
        "port_6_9000 meta l4proto 6 dnat to 10.0.0.5 comment",
        "port_6_9001 meta l4proto 6 dnat to numgen inc mod 2 map { 0 : 10.0.0.5, 1 : 10.0.0.6 }",
        "port_6_9002 meta l4proto 6 dnat to numgen inc mod 2 \
         map { 0 : 10.0.0.5 . 9002, 1 : 10.0.0.6 . 80 }",
    ] {
        assert!(script.contains(rule), "{rule}\n{script}");
    }
}

#[test]
fn address_bound_ports_each_have_a_stable_chain() {
    let bound = |number| PortConfig {
        bind: "192.0.2.7".into(),
        ..tcp(number, number)
    };
    let own = |number: u32| format!("port_6_{number}_{}", nftables::short_digest("192.0.2.7"));
    let all = [9000, 9001, 9002, 9003];
    let told = with_ports(&all.map(bound));
    let rules = planner().plan_full_state(&tables(told.clone())).rules;
    let lasting = all.map(|n| format!("192.0.2.7 . 6 . {n}: {}", own(n)));
    assert_eq!(chains(&rules, "bound"), lasting);
    let script = rules.recreate_script();
    let onward = format!("{} goto {} comment", own(9001), own(9000));
    assert!(script.contains(&onward), "{script}");

    // No chain goes before those that lead to it are empty.
    let word = NetworkTables {
        revision: 2,
        remove_backends: vec![published().key.unwrap()],
        ..NetworkTables::default()
    };
    let (script, _) = change(told, word);
    let ends: Vec<&str> = script.lines().rev().take(8).collect();
    let of = |verb: &str| all.map(|n| format!("{verb} chain ip skep {}", own(n)));
    let (mut deleted, mut flushed) = (of("delete"), of("flush"));
    deleted.reverse();
    flushed.reverse();
    assert_eq!(ends, [deleted, flushed].concat());
}

#[test]
fn proxy_knows_only_the_tasks_of_its_own_ports() {
    let announced = |port: PortConfig| PortConfig {
        proxy_protocol: 2,
        ..port
    };
    let ports = [
        tcp(80, 80),
        announced(tcp(443, 443)),
        announced(tcp(8443, 443)),
    ];
    let tables = tables(with_ports(&ports));
    let rules = planner().plan_full_state(&tables).rules;
    let redirect = "port_6_8443 meta l4proto 6 redirect to :24790";
    assert!(
        rules.recreate_script().contains(redirect),
        "{}",
        rules.recreate_script()
    );
    let key = ("ingress".to_owned(), "web".to_owned());
    let proxied = ServiceOnNetwork::from_tables(&tables, &key)
        .unwrap()
        .proxied_ports("here");
    let tasks: Vec<_> = proxied
        .iter()
        .map(|(port, (_, to))| (*port, to.len()))
        .collect();
    assert_eq!(tasks, [(443, 2), (8443, 2)]);
}
