//! Attachable networks: containers run by hand on any host communicate with the swarm's tasks
//! and are found by name.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::docker;
use crate::lab::{IMAGE, Lab, Said};
use crate::view::{CONVERGE, Container, PATIENT};
use crate::wait::eventually;

impl Lab {
    /// Waits until the engines of all hosts have the network, and the hosts know its names.
    #[track_caller]
    fn until_everywhere(&self, network: &str) {
        for host in self.hosts() {
            eventually(CONVERGE, "the network is at every engine", || {
                let said = self.try_docker(host, &["network", "inspect", network]);
                (said.code == 0).then_some(()).ok_or(said.to_string())
            });
        }
        self.until_networks_are_well(1);
    }

    /// Runs a container by hand, directly on a host's engine.
    fn by_hand(&self, host: usize, name: &str, flags: &[&str]) -> Container {
        let run = ["run", "-d", "--name", name, "--hostname", name];
        let id = self.docker(host, &[&run[..], flags, &[IMAGE]].concat());
        Container {
            host,
            id: id.trim().to_owned(),
            name: name.to_owned(),
        }
    }

    /// Returns a web server's page, which names the server and the client's address.
    fn greeted(&self, from: &Container, name: &str) -> Result<String, String> {
        let found = self.resolved(from, name);
        let addr = found.first().ok_or(format!("{name} is nobody"))?;
        let ask = format!(
            "printf 'GET /cgi-bin/index.cgi HTTP/1.0\\r\\n\\r\\n' | nc -w 5 {addr} 80 2>&1; true"
        );
        let said = self.docker(from.host, &["exec", &from.id, "sh", "-c", &ask]);
        let line = said.lines().find(|line| line.starts_with("Hello from "));
        line.map(str::to_owned).ok_or(said)
    }
}

#[test]
fn containers_are_found_by_name_from_every_host() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    containers_run_by_hand_join_attachable_networks_on_every_host(&lab);
    a_host_that_is_started_anew_without_managers_knows_its_networks(&lab);
}

#[test]
fn standalone_containers_resolve_names_whatever_the_engine_forwards() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    // No engine forwards queries to such a resolver through the container's network.
    let resolver = "printf 'nameserver 127.0.0.53\\noptions ndots:2\\n' >/etc/resolv.conf";
    lab.inside(1, &["sh", "-c", resolver]);
    lab.ok(1, &["network", "create", "--attachable", "back"]);
    lab.create("web", 1, &["--network", "name=back,alias=db"]);
    lab.until_running(1, "web", 1);
    lab.docker(1, &["network", "create", "project"]);
    let db = lab.by_hand(1, "db", &["--network", "project"]);
    let app = lab.by_hand(1, "app", &["--network", "back"]);
    let web = lab.until_resolved(&app, "web", 1);
    assert_eq!(lab.resolved(&app, "db"), web);
    assert_eq!(lab.resolved(&db, "web"), BTreeSet::new());

    // Its own project's names come first, and need no daemon.
    let local = lab.resolved(&db, "db");
    assert!(local.len() == 1 && local != web, "{local:?}");
    let until_local = || {
        eventually(CONVERGE, "db is the project's", || {
            let found = lab.resolved(&app, "db");
            (found == local).then_some(()).ok_or(format!("{found:?}"))
        });
    };
    lab.docker(1, &["network", "connect", "project", "app"]);
    until_local();
    lab.run(&["kill-daemon", "1"]);
    until_local();
    lab.run(&["start-daemon", "1"]);
    assert_eq!(lab.until_resolved(&app, "web", 1), web);
    eventually(CONVERGE, "the path is open", || {
        let said = lab.skep(1, &["network", "path", "app", "web:80"]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });

    let pid = lab.docker(1, &["inspect", "--format", "{{.State.Pid}}", "app"]);
    let closed = "add table ip closed
        add chain ip closed out { type filter hook output priority -200; }
        add rule ip closed out udp dport 53 drop";
    lab.inside(1, &["nsenter", "-n", "-t", pid.trim(), "nft", closed]);
    let fault = "container app cannot resolve";
    eventually(CONVERGE, "the check names the container", || {
        let said = lab.skep(1, &["network", "check"]);
        said.out
            .contains(fault)
            .then_some(())
            .ok_or(said.to_string())
    });
    let path = lab.skep(1, &["network", "path", "app", "web"]);
    path.expect_refusal(1, &[fault]);
}

