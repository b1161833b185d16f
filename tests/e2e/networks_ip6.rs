//! Networks have the same features with IPv6 as with IPv4, also between IPv6-only hosts.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;

use crate::lab::Lab;
use crate::networks::ask;
use crate::view::{CONVERGE, Container};
use crate::wait::eventually;

impl Lab {
    /// Returns the IPv6 address of `host`.
    pub fn ip6(&self, host: usize) -> String {
        self.named("ip6", host)
    }

    /// Returns the IPv6 address of this machine, as the hosts reach it.
    pub fn gateway6(&self) -> Ipv6Addr {
        let host: Ipv6Addr = self.ip6(1).parse().unwrap();
        (u128::from(host) & !0xffff | 1).into()
    }

    /// Resolves a name to IPv6 addresses within a container. The error is the resolver's
    /// output.
    fn resolved6(&self, from: &Container, name: &str) -> Result<BTreeSet<Ipv6Addr>, String> {
        let ask = format!("nslookup -type=aaaa {name} 2>&1; echo exit $?");
        let said = self.docker(from.host, &["exec", &from.id, "sh", "-c", &ask]);
        if !said.contains("exit 0") {
            return Err(said);
        }
        let answers = said.lines().skip_while(|line| !line.starts_with("Name:"));
        let addresses = answers.filter_map(|line| line.strip_prefix("Address:"));
        Ok(addresses
            .filter_map(|addr| addr.trim().parse().ok())
            .collect())
    }
}

#[test]
fn dual_stack_networks_work_on_ipv6_only_hosts() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    hosts_may_know_each_other_by_ipv6_alone(&lab);
    tasks_have_an_address_of_each_family_and_names_lead_to_both(&lab);
}

fn tasks_have_an_address_of_each_family_and_names_lead_to_both(lab: &Lab) {
    let subnets = ["--subnet", "fd00:77::/64", "--subnet", "10.77.0.0/24"];
    lab.ok(
        1,
        &[&["network", "create", "--ipv6"][..], &subnets, &["back"]].concat(),
    );
    lab.ok(1, &["network", "create", "--ipv6", "other"]);
    lab.ok(1, &["network", "create", "old"]);
    let web = lab.create_web("web", 2, &["--network", "back"]);
    let other = lab.create_web("other", 1, &["--network", "other"]);
    lab.create_web("plain", 1, &["--network", "old"]);
    let both = lab.create_web("both", 1, &["--network", "old", "--network", "back"]);

    let tasks = eventually(CONVERGE, "both tasks are found", || {
        let found = lab.resolved6(&web[0], "tasks.web")?;
        if found.len() == 2 {
            Ok(found)
        } else {
            Err(format!("{found:?}"))
        }
    });
    let own = eventually(CONVERGE, "the service has an address", || {
        let found = lab.resolved6(&web[0], "web")?;
        found.first().copied().ok_or("there is none".to_owned())
    });
    assert!(own.to_string().starts_with("fd00:77::"), "{own}");
    for from in &web {
        for addr in &tasks {
            eventually(CONVERGE, "they reach each other", || {
                lab.ask_from(from, &addr.to_string())
            });
        }
        eventually(CONVERGE, "one address for both of them", || {
            let answer = || lab.ask_from(from, &own.to_string());
            let answers: Result<BTreeSet<String>, String> =
                (0..4).map(|_| Ok(answer()?.task)).collect();
            let answers = answers?;
            (answers.len() == 2)
                .then_some(())
                .ok_or(format!("{answers:?}"))
        });
    }
    // Reverse DNS lookups work, too.
    let ask = format!("nslookup {own} 2>&1");
    eventually(CONVERGE, "the address has a name", || {
        let said = lab.try_docker(web[0].host, &["exec", &web[0].id, "sh", "-c", &ask]);
        let is_named = said.out.contains("web.back");
        is_named.then_some(()).ok_or(said)
    });
    // Networks are isolated from each other.
    for addr in tasks.iter().chain([&own]) {
        let got = lab.ask_from(&other[0], &addr.to_string());
        assert!(got.is_err(), "{addr} from another network: {got:?}");
    }
    // A name without IPv6 addresses gives an empty answer, not an error.
    let plain = eventually(CONVERGE, "it is answered", || {
        lab.resolved6(&both[0], "plain")
    });
    assert_eq!(plain, BTreeSet::new());

    let format = "{{range .IPAM.Config}}{{.Subnet}} {{end}}{{.EnableIPv6}}";
    let said = lab.ok(1, &["network", "inspect", "--format", format, "back"]);
    assert_eq!(said.trim(), "10.77.0.0/24 fd00:77::/64 true");
}

