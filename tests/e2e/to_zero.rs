//! Services that scale to zero while nobody connects, and connections that start them again.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::lab::{IMAGE, Lab};
use crate::networks::{Answer, ask_within};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Timeout for a service to scale to zero; longer than the time that it has to be idle.
const IDLE: Duration = Duration::from_secs(120);
/// Timeout of a client; longer than a busy machine takes to start a task. Hosts hold a connection for
/// no longer either.
const PATIENCE: Duration = Duration::from_secs(60);

fn until_idle(lab: &Lab, host: usize) {
    until_listed(lab, host, "web 0/0 (idle)");
}

/// Waits until `service ls` has a service with these replicas.
fn until_listed(lab: &Lab, host: usize, wanted: &str) {
    eventually(IDLE, wanted, || {
        let format = "{{.Name}} {{.Replicas}}";
        let listed = lab.ok(host, &["service", "ls", "--format", format]);
        let is_listed = listed.lines().any(|line| line == wanted);
        is_listed.then_some(()).ok_or(listed)
    });
}

/// Sends a request and prints how long it took.
fn timed(what: &str, ask: impl FnOnce() -> Result<Answer, String>) -> Answer {
    let start = Instant::now();
    let answer = ask().unwrap();
    println!("{what}: {:?}", start.elapsed());
    answer
}

#[test]
fn the_first_connection_is_held_until_a_task_is_ready() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    lab.ok(1, &["network", "create", "inner"]);
    lab.create("client", 1, &["--network", "inner"]);
    let client = lab.until_containers(&[1, 2, 3], "client", 1).remove(0);
    let flags = ["--publish", "8080:80", "--network", "inner"];
    let idle = ["--scale-min", "0", "--scale-idle", "20s"];
    lab.create_web("web", 1, &[&flags[..], &idle].concat());

    let leader = lab.leader(1);
    let port = |host: usize| format!("{}:8080", lab.ip(host));

    until_idle(&lab, 1);
    let through_leader = port(leader);
    let answer = timed("from outside", || ask_within(&through_leader, PATIENCE));
    assert_eq!(answer.client, lab.gateway(), "the client's own address");
    let who = format!("{} connected to port 8080", lab.gateway());
    eventually(CONVERGE, "who connected is known", || {
        let why = lab.ok(1, &["explain", "web"]);
        let is_known = why.contains(&who) && why.contains("was held for");
        is_known.then_some(()).ok_or(why)
    });

    until_idle(&lab, 1);
    let ask = || lab.ask_from_within(&client, "web", PATIENCE);
    timed("from a container", ask);

    until_idle(&lab, 1);
    // Another one may lead by now.
    let leader = lab.leader(1);
    lab.run(&["kill-daemon", &leader.to_string()]);
    let others = lab.hosts().filter(|host| *host != leader);
    let through: Vec<String> = others.map(port).collect();
    std::thread::scope(|scope| {
        for addr in through.iter().cycle().take(20) {
            scope.spawn(move || timed("one of 20", || ask_within(addr, PATIENCE)));
        }
    });
}

#[test]
fn unservable_connection_is_refused_at_the_timeout() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    let flags = ["--publish", "8080:80", "--constraint", "node.labels.a==b"];
    let idle = ["--scale-min", "0", "--scale-wake-timeout", "3s"];
    lab.create("web", 0, &[&flags[..], &idle].concat());
    until_idle(&lab, 1);
    let addr: SocketAddr = format!("{}:8080", lab.ip(1)).parse().unwrap();
    // Until the host knows of the new service, it refuses connections at once.
    eventually(
        CONVERGE,
        "a connection is held for the time that was set",
        || {
            let start = Instant::now();
            let error = TcpStream::connect_timeout(&addr, PATIENCE).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionRefused, "{error}");
            let took = start.elapsed();
            let was_held = took >= Duration::from_secs(3);
            was_held.then_some(()).ok_or(format!("after {took:?}"))
        },
    );

    let refused = [
        "service",
        "create",
        "--name",
        "none",
        "--scale-min",
        "0",
        "x",
    ];
    let said = lab.skep(1, &refused);
    assert!(
        said.to_string().contains("no connection could wake"),
        "{said}"
    );
}

#[test]
fn only_unused_services_idle_and_releases_are_verified() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    lab.ok(1, &["network", "create", "inner"]);
    let on = |host| format!("node.hostname=={}", lab.name(host));
    let (first, second) = (on(1), on(2));
    let idle = "--network inner --scale-min 0 --scale-idle 20s --scale-wake-timeout 20s";
    let idle: Vec<&str> = idle.split(' ').collect();
    lab.create("client", 1, &["--network", "inner", "--constraint", &first]);
    let client = lab.until_containers(&[1], "client", 1).remove(0);
    let flags = [&idle[..], &["--constraint", &second]].concat();
    let direct = lab.create_web("direct", 1, &flags);
    let addr = lab.addr_on(&direct[0], "inner");
    let visits = format!("for i in $(seq 200); do wget -qO- {addr}; sleep 2; done");
    lab.docker(1, &["exec", "--detach", &client.id, "sh", "-c", &visits]);

    let script = "echo no licence; exit 3";
    let create = ["service", "create", "--detach", "--name", "broken"];
    let command = [IMAGE, "sh", "-c", script];
    let port = ["--publish", "8081:80", "--replicas", "1"];
    lab.ok(1, &[&create[..], &idle, &port, &command].concat());
    lab.create_web("web", 1, &[&idle[..], &["--publish", "8080:80"]].concat());

    until_idle(&lab, 1);
    until_listed(&lab, 1, "broken 0/0 (idle, last start failed)");
    assert_eq!(lab.all_containers("direct"), direct, "it is in use");
    let problems = lab.skep(1, &["explain"]).to_string();
    assert!(problems.contains("exit (3)"), "{problems}");
    let logs = lab.ok(1, &["service", "logs", "broken"]);
    assert!(logs.contains("no licence"), "{logs}");

    let release = ["--entrypoint", "false", "web"];
    lab.ok(1, &[&["service", "update", "-d"], &release[..]].concat());
    eventually(IDLE, "the release is rolled back", || {
        let format = "{{.UpdateStatus.State}}";
        let state = lab.ok(1, &["service", "inspect", "--format", format, "web"]);
        let is_back = state.trim() == "rollback_completed";
        is_back.then_some(()).ok_or(state)
    });
    ask_within(&format!("{}:8080", lab.ip(2)), PATIENCE).unwrap();
}
