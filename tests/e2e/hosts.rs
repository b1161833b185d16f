//! Loss and recovery of hosts.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::lab::Lab;
use crate::view::CONVERGE;
use crate::wait::{eventually, throughout};

impl Lab {
    /// Has `name` lead to `ip` on all hosts, instead of where it led before.
    pub fn lead(&self, name: &str, ip: &str) {
        // They have one file of names, which can be written but not replaced, because it is mounted.
        let script = "rest=$(grep -v \" $1\\$\" /etc/hosts)
                      printf '%s\\n' \"$rest\" \"$2 $1\" >/etc/hosts";
        self.inside(*self.hosts().end(), &["sh", "-c", script, "sh", name, ip]);
    }

    /// Cuts a host off for a moment, as `deploy/lab cut` and `heal` do, but with one process that runs
    /// already, because a busy machine may start the next one late. Returns how long it took at most.
    fn cut_for_a_moment(&self, host: usize) -> Duration {
        let mut ip = Command::new("nsenter")
            .arg(format!("--net={}", self.wire().display()))
            .args(["ip", "-oneline", "-batch", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut commands = ip.stdin.take().unwrap();
        let mut answers = BufReader::new(ip.stdout.take().unwrap()).lines();
        // Changes the host's link, and waits until that is done.
        let mut set = |change: &str| {
            let link = format!("v{host}");
            writeln!(commands, "link set {link} {change}\nlink show {link}").unwrap();
            answers.next().unwrap().unwrap();
        };
        set("up");
        let start = Instant::now();
        set("nomaster");
        sleep(Duration::from_millis(600));
        set("master br0");
        let took = start.elapsed();
        drop(commands);
        assert!(ip.wait().unwrap().success());
        took
    }
}

#[test]
fn swarm_handles_lost_and_partitioned_hosts() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    a_lost_hosts_tasks_run_elsewhere_and_none_is_doubled_when_it_is_back(&lab);
    a_host_that_was_cut_off_for_long_runs_nothing_twice_when_it_is_back(&lab);
}

#[test]
fn swarm_handles_brief_and_permanent_host_outages() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    lab.create("web", 4, &[]);
    a_host_that_is_away_for_a_moment_keeps_its_containers(&lab);
    a_host_that_is_stopped_in_order_gives_its_tasks_away_and_takes_part_again(&lab);
    lab.ok(1, &["service", "rm", "web"]);
    a_worker_that_stays_away_is_forgotten_and_told_why(&lab);
}

fn a_lost_hosts_tasks_run_elsewhere_and_none_is_doubled_when_it_is_back(lab: &Lab) {
    lab.create("web", 6, &[]);
    lab.until_containers(&[1, 2, 3], "web", 6);

    lab.run(&["kill", "3"]);
    lab.until_node(1, 3, "Status", "Down");
    lab.until_containers(&[1, 2], "web", 6);
    let tasks = lab.until_running(1, "web", 6);
    assert!(tasks.iter().all(|t| t.node != lab.name(3)), "{tasks:#?}");

    lab.run(&["start", "3"]);
    lab.until_node(1, 3, "Status", "Ready");
    lab.until_containers(&[1, 2, 3], "web", 6);
    // The host gets tasks again.
    lab.ok(1, &["service", "scale", "web=9"]);
    lab.until_containers(&[1, 2, 3], "web", 9);
    assert!(!lab.containers(&[3], "web").is_empty());
}

fn a_host_that_is_away_for_a_moment_keeps_its_containers(lab: &Lab) {
    let before = (0..30).find_map(|_| {
        lab.until_node(1, 2, "Status", "Ready");
        lab.until_running(1, "web", 4);
        let before = lab.until_containers(&[1, 2], "web", 4);
        // Discards attempts in which a busy machine made the outage longer. A node is down after two
        // seconds of silence, and TCP repeats a lost heartbeat after 1.4 s, but then only after 3 s.
        if lab.cut_for_a_moment(2) < Duration::from_millis(800) {
            return Some(before);
        }
        // The manager notices only later that such an attempt has lost the node.
        sleep(Duration::from_secs(3));
        None
    });
    let before = before.expect("the machine is too busy for a short cut");
    lab.until_node(1, 2, "Status", "Ready");
    throughout(Duration::from_secs(3), "nothing is touched", || {
        let now = lab.all_containers("web");
        if now == before {
            Ok(())
        } else {
            Err(format!("{now:#?}"))
        }
    });
}

