//! Hosts that answer but have changed: a stopped engine, a manager on an old copy of its disk, a clone.

use std::path::Path;
use std::process::Command;

use crate::lab::{Lab, Said};
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn changed_hosts_are_reported_and_recover() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    lab.create("web", 3, &["--restart-delay", "1s"]);
    a_manager_on_an_old_copy_gets_its_workers_back(&lab);
    the_tasks_of_a_stopped_engine_are_replaced(&lab);
    a_clone_is_refused(&lab);
}

fn until_says(lab: &Lab, host: usize, command: &str, words: &str) {
    eventually(CONVERGE, words, || {
        let said = lab.skep(host, &[command]).to_string();
        said.contains(words).then_some(()).ok_or(said)
    });
}

/// Replaces the directory `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    if to.exists() {
        std::fs::remove_dir_all(to).unwrap();
    }
    let mut command = Command::new("cp");
    command.arg("-a").args([from, to]);
    Said::run(command).expect_ok("copy a data directory");
}

fn a_manager_on_an_old_copy_gets_its_workers_back(lab: &Lab) {
    lab.until_running(1, "web", 3);
    let (data, old) = (lab.data(1), lab.data(1).with_extension("old"));
    lab.run(&["stop-daemon", "1"]);
    copy(&data, &old);
    // The workers learn a term far above that of the copy.
    lab.run(&["start-daemon", "1"]);
    lab.until_node(1, 1, "Status", "Ready");
    lab.ok(1, &["swarm", "init", "--force-new-cluster"]);
    let workers = ["--constraint", "node.role==worker"];
    lab.create("newer", 2, &workers);
    lab.until_running(1, "newer", 2);
    let newer = lab.until_containers(&[2, 3], "newer", 2);
    let web = lab.until_containers(&[1, 2, 3], "web", 3);

    lab.run(&["kill-daemon", "1"]);
    copy(&old, &data);
    lab.run(&["start-daemon", "1"]);
    until_says(lab, 1, "explain", "older than what 2 nodes saw");
    until_says(lab, 1, "info", "skep swarm init --force-new-cluster");
    lab.ok(1, &["swarm", "init", "--force-new-cluster"]);
    until_says(lab, 1, "explain", "nothing is wrong");
    until_says(lab, 2, "info", "containers on this node are newer");
    assert_eq!(lab.containers(&[2, 3], "newer"), newer);
    assert_eq!(lab.containers(&[1, 2, 3], "web"), web);
}

fn the_tasks_of_a_stopped_engine_are_replaced(lab: &Lab) {
    lab.run(&["stop-engine", "3"]);
    lab.until_node(1, 3, "Problem", "engine unavailable");
    lab.until_containers(&[1, 2], "web", 3);
    lab.run(&["start-engine", "3"]);
    until_says(lab, 1, "explain", "nothing is wrong");
}

fn a_clone_is_refused(lab: &Lab) {
    let web = lab.until_containers(&[1, 2, 3], "web", 3);
    lab.run(&["stop-daemon", "3"]);
    copy(&lab.data(2), &lab.data(3));
    lab.run(&["start-daemon", "3"]);
    until_says(lab, 3, "info", "another host has the same identity");
    until_says(
        lab,
        1,
        "explain",
        &format!("a second host, at {}", lab.ip(3)),
    );
    assert_eq!(lab.containers(&[1, 2, 3], "web"), web);
}
