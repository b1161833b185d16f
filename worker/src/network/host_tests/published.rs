//! Ports that are published as a range under other numbers, or at one address.

use super::*;

#[test]
fn each_port_in_a_range_maps_to_its_own_target() {
    let Some(swarm) = Swarm::new() else { return };
    let port = |published_port| PortConfig {
        published_port,
        target_port: published_port - 9000,
        ..PortConfig::default()
    };
    let mut tables = swarm.tables();
    tables.backends[0].ports = (9078..9083).map(port).collect();
    let both = ["web1", "web2"];
    // The rule for a single task has another form.
    for (revision, tasks, sticky) in [(2, 2, false), (3, 2, true), (4, 1, false)] {
        tables.revision = revision;
        tables.backends[0].sticky = sticky;
        tables.backends[0].endpoints.truncate(tasks);
        swarm.tell(&tables);
        let (host, client) = (&swarm.hosts[2].addr, "10.78.0.99");
        for (host, client) in [
            (host.clone(), client.to_owned()),
            (format!("[{}]", twin(host)), "fd78::99".to_owned()),
        ] {
            let answers = swarm.answers(&swarm.client, &format!("{host}:9080"));
            let possible = both[..tasks].iter();
            let possible: Vec<_> = possible
                .map(|task| format!("{task} sees {client}"))
                .collect();
            assert_eq!(answers.len(), if sticky { 1 } else { tasks }, "{answers:?}");
            assert!(answers.iter().all(|a| possible.contains(a)), "{answers:?}");
            // The tasks listen on port 80 only.
            assert_eq!(swarm.client.ask(&format!("{host}:9081")), None);
        }
    }
}

#[test]
fn address_bound_port_is_reachable_only_there() {
    let Some(swarm) = Swarm::new() else { return };
    let (own, other) = (&swarm.hosts[2].addr, &swarm.hosts[1].addr);
    let port = |bind: String, protocol: PortProtocol, published_port| PortConfig {
        published_port,
        target_port: 80,
        protocol: protocol.into(),
        bind,
        ..PortConfig::default()
    };
    let mut tables = swarm.tables();
    tables.revision = 2;
    tables.backends[0].ports = vec![
        port(own.clone(), PortProtocol::Tcp, 7000),
        port(twin(own), PortProtocol::Tcp, 7000),
        port(own.clone(), PortProtocol::Udp, 7001),
    ];
    swarm.tell(&tables);
    for server in [format!("{own}:7000"), format!("[{}]:7000", twin(own))] {
        assert_eq!(swarm.answers(&swarm.client, &server).len(), 2, "{server}");
        swarm.answers(&swarm.hosts[2].space, &server);
    }
    assert_eq!(swarm.client.ask(&format!("{other}:7000")), None);
    assert_eq!(swarm.client.ask(&format!("{own}:7001")), None, "not by TCP");
}
