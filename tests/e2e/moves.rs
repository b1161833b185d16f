//! Rescheduling: tasks leave drained, lost and crowded nodes, and some return.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::{eventually, throughout};

fn hosts_of(lab: &Lab, service: &str) -> BTreeSet<usize> {
    let found = lab.all_containers(service);
    found.into_iter().map(|c| c.host).collect()
}

#[test]
fn drain_respects_budget_and_reports_done_or_blocked() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    cannot_go_on(&lab);
    lab.create("web", 6, &["--max-unavailable", "1"]);
    lab.until_containers(&[1, 2], "web", 6);
    let args = ["node", "update", "--availability", "drain", "--wait"];
    let name = lab.name(2);
    let least = std::thread::scope(|scope| {
        let drain = scope.spawn(|| lab.skep(1, &[&args[..], &[name.as_str()]].concat()));
        let mut least = 6;
        while !drain.is_finished() {
            least = least.min(lab.running(1, "web").unwrap().len());
            std::thread::sleep(Duration::from_millis(100));
        }
        let said = drain.join().unwrap();
        said.expect_ok("drain");
        assert!(said.err.contains("is drained"), "{said}");
        least
    });
    assert!(least >= 5, "{least} of 6 ran at the worst moment");
    lab.until_containers(&[2], "web", 0);
    lab.until_containers(&[1], "web", 6);
}

/// Drains a host whose task has nowhere to go. It runs on, and the command says why.
fn cannot_go_on(lab: &Lab) {
    let only = format!("node.hostname=={}", lab.name(2));
    lab.create(
        "only",
        1,
        &["--update-order", "start-first", "--constraint", &only],
    );
    let before = lab.until_containers(&[2], "only", 1);
    let args = ["node", "update", "--availability", "drain", "--wait"];
    let name = lab.name(2);
    let more = ["--timeout", "3s", name.as_str()];
    let said = lab.skep(1, &[&args[..], &more].concat());
    assert_eq!(said.code, 3, "{said}");
    assert!(
        said.err.contains("is waiting for its replacement"),
        "{said}"
    );
    assert_eq!(lab.containers(&[2], "only"), before);
    let told = lab.ok(1, &["explain", "only"]);
    assert!(told.contains("which is drained"), "{told}");
    for look in [
        &["node", "ps", "--no-trunc"][..],
        &["node", "inspect", "--pretty"],
    ] {
        let told = lab.ok(1, &[look, &[name.as_str()]].concat());
        assert!(
            told.contains("is waiting for its replacement: no suitable node"),
            "{told}"
        );
    }
    lab.ok(1, &["node", "update", "--availability", "active", &name]);
    lab.until_running(1, "only", 1);
    assert_eq!(
        lab.containers(&[2], "only"),
        before,
        "nothing happened to it"
    );
    lab.ok(1, &["service", "rm", "only"]);
}

#[test]
fn returning_hosts_follow_service_and_volume_policies() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    the_service_says_who_stays(&lab);
    slots_return_to_the_hosts_of_their_volumes(&lab);
}

fn the_service_says_who_stays(lab: &Lab) {
    lab.create("old", 3, &["--when-back", "keep-old"]);
    lab.create("new", 3, &["--when-back", "keep-new"]);
    lab.create("kept", 3, &["--on-disconnect", "keep"]);
    let old = lab.until_containers(&[1, 2, 3], "old", 3);
    let kept = lab.until_containers(&[1, 2, 3], "kept", 3);
    lab.until_containers(&[1, 2, 3], "new", 3);
    lab.run(&["cut", "3"]);
    lab.until_node(1, 3, "Status", "Down");
    let new = lab.until_containers(&[1, 2], "new", 3);
    lab.until_containers(&[1, 2], "old", 3);
    assert_eq!(
        lab.containers(&[1, 2], "kept").len(),
        2,
        "one is waited for"
    );
    let told = lab.ok(1, &["explain", "kept"]);
    assert!(told.contains("has been unreachable for"), "{told}");
    lab.run(&["heal", "3"]);
    lab.until_node(1, 3, "Status", "Ready");
    for (service, expected) in [("old", &old), ("new", &new), ("kept", &kept)] {
        eventually(CONVERGE, &format!("{service} is as it should be"), || {
            let now = lab.all_containers(service);
            if now == *expected {
                Ok(())
            } else {
                Err(format!("{now:#?}\nexpected {expected:#?}"))
            }
        });
    }
    lab.ok(1, &["service", "rm", "old", "new", "kept"]);
}

fn slots_return_to_the_hosts_of_their_volumes(lab: &Lab) {
    let mount = "type=volume,source=data-{{.Task.Slot}},target=/data";
    lab.create("db", 3, &["--mount", mount]);
    let before: BTreeSet<(usize, String)> = places(lab);
    assert_eq!(before.len(), 3);
    let name = lab.name(3);
    lab.ok(
        1,
        &["node", "update", "--availability", "drain", "--wait", &name],
    );
    lab.until_containers(&[1, 2], "db", 3);
    lab.ok(1, &["node", "update", "--availability", "active", &name]);
    let (_, slot) = before.last().unwrap();
    lab.ok(1, &["volume", "move", &slot.replace("db.", "data-"), &name]);
    lab.until_containers(&[1, 2, 3], "db", 3);
    lab.until_running(1, "db", 3);
    assert_eq!(places(lab), before);

    lab.run(&["kill", "2"]);
    lab.until_node(1, 2, "Status", "Down");
    lab.until_containers(&[1, 3], "db", 2);
    eventually(CONVERGE, "it is said what the third waits for", || {
        let told = lab.ok(1, &["explain", "db"]);
        let is_said = told.contains("without its volume");
        is_said.then_some(()).ok_or(told)
    });
    lab.run(&["start", "2"]);
    lab.until_node(1, 2, "Status", "Ready");
    lab.until_containers(&[1, 2, 3], "db", 3);
    assert_eq!(places(lab), before);
}

