//! Isolation between networks, and between tasks and the swarm's own ports.

use crate::lab::Lab;
use crate::view::{CONVERGE, Container};
use crate::wait::eventually;

/// VXLAN network identifier of all tunnels (`worker/src/network/plan/chains.rs`).
const TUNNEL_ID: &str = "0x736b65";

impl Lab {
    /// Returns the UDP datagrams that a container has received.
    fn heard(&self, container: &Container) -> String {
        self.docker(
            container.host,
            &["exec", &container.id, "cat", "/tmp/heard"],
        )
    }

    /// Returns those of `addresses` that answer a container.
    fn reached(&self, from: &Container, addresses: &[String]) -> Vec<String> {
        let addresses = addresses.iter().map(String::as_str);
        let args: Vec<&str> = ["reach"].into_iter().chain(addresses).collect();
        let said = self.traffic_in(from, &args);
        said.expect_ok("asking around");
        said.out.lines().map(str::to_owned).collect()
    }
}

#[test]
fn networks_are_isolated_from_each_other_and_swarm_ports() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    for network in ["front", "back"] {
        lab.ok(1, &["network", "create", network]);
        let flags = ["--network", network, "--replicas-max-per-node", "1"];
        lab.create_talkers(network, 2, &[], &flags);
    }
    // Creates tasks that are attached to none of the swarm's networks.
    lab.create_talkers("plain", 2, &[], &[]);
    let all = |name| lab.until_containers(&[1, 2], name, 2);
    let (front, back, plain) = (all("front"), all("back"), all("plain"));
    let addrs = |service: &str, tasks: &[Container]| {
        let format = "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}";
        let own = lab.ok(1, &["service", "inspect", "--format", format, service]);
        let own = own.trim().split('/').next().unwrap().to_owned();
        let tasks = tasks.iter().map(|task| lab.addr_on(task, service));
        tasks.chain([own]).collect::<Vec<String>>()
    };
    let (front_addrs, back_addrs) = (addrs("front", &front), addrs("back", &back));
    let of = |addrs: &[String], kinds: &[&str]| -> Vec<String> {
        let each = addrs.iter();
        each.flat_map(|addr| kinds.iter().map(move |kind| format!("{kind}:{addr}:80")))
            .collect()
    };
    let both = ["tcp", "udp"];
    for (own, own_addrs, others) in [
        (&front, &front_addrs, &back_addrs),
        (&back, &back_addrs, &front_addrs),
    ] {
        for from in own {
            let own_ones = of(own_addrs, &both);
            eventually(CONVERGE, "its own network answers", || {
                let reached = lab.reached(from, &own_ones);
                (reached == own_ones)
                    .then_some(())
                    .ok_or(format!("{reached:?}"))
            });
            assert_eq!(lab.reached(from, &of(others, &both)), [""; 0], "{from:?}");
        }
    }
    for from in &plain {
        let all = [&front_addrs[..], &back_addrs].concat();
        assert_eq!(lab.reached(from, &of(&all, &both)), [""; 0], "{from:?}");
    }

    // The ports of managers and nodes are closed to tasks on networks.
    let own_ports: Vec<String> = lab
        .hosts()
        .flat_map(|host| [2377, 7946].map(|port| format!("tcp:{}:{port}", lab.ip(host))))
        .collect();
    for from in front.iter().chain(&back) {
        assert_eq!(lab.reached(from, &own_ports), [""; 0], "{from:?}");
    }

    // Forges packets that claim to come from another host's tunnel and a task of the same network.
    // The last datagram is an end marker, before which all others have arrived.
    let target = back.iter().find(|task| task.host == 2).unwrap();
    let [first, second] = [0, 1].map(|n| lab.addr_on(&back[n], "back"));
    let (own, other) = match back[0].host {
        2 => (first, second),
        _ => (second, first),
    };
    let forged = |text: &str| {
        let at = lab.ip(2);
        let args = ["forge", &at, "4789", TUNNEL_ID, &other, &own, text];
        args.map(str::to_owned)
    };
    for from in front.iter().chain(&back).chain(&plain) {
        let args = forged(&format!("forged-by-{}", from.name));
        lab.traffic_in(from, &args.each_ref().map(String::as_str));
    }
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/clients/traffic.py");
    let host = forged("from-the-host");
    eventually(CONVERGE, "what a host sends is heard", || {
        let args = [
            &["/usr/bin/python3", program][..],
            &host.each_ref().map(String::as_str),
        ];
        lab.inside(1, &args.concat());
        let heard = lab.heard(target);
        heard.contains("from-the-host").then_some(()).ok_or(heard)
    });
    let heard = lab.heard(target);
    assert!(!heard.contains("forged"), "{heard}");
}

#[test]
fn tasks_cannot_reach_blocked_hosts() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    lab.ok(1, &["network", "create", "open"]);
    lab.ok(1, &["network", "create", "--internal", "--ipv6", "closed"]);
    // The manager runs no tasks, so the worker is told nothing about it.
    let [open, closed] = ["open", "closed"].map(|network| {
        let flags = ["--network", network, "--constraint", "node.role==worker"];
        lab.create_talkers(network, 1, &[], &flags);
        lab.until_containers(&[2], network, 1).remove(0)
    });
    let flags = ["--network", "host", "--constraint", "node.role==worker"];
    lab.create_talkers("on-host", 1, &[], &flags);
    let format = "{{(index .IPAM.Config 0).Gateway}}";
    let gateway = lab.ok(1, &["network", "inspect", "--format", format, "closed"]);
    let of_host = [
        format!("tcp:{}:80", lab.ip(2)),
        format!("udp:{}:80", lab.ip(2)),
    ];
    let by_name = ["tcp:closed:80".to_owned()];
    for (from, addresses) in [(&open, &of_host[..1]), (&closed, &by_name)] {
        eventually(CONVERGE, "what is open answers", || {
            let reached = lab.reached(from, addresses);
            (reached == addresses)
                .then_some(())
                .ok_or(format!("{reached:?}"))
        });
    }
    let at_gateway = format!("tcp:{}:80", gateway.trim());
    assert_eq!(
        lab.reached(&closed, &[&of_host[..], &[at_gateway]].concat()),
        [""; 0]
    );
    let of_manager = [2377, 7946].map(|port| format!("tcp:{}:{port}", lab.ip(1)));
    assert_eq!(lab.reached(&open, &of_manager), [""; 0]);
}
