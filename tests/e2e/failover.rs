//! Leader failover with little disturbance.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::lab::{IMAGE, Lab, Said};
use crate::view::{CONVERGE, Container, PATIENT};
use crate::wait::eventually;

/// Maximum failover time on a slow and busy machine. A longer one means that a request waited for its
/// timeout of 20 s instead of the new leader. `benches/beside-swarm` measures the usual time.
const NOT_AT_ONCE: Duration = Duration::from_secs(15);

/// Returns the time until a write through `host` is acknowledged. Panics if the swarm does
/// not accept one at all.
fn time_to_write(lab: &Lab, host: usize, name: &str) -> Duration {
    let start = Instant::now();
    lab.ok(
        host,
        &[
            "service",
            "create",
            "--detach",
            "--name",
            name,
            "--replicas",
            "0",
            IMAGE,
        ],
    );
    start.elapsed()
}

fn others(lab: &Lab, gone: usize) -> Vec<usize> {
    lab.hosts().filter(|host| *host != gone).collect()
}

/// Starts the daemon of a manager again, and waits until all managers reach each other.
fn bring_back(lab: &Lab, gone: usize) {
    lab.run(&["start-daemon", &gone.to_string()]);
    for other in others(lab, gone) {
        lab.until_manager(other, gone);
        lab.until_manager(gone, other);
    }
}

#[test]
fn swarm_survives_every_kind_of_manager_failure() {
    let Some(lab) = Lab::supervised(3, 3) else {
        return;
    };
    lab.create("web", 3, PATIENT);
    let web = lab.until_containers(&[1, 2, 3], "web", 3);
    an_interrupted_drill_removes_its_services(&lab);
    the_drill_ends_the_leader_and_counts_what_was_felt(&lab, &web);
    a_killed_leader_is_replaced_at_once_and_no_container_notices(&lab, &web);
    the_partition_drill_checks_both_sides(&lab);
    the_host_drill_moves_the_tasks_of_a_host(&lab);
    a_leader_that_is_told_to_stop_hands_over_first(&lab);
    whatever_is_killed_whenever_what_was_acknowledged_is_there(&lab);
    a_leader_that_is_cut_off_is_replaced_and_steps_down_when_it_is_back(&lab);
    without_a_quorum_writes_wait_out_their_deadline_and_reads_say_why(&lab);
    the_drill_refuses_where_quorum_would_be_lost(&lab);
}

fn an_interrupted_drill_removes_its_services(lab: &Lab) {
    let services = || lab.skep(1, &["service", "ls", "--format", "{{.Name}}"]);
    let mut command = lab.skep_command(1, &["drill", "failover", "--cut", "--rounds", "1000"]);
    let mut drill = command.stdout(Stdio::null()).spawn().unwrap();
    eventually(CONVERGE, "the drill creates services", || {
        let said = services();
        let found = said.out.contains("skep-drill-");
        found.then_some(()).ok_or_else(|| said.to_string())
    });
    let mut interrupt = Command::new("kill");
    interrupt.args(["-INT", &drill.id().to_string()]);
    Said::run(interrupt).expect_ok("the interrupt");
    eventually(CONVERGE, "the drill exits", || {
        let status = drill.try_wait().unwrap();
        status.ok_or_else(|| "it is still running".to_owned())
    });
    assert_eq!(drill.wait().unwrap().code(), Some(130));
    lab.until_ready(3);
    assert_eq!(services().out.trim(), "web");
}