/// Returns the host and `db.SLOT` of each container.
fn places(lab: &Lab) -> BTreeSet<(usize, String)> {
    let containers = lab.all_containers("db").into_iter();
    containers
        .filter_map(|c| {
            let slot = c.name.rsplit_once('.')?.0.to_owned();
            Some((c.host, slot))
        })
        .collect()
}

#[test]
fn new_host_is_rebalanced_manually_or_automatically() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    gets_its_share_when_asked_for(&lab);
    gets_its_share_by_itself(&lab);
}

fn gets_its_share_when_asked_for(lab: &Lab) {
    let name = lab.name(3);
    lab.ok(1, &["node", "update", "--availability", "drain", &name]);
    lab.create("web", 6, &[]);
    lab.ok(1, &["node", "update", "--availability", "active", &name]);
    let before = lab.until_containers(&[1, 2, 3], "web", 6);
    let said = lab.ok(1, &["service", "rebalance", "--dry-run", "web"]);
    let told = |line: &str| line.contains("would move from") && line.ends_with(&name);
    assert_eq!(said.lines().filter(|l| told(l)).count(), 2, "{said}");
    assert_eq!(lab.all_containers("web"), before, "nothing is touched");
    let said = lab.ok(1, &["service", "rebalance", "web"]);
    assert_eq!(said.lines().count(), 2, "{said}");
    eventually(CONVERGE, "host 3 has its share", || {
        let found = lab.containers(&[3], "web").len();
        (found == 2).then_some(()).ok_or(found)
    });
    let after = lab.until_containers(&[1, 2, 3], "web", 6);
    let same = before.iter().filter(|c| after.contains(c)).count();
    assert_eq!(same, 4, "no more were touched than had to be");
    assert_eq!(hosts_of(lab, "web").len(), 3);
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--name",
            "data",
            "--stop-grace-period",
            "1s",
            "--mount",
            "type=volume,source=data,target=/d",
            IMAGE,
        ],
    );
    let said = lab.ok(1, &["service", "rebalance", "data"]);
    assert!(said.contains("local volumes"), "{said}");
    lab.ok(1, &["service", "rm", "web", "data"]);
    for service in ["web", "data"] {
        lab.until_containers(&[1, 2, 3], service, 0);
    }
}

fn gets_its_share_by_itself(lab: &Lab) {
    let name = lab.name(3);
    let availability = |word: &str| lab.ok(1, &["node", "update", "--availability", word, &name]);
    availability("drain");
    lab.create("web", 6, &[]);
    lab.create("data", 4, &["--mount", "type=volume,source=data,target=/d"]);
    let data = lab.until_containers(&[1, 2], "data", 4);
    let rebalance = ["swarm", "update", "--rebalance", "on"];
    let pace = ["--rebalance-cool-down", "4s", "--rebalance-max-moves", "1"];
    lab.ok(1, &[&rebalance[..], &pace].concat());
    let before = lab.until_containers(&[1, 2], "web", 6);
    availability("active");
    let mut least = 6;
    let mut until_share = |share: usize| {
        eventually(CONVERGE, &format!("host 3 has {share}"), || {
            least = least.min(lab.running(1, "web")?.len());
            let found = lab.containers(&[3], "web").len();
            // On a slow machine it may have more already when it is looked at.
            let settled = found >= share && lab.all_containers("web").len() == 6;
            settled.then_some(()).ok_or(found.to_string())
        });
    };
    until_share(1);
    until_share(2);
    // Compares the tasks' creation times, because the time of this test's polls says nothing.
    let mut made: Vec<jiff::Timestamp> = lab
        .containers(&[3], "web")
        .iter()
        .map(|container| {
            let task = container.name.rsplit('.').next().unwrap();
            let args = ["task", "inspect", "--format", "{{.CreatedAt}}", task];
            lab.ok(1, &args).trim().parse().unwrap()
        })
        .collect();
    made.sort_unstable();
    let between = made[1].duration_since(made[0]).as_secs_f64();
    assert!(between >= 4.0, "the cool-down was {between} s");
    assert_eq!(least, 6, "a task runs until its successor does");
    // Whatever moved meanwhile would be another container.
    let settled = lab.all_containers("web");
    let same = before.iter().filter(|c| settled.contains(c)).count();
    assert_eq!((settled.len(), same), (6, 4));
    throughout(Duration::from_secs(6), "it is at rest", || {
        let now = lab.all_containers("web");
        let is_so = now == settled;
        is_so.then_some(()).ok_or(format!("{now:?}"))
    });
    assert_eq!(lab.all_containers("data"), data, "data stays where it is");
}