/// Expects a service `web` with nine tasks, some of them on each host.
fn a_host_that_was_cut_off_for_long_runs_nothing_twice_when_it_is_back(lab: &Lab) {
    let before = lab.containers(&[3], "web");
    lab.run(&["cut", "3"]);
    lab.until_containers(&[1, 2], "web", 9);
    assert_eq!(
        lab.containers(&[3], "web"),
        before,
        "nobody could tell it to stop them"
    );
    lab.run(&["heal", "3"]);
    lab.until_containers(&[1, 2, 3], "web", 9);
    lab.until_running(1, "web", 9);
}

fn a_worker_that_stays_away_is_forgotten_and_told_why(lab: &Lab) {
    lab.skep(1, &["swarm", "update", "--forget-nodes-after", "10m"])
        .expect_refusal(1, &["at least an hour"]);
    lab.ok(1, &["swarm", "update", "--forget-nodes-after", "1h"]);
    lab.run(&["kill-daemon", "2"]);
    lab.until_node(1, 2, "Status", "Down");
    let said = lab.skep(1, &["explain", &lab.name(2)]).out;
    assert!(said.contains("removed from the swarm in"), "{said}");
    // An hour passes in steps that are short enough for a change of leader. In each of them the leader
    // has to note that it watches, which it does with its first write at the latest.
    let is_there = || {
        let nodes = eventually(CONVERGE, "the manager answers", || lab.nodes(1, "Status"));
        nodes.contains_key(&lab.name(2))
    };
    let mut minutes = 0;
    while is_there() {
        minutes += 9;
        assert!(minutes <= 90, "it is still there");
        lab.run(&["kill-daemon", "1"]);
        lab.start_daemon_ahead(1, minutes);
        lab.until_node(1, 1, "Status", "Ready");
        let label = format!("minutes={minutes}");
        lab.ok(1, &["node", "update", "--label-add", &label, &lab.name(1)]);
    }
    assert!(minutes >= 54, "forgotten after {minutes} minutes");
    let log = lab.daemon_log(1);
    assert!(log.contains("removed: it was down for"), "{log}");
    lab.run(&["start-daemon", "2"]);
    eventually(CONVERGE, "its host says why", || {
        let said = lab.skep(2, &["info"]).to_string();
        let is_told = said.contains("was removed from the swarm: it was down for");
        is_told.then_some(()).ok_or(said)
    });
}

#[test]
fn a_manager_that_moved_is_reached_at_its_new_address() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    let (old, third) = (lab.ip(3), lab.name(3));
    let new = format!("{}.200", old.rsplit_once('.').unwrap().0);
    let shown = lab.inside(3, &["ip", "-o", "-4", "addr", "show", "to", &old]);
    let interface = shown.split_whitespace().nth(1).unwrap();
    lab.run(&["kill-daemon", "3"]);
    for (change, ip) in [("del", &old), ("add", &new)] {
        let ip = format!("{ip}/24");
        lab.inside(3, &["ip", "addr", change, &ip, "dev", interface]);
    }
    lab.run(&["start-daemon", "3"]);
    lab.until_node(1, 3, "ManagerStatus", "Unreachable");
    lab.skep(1, &["node", "update", "--addr", &lab.ip(2), &third])
        .expect_refusal(1, &["has the address"]);
    lab.lead("third.example", &new);
    lab.ok(1, &["node", "update", "--addr", "third.example", &third]);
    lab.until_manager(1, 3);
    lab.until_node(1, 3, "Status", "Ready");
    // With another manager gone, the moved one is needed for the quorum.
    lab.run(&["kill", "2"]);
    eventually(CONVERGE, "two of three managers decide", || {
        let said = lab.skep(1, &["node", "update", "--label-add", "a=b", &third]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
    let is_told = |addr: &str| {
        eventually(CONVERGE, "the moved manager knows its address", || {
            let file = std::fs::read_to_string(lab.data(3).join("node.json")).unwrap();
            file.contains(addr).then_some(()).ok_or(file)
        });
    };
    is_told("third.example:2377");
    // An address does as well as a name, and both managers use it from then on.
    lab.ok(1, &["node", "update", "--addr", &new, &third]);
    is_told(&format!("{new}:2377"));
    lab.run(&["kill-daemon", "3"]);
    lab.run(&["start-daemon", "3"]);
    lab.until_manager(1, 3);
}

fn a_host_that_is_stopped_in_order_gives_its_tasks_away_and_takes_part_again(lab: &Lab) {
    lab.run(&["stop", "2"]);
    lab.until_node(1, 2, "Status", "Down");
    lab.until_containers(&[1], "web", 4);
    lab.run(&["start", "2"]);
    lab.until_node(1, 2, "Status", "Ready");
    lab.until_containers(&[1, 2], "web", 4);
}