fn the_drill_ends_the_leader_and_counts_what_was_felt(lab: &Lab, web: &[Container]) {
    for how in ["--kill", "--stop", "--cut"] {
        let args = [
            "drill", "failover", how, "--rounds", "2", "--format", "json",
        ];
        // A drill ends only a leader that has led since the drill began.
        let said = eventually(CONVERGE, "nobody else takes the lead before", || {
            let said = lab.skep(1, &args);
            if said.err.contains("this manager is not the leader") {
                Err(said.to_string())
            } else {
                Ok(said)
            }
        });
        said.expect_ok("the drill");
        let report: serde_json::Value = serde_json::from_str(&said.out).unwrap();
        assert_eq!(report["rounds"].as_array().map(Vec::len), Some(2), "{said}");
        assert_eq!(report["writes_lost"], 0, "{said}");
        assert_eq!(report["tasks_changed"], 0, "{said}");
        lab.until_ready(3);
    }
    let leader = lab.leader(1).to_string();
    let own = ["exec", &leader, "skep", "drill", "failover", "--cut"];
    lab.try_run(&own)
        .expect_refusal(1, &["on this host", "another host"]);
    assert_eq!(lab.all_containers("web"), web);
    // The drill removes everything that it created.
    let listed = lab.ok(1, &["service", "ls", "--format", "{{.Name}}"]);
    assert_eq!(listed.trim(), "web");
}

fn a_killed_leader_is_replaced_at_once_and_no_container_notices(lab: &Lab, web: &[Container]) {
    let mut gone = lab.leader(1);
    for round in 0..3 {
        lab.run(&["kill-daemon", &gone.to_string()]);
        let rest = others(lab, gone);
        let took = time_to_write(lab, rest[0], &format!("w{round}"));
        assert!(took < NOT_AT_ONCE, "the next write took {took:?}");
        let leader = lab.leader(rest[1]);
        assert_ne!(leader, gone);
        let listed = lab.ok(rest[1], &["service", "ls", "--format", "{{.Name}}"]);
        assert!(listed.lines().any(|l| l == format!("w{round}")), "{listed}");
        assert_eq!(lab.all_containers("web"), web, "containers run on");

        bring_back(lab, gone);
        lab.until_node(leader, gone, "Status", "Ready");
        lab.until_running(gone, "web", 3);
        assert_eq!(lab.all_containers("web"), web, "it adopts its containers");
        gone = leader;
    }
}

fn the_partition_drill_checks_both_sides(lab: &Lab) {
    let report = eventually(CONVERGE, "a conclusive drill", || {
        let said = lab.skep(1, &["drill", "partition", "--format", "json"]);
        if said.err.contains("is not the leader") || said.err.contains("inconclusive") {
            return Err(said.to_string());
        }
        said.expect_ok("the drill");
        Ok(serde_json::from_str::<serde_json::Value>(&said.out).unwrap())
    });
    for call in ["read", "write", "lookup"] {
        assert_eq!(report["minority"][call], "refused", "{report}");
    }
    assert_eq!(report["caught_up"], true, "{report}");
    lab.until_ready(3);
}

fn the_host_drill_moves_the_tasks_of_a_host(lab: &Lab) {
    // The tasks of `web` wait for a lost host.
    lab.ok(1, &["service", "rm", "web"]);
    lab.until_containers(&[1, 2, 3], "web", 0);
    lab.create("api", 3, &[]);
    let leader = lab.leader(1);
    let lost = others(lab, leader)[0];
    let name = lab.name(lost);
    lab.skep(1, &["drill", "host", "--force", &lab.name(leader)])
        .expect_refusal(1, &["is the leader"]);
    let report = lab.ok(1, &["drill", "host", "--force", "--format", "json", &name]);
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    assert!(report["down_after_ms"].is_number(), "{report}");
    assert!(
        report["tasks"][0]["running_after_ms"].is_number(),
        "{report}"
    );
    lab.until_containers(&[lost], "api", 0);
    lab.until_containers(&others(lab, lost), "api", 3);
    lab.until_ready(3);
}

fn a_leader_that_is_told_to_stop_hands_over_first(lab: &Lab) {
    let gone = lab.leader(1);
    lab.run(&["stop-daemon", &gone.to_string()]);
    let rest = others(lab, gone);
    let took = time_to_write(lab, rest[0], "stopped");
    assert!(took < NOT_AT_ONCE, "the next write took {took:?}");
    assert_ne!(lab.leader(rest[0]), gone);
    bring_back(lab, gone);
}