/// Asks at port 8080 of all hosts, where `all` tasks of `web` answer.
pub fn published_ports_are_served_by_ipv6_to_hosts_too(lab: &Lab, all: &[&str]) {
    for host in lab.hosts() {
        let server = format!("[{}]:8080", lab.ip6(1));
        let ask = format!("timeout 5 busybox wget -q -O - http://{server}/cgi-bin/index.cgi");
        eventually(CONVERGE, "a host is a client, too", || {
            let said = lab.try_run(&["exec", &host.to_string(), "sh", "-c", &ask]);
            let is_answered = said.out.contains("Hello from web-");
            is_answered.then_some(()).ok_or(said)
        });
    }
    // Foreign changes to the kernel's network state are reverted.
    lab.inside(3, &["nft", "delete", "table", "ip6", "skep"]);
    lab.inside(
        3,
        &["ip", "-6", "route", "flush", "table", "main", "proto", "94"],
    );
    lab.until_answered(&format!("[{}]:8080", lab.ip6(3)), all);

    // Host-mode port: open on the task's host only.
    let host_port = ["--publish", "mode=host,published=8090,target=80"];
    let own = lab.create_web("own", 1, &host_port);
    let server = format!("[{}]:8090", lab.ip6(own[0].host));
    eventually(CONVERGE, "a port of one host", || ask(&server));
}

fn hosts_may_know_each_other_by_ipv6_alone(lab: &Lab) {
    let (first, second) = (lab.ip6(1), lab.ip6(2));
    let listen = ["--listen-addr", "[::]:2377"];
    let init = ["swarm", "init", "--advertise-addr", &first];
    lab.ok(1, &[&init[..], &listen].concat());
    let token = lab.token("worker");
    let remote = format!("[{first}]:2377");
    let join = [
        "swarm",
        "join",
        "--token",
        &token,
        "--advertise-addr",
        &second,
        &remote,
    ];
    lab.ok(2, &join);
    lab.until_ready(2);
    lab.ok(1, &["network", "create", "--ipv6", "wide"]);
    // Blocks the tunnel between the hosts before their first contact.
    let closed = ["-p", "udp", "--dport", "4789", "-j", "DROP"];
    lab.inside(2, &[&["ip6tables", "-I", "INPUT"][..], &closed].concat());
    let web = lab.create_web("far", 2, &["--network", "wide", "--publish", "8080:80"]);
    assert_ne!(web[0].host, web[1].host);
    eventually(CONVERGE, "every node is told of it", || {
        let said = lab.skep(1, &["network", "check"]);
        let is_said = said.code == 1 && said.out.matches("4789").count() == 2;
        is_said.then_some(()).ok_or(said.to_string())
    });
    lab.inside(2, &[&["ip6tables", "-D", "INPUT"][..], &closed].concat());
    for (from, to) in [(0, 1), (1, 0)] {
        let addr = lab.addr_on(&web[to], "wide");
        eventually(CONVERGE, "tasks reach each other", || {
            lab.ask_from(&web[from], &addr)
        });
    }
    for host in lab.hosts() {
        lab.until_answered(&format!("[{}]:8080", lab.ip6(host)), &["far-1", "far-2"]);
        lab.until_answered(&format!("{}:8080", lab.ip(host)), &["far-1", "far-2"]);
    }
    eventually(CONVERGE, "nothing is found to be wrong", || {
        let said = lab.skep(1, &["network", "check"]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
}