#[test]
fn networks_accept_containers_and_static_addresses() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    dockers_client_at_the_daemon_joins_containers_and_says_where_nobody_may(&lab);
    addresses_that_people_choose_stay_with_their_places(&lab);
}

fn containers_run_by_hand_join_attachable_networks_on_every_host(lab: &Lab) {
    lab.ok(1, &["network", "create", "--attachable", "back"]);
    lab.ok(1, &["network", "create", "closed"]);
    // Creates a single task, so that two hosts have none.
    let on_both = ["--network", "back", "--network", "closed"];
    lab.create("web", 1, &[&on_both[..], PATIENT].concat());
    let web = lab.until_containers(&[1, 2, 3], "web", 1)[0].clone();
    lab.until_everywhere("back");

    // DNS answers a container's first query, even right after its start.
    for host in lab.hosts() {
        let ask = [
            "run",
            "--rm",
            "--network",
            "back",
            IMAGE,
            "sh",
            "-c",
            "nslookup -type=a web",
        ];
        let said = lab.docker(host, &ask);
        assert!(said.contains("Name:"), "host {host}: {said}");
    }

    let on_back = ["--network", "back"];
    let all: Vec<Container> = (1..=4)
        .map(|n| lab.by_hand(1 + n % 3, &format!("tool{n}"), &on_back))
        .collect();
    let alias = ["--network", "back", "--network-alias", "hammer"];
    let named = lab.by_hand(2, "named", &alias);
    let addrs: BTreeSet<String> = all
        .iter()
        .flat_map(|tool| lab.until_resolved(&web, &tool.name, 1))
        .collect();
    assert_eq!(addrs.len(), 4, "no two have the same: {addrs:?}");
    for tool in &all {
        eventually(CONVERGE, "the service answers it", || {
            lab.greeted(tool, "web")
        });
        eventually(CONVERGE, "it answers the task", || {
            lab.greeted(&web, &tool.name)
        });
        let said = eventually(CONVERGE, "containers reach each other", || {
            lab.greeted(tool, "hammer")
        });
        assert!(said.contains("named"), "{said}");
    }

    eventually(CONVERGE, "the network lists them", || {
        let inspect = ["network", "inspect", "--format", "{{json .Containers}}"];
        let said = lab.ok(1, &[&inspect[..], &["back"]].concat());
        let is_listed = |tool: &Container| said.contains(&format!("\"{}\"", tool.name));
        all.iter().all(is_listed).then_some(()).ok_or(said)
    });
    let refused = lab.skep(1, &["network", "rm", "back"]);
    refused.expect_refusal(1, &["in use", "web"]);

    // Networks that are not attachable refuse containers.
    let refused = lab.try_docker(
        web.host,
        &["run", "--rm", "--network", "closed", IMAGE, "true"],
    );
    refused.expect_refusal(125, &["no available IPv4 addresses", "closed"]);

    // DNS entries of a container are removed when it stops, and restored when it starts.
    lab.docker(named.host, &["stop", "-t", "0", "named"]);
    lab.until_resolved(&web, "hammer", 0);
    lab.docker(named.host, &["start", "named"]);
    lab.until_resolved(&web, "hammer", 1);
    lab.docker(named.host, &["network", "disconnect", "back", "named"]);
    lab.until_resolved(&web, "hammer", 0);
    lab.docker(
        named.host,
        &["network", "connect", "--alias", "saw", "back", "named"],
    );
    lab.until_resolved(&web, "saw", 1);

    lab.ok(1, &["service", "rm", "web"]);
    let refused = eventually(CONVERGE, "only containers are left", || {
        let said: Said = lab.skep(1, &["network", "rm", "back"]);
        if said.err.contains("container") {
            Ok(said)
        } else {
            Err(said.to_string())
        }
    });
    refused.expect_refusal(
        1,
        &["in use by container", "docker network disconnect back"],
    );
    for tool in all.iter().chain([&named]) {
        lab.docker(tool.host, &["rm", "-f", &tool.id]);
    }
    eventually(CONVERGE, "the network goes when nobody is on it", || {
        let said = lab.skep(1, &["network", "rm", "back"]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
    eventually(CONVERGE, "and leaves the engines", || {
        let said = lab.try_docker(3, &["network", "inspect", "back"]);
        (said.code != 0).then_some(()).ok_or(said.out)
    });
}

#[test]
fn standalone_containers_survive_all_but_host_loss() {
    let Some(lab) = Lab::swarm(4, 3) else { return };
    lab.ok(1, &["network", "create", "--attachable", "back"]);
    lab.until_everywhere("back");
    // On a busy machine an agent takes longer to restart than the default period allows: then its host
    // counts as down, and its containers have no names.
    lab.ok(1, &["swarm", "update", "--dispatcher-heartbeat", "2s"]);
    let on_back = ["--network", "back"];
    let (here, there) = (
        lab.by_hand(3, "here", &on_back),
        lab.by_hand(4, "there", &on_back),
    );
    eventually(CONVERGE, "they find each other", || {
        lab.greeted(&here, "there")
    });

    // Changes the leader, and restarts an agent.
    lab.run(&["kill-daemon", "1"]);
    lab.run(&["kill-daemon", "4"]);
    lab.run(&["start-daemon", "4"]);
    eventually(CONVERGE, "another manager leads", || {
        let said = lab.skep(2, &["node", "ls"]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
    eventually(CONVERGE, "the agent answers for names again", || {
        lab.greeted(&there, "here")
    });
    for _ in 0..20 {
        lab.greeted(&here, "there").unwrap();
        lab.greeted(&there, "here").unwrap();
        // Paces the requests while the hosts connect to the new leader.
        std::thread::sleep(Duration::from_millis(100));
    }
    let late = lab.by_hand(4, "late", &on_back);
    eventually(CONVERGE, "later ones are found too", || {
        lab.greeted(&here, "late")
    });
    assert_ne!(lab.resolved(&here, "late"), lab.resolved(&here, "there"));
    drop(late);

    lab.run(&["kill", "4"]);
    lab.until_resolved(&here, "there", 0);
    lab.until_resolved(&here, "late", 0);
}

fn dockers_client_at_the_daemon_joins_containers_and_says_where_nobody_may(lab: &Lab) {
    lab.ok(1, &["network", "create", "--attachable", "back"]);
    let closed = lab.ok(1, &["network", "create", "closed"]);
    lab.create("web", 2, &["--network", "back", "--network", "closed"]);
    lab.until_everywhere("back");
    for host in lab.hosts() {
        for network in ["closed", closed.trim()] {
            let run = ["run", "--rm", "--network", network, IMAGE, "true"];
            let refused = docker::docker(lab, host, &run);
            refused.expect_refusal(
                125,
                &["Could not attach to network", "not manually attachable"],
            );
        }
        // Containers can also be attached by the swarm's network id.
        let ls = ["network", "ls", "-q", "--no-trunc", "--filter", "name=back"];
        let id = docker::ok(lab, 1, &ls);
        let run = ["run", "-d", "--network", &id, IMAGE];
        let id = docker::ok(lab, host, &run);
        let tool = Container {
            host,
            id,
            name: String::new(),
        };
        eventually(CONVERGE, "it is on the network", || {
            lab.greeted(&tool, "web")
        });
        docker::ok(lab, host, &["rm", "-f", &tool.id]);
    }
}

fn addresses_that_people_choose_stay_with_their_places(lab: &Lab) {
    lab.ok(
        1,
        &["network", "create", "--subnet", "10.60.0.0/24", "office"],
    );
    let chosen = "name=office,vip=10.60.0.4,ip=10.60.0.50-10.60.0.51";
    lab.create("db", 2, &["--network", chosen]);
    lab.create("desk", 1, &[&["--network", "office"][..], PATIENT].concat());
    let web = lab.until_containers(&[1, 2], "desk", 1)[0].clone();
    let placed = || -> Vec<(String, String)> {
        let all = lab.until_containers(&[1, 2], "db", 2);
        let place = |c: &Container| c.name.split('.').take(2).collect::<Vec<_>>().join(".");
        all.iter()
            .map(|c| (place(c), lab.addr_on(c, "office")))
            .collect()
    };
    let mut before = placed();
    before.sort();
    let expected = [("db.1", "10.60.0.50"), ("db.2", "10.60.0.51")];
    let expected = expected.map(|(place, addr)| (place.to_owned(), addr.to_owned()));
    assert_eq!(before, expected);
    let addr = lab.until_resolved(&web, "db", 1);
    assert_eq!(addr, ["10.60.0.4".to_owned()].into());
    eventually(CONVERGE, "it answers there", || lab.greeted(&web, "db"));

    lab.ok(1, &["service", "update", "--force", "db"]);
    let mut after = placed();
    after.sort();
    assert_eq!(after, expected, "new tasks, at the same places");

    let flag = "name=office,vip=10.60.0.50";
    let refused = lab.skep(1, &["service", "create", "--network", flag, IMAGE]);
    refused.expect_refusal(1, &["10.60.0.50 is a static address of service db"]);
    let refused = lab.skep(1, &["service", "scale", "db=3"]);
    refused.expect_refusal(1, &["2 addresses for 3 replicas"]);
    let flag = "name=office,ip=10.61.0.1";
    let refused = lab.skep(1, &["service", "create", "--network", flag, IMAGE]);
    refused.expect_refusal(
        1,
        &["not a usable address on network office", "10.60.0.0/24"],
    );

    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("compose.yaml");
    let text = "
services:
  mail: {image: IMAGE, networks: {office: {ipv4_address: 10.60.0.60, x-skep: {vip: 10.60.0.61}}}}
networks:
  office: {external: true}
";
    std::fs::write(&path, text.replace("IMAGE", IMAGE)).unwrap();
    lab.ok(
        1,
        &["stack", "deploy", "-c", path.to_str().unwrap(), "post"],
    );
    let mail = &lab.until_containers(&[1, 2], "post_mail", 1)[0];
    assert_eq!(lab.addr_on(mail, "office"), "10.60.0.60");
    let addr = lab.until_resolved(&web, "mail", 1);
    assert_eq!(addr, ["10.60.0.61".to_owned()].into());
}

fn a_host_that_is_started_anew_without_managers_knows_its_networks(lab: &Lab) {
    lab.ok(1, &["network", "create", "inner"]);
    let away = ["--network", "inner", "--constraint", "node.role==worker"];
    let one_each = ["--replicas-max-per-node", "1"];
    lab.create("app", 2, &[&away[..], &one_each, PATIENT].concat());
    let webs = lab.until_containers(&[2, 3], "app", 2);
    let here = webs.iter().find(|web| web.host == 3).unwrap();
    let before = lab.until_resolved(here, "tasks.app", 2);
    lab.run(&["kill-daemon", "1"]);
    lab.run(&["kill-daemon", "3"]);
    lab.inside(3, &["nft", "delete", "table", "ip", "skep"]);
    lab.inside(3, &["ip", "link", "del", "skep0"]);
    lab.run(&["start-daemon", "3"]);
    let after = lab.until_resolved(here, "tasks.app", 2);
    assert_eq!(after, before);
    let there = webs.iter().find(|web| web.host == 2).unwrap();
    eventually(CONVERGE, "the other host is reached", || {
        lab.greeted(
            here,
            &format!("app.{}", there.name.split('.').nth(1).unwrap()),
        )
    });
    eventually(CONVERGE, "the service as well", || lab.greeted(here, "app"));
}