fn whatever_is_killed_whenever_what_was_acknowledged_is_there(lab: &Lab) {
    let mut acknowledged = Vec::new();
    for round in 0..9 {
        // Kills each manager in turn, leader or not, during writes.
        let gone = round % 3 + 1;
        let rest = others(lab, gone);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut names = Vec::new();
                for n in 0..4 {
                    let name = format!("s{round}x{n}");
                    let via = rest[n % 2];
                    let args = ["service", "create", "--detach", "--name", &name];
                    let rest = ["--replicas", "0", IMAGE];
                    if lab.skep(via, &[&args[..], &rest[..]].concat()).code == 0 {
                        names.push(name);
                    }
                }
                names
            });
            lab.run(&["kill-daemon", &gone.to_string()]);
            acknowledged.extend(writer.join().unwrap());
        });
        bring_back(lab, gone);
    }
    assert!(
        acknowledged.len() >= 30,
        "writes go on: {}",
        acknowledged.len()
    );
    for host in lab.hosts() {
        let listed = lab.ok(host, &["service", "ls", "--format", "{{.Name}}"]);
        let lost: Vec<&String> = acknowledged
            .iter()
            .filter(|name| !listed.lines().any(|line| line == name.as_str()))
            .collect();
        assert!(lost.is_empty(), "host {host} lost {lost:?}");
    }
}

fn a_leader_that_is_cut_off_is_replaced_and_steps_down_when_it_is_back(lab: &Lab) {
    lab.until_ready(3);
    lab.create("moves", 3, &[]);
    let gone = lab.leader(1);
    let rest = others(lab, gone);
    lab.run(&["cut", &gone.to_string()]);
    let took = time_to_write(lab, rest[0], "cut");
    assert!(took < NOT_AT_ONCE, "the next write took {took:?}");
    let leader = lab.leader(rest[0]);
    assert_ne!(leader, gone);

    // A manager without a quorum acknowledges no writes.
    let args = [
        "service",
        "create",
        "--detach",
        "--name",
        "lost",
        "--replicas",
        "0",
        IMAGE,
    ];
    let said = lab.skep(gone, &[&["--timeout", "2s"][..], &args[..]].concat());
    assert_ne!(said.code, 0, "{said}");

    lab.run(&["heal", &gone.to_string()]);
    lab.until_node(leader, gone, "Status", "Ready");
    eventually(CONVERGE, "the old leader knows who leads", || {
        let known = lab.nodes(gone, "ManagerStatus")?;
        let right = lab.nodes(rest[0], "ManagerStatus")?;
        let is_so = known == right && right.values().any(|status| status == "Leader");
        is_so.then_some(()).ok_or(format!("{known:?}, {right:?}"))
    });
    lab.until_containers(&[1, 2, 3], "moves", 3);
    let listed = lab.ok(gone, &["service", "ls", "--format", "{{.Name}}"]);
    assert!(!listed.lines().any(|l| l == "lost"), "{listed}");
}

/// Leaves the third manager down.
fn without_a_quorum_writes_wait_out_their_deadline_and_reads_say_why(lab: &Lab) {
    lab.run(&["kill", "2"]);
    lab.run(&["kill", "3"]);
    let args = [
        "service",
        "create",
        "--detach",
        "--name",
        "no",
        "--replicas",
        "0",
        IMAGE,
    ];
    let said = lab.skep(1, &[&["--timeout", "3s"][..], &args[..]].concat());
    said.expect_refusal(1, &[]);
    assert!(!said.err.trim().is_empty(), "it says why");

    lab.run(&["start", "2"]);
    lab.until_node(1, 2, "Status", "Ready");
    time_to_write(lab, 1, "yes");
    time_to_write(lab, 2, "too");
}

fn the_drill_refuses_where_quorum_would_be_lost(lab: &Lab) {
    lab.until_node(1, 3, "ManagerStatus", "Unreachable");
    lab.skep(1, &["drill", "failover", "--kill"])
        .expect_refusal(1, &["quorum"]);
    lab.until_ready(2);
}
