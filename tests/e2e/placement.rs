//! Task placement by spread preferences, generic resources and node permissions.

use std::collections::BTreeSet;

use crate::lab::Lab;
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn tasks_spread_over_labels_and_get_exclusive_resources() {
    let flags = "--generic-resource SSD=2 --generic-resource CARD=a --generic-resource CARD=b";
    let Some(lab) = Lab::with_daemon_flags(3, 1, flags) else {
        return;
    };
    for (host, zone) in [(1, "zone=a"), (2, "zone=a"), (3, "zone=b")] {
        lab.ok(1, &["node", "update", "--label-add", zone, &lab.name(host)]);
    }
    // Half of the tasks run in each zone, although one zone has two hosts.
    lab.create("web", 4, &["--placement-pref", "spread=node.labels.zone"]);
    lab.until_containers(&[3], "web", 2);
    lab.until_containers(&[1, 2], "web", 2);

    resources_are_told_to_their_tasks(&lab);

    let refused = lab.skep(
        1,
        &[
            "service",
            "create",
            "--name",
            "wrong",
            "--generic-resource",
            "CARD=0",
            "skep/web:1",
        ],
    );
    refused.expect_refusal(1, &["--generic-resource: must be between 1 and"]);

    // Tasks need the node's permission for host access.
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--detach",
            "--name",
            "gpu",
            "--gpus",
            "1",
            "skep/web:1",
        ],
    );
    eventually(CONVERGE, "the remedy is named", || {
        let told = lab.ok(1, &["explain", "gpu"]);
        let named = told.contains("skep node update --allow gpus");
        named.then_some(()).ok_or(told)
    });
    lab.ok(1, &["node", "update", "--allow", "gpus", &lab.name(2)]);
    eventually(CONVERGE, "what is missing then", || {
        let told = lab.ok(1, &["explain", "gpu"]);
        let named = told.contains("short of 1 gpu");
        named.then_some(()).ok_or(told)
    });
}

/// Tasks see the generic resources assigned to them in their environment.
fn resources_are_told_to_their_tasks(lab: &Lab) {
    let own = [
        "--generic-resource",
        "CARD=1",
        "--generic-resource",
        "SSD=1",
    ];
    lab.create("card", 6, &own);
    let containers = lab.until_containers(&[1, 2, 3], "card", 6);
    assert_eq!(containers.len(), 6);
    for host in 1..=3 {
        let ids = lab.docker(
            host,
            &[
                "ps",
                "-q",
                "--filter",
                "label=com.docker.swarm.service.name=card",
            ],
        );
        let mut cards = BTreeSet::new();
        for id in ids.lines() {
            let env = lab.docker(host, &["exec", id, "env"]);
            assert!(env.contains("DOCKER_RESOURCE_SSD=1"), "{env}");
            let card = env.lines().find(|l| l.starts_with("DOCKER_RESOURCE_CARD="));
            cards.insert(card.unwrap_or_else(|| panic!("no card: {env}")).to_owned());
        }
        assert_eq!(
            cards.len(),
            2,
            "two tasks, two cards on host {host}: {cards:?}"
        );
    }
    // All six units of the generic resource CARD are in use.
    lab.ok(1, &["service", "scale", "--detach", "card=7"]);
    eventually(CONVERGE, "the seventh is told why", || {
        let told = lab.ok(1, &["explain", "card"]);
        let named = told.contains("short of 1 CARD");
        named.then_some(()).ok_or(told)
    });
}

#[test]
fn tasks_are_packed_and_higher_priority_preempts() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    let strategy = ["--placement-strategy", "binpack"];
    let little = ["--reserve-memory", "16m"];
    lab.create("tight", 4, &[strategy, little].concat());
    let tight = lab.all_containers("tight");
    let hosts: BTreeSet<usize> = tight.iter().map(|c| c.host).collect();
    assert_eq!(hosts.len(), 1, "{tight:?}");
    lab.create("wide", 4, &little);
    lab.until_containers(&[1], "wide", 2);
    lab.ok(1, &["service", "rm", "tight", "wide"]);

    // Reserves a little more than half of a host's CPUs, so that one task fits per host.
    let nano_cpus = lab.docker(1, &["info", "--format", "{{.NCPU}}"]);
    let cpus: f64 = nano_cpus.trim().parse().unwrap();
    let reserve = format!("{:.2}", cpus * 0.6);
    let flags = ["--reserve-cpu", reserve.as_str()];
    lab.create("low", 2, &[&flags[..], &["--priority", "1"]].concat());
    let low = lab.all_containers("low");
    let create = ["service", "create", "--detach", "--name", "high"];
    lab.ok(
        1,
        &[&create[..], &flags, &["--priority", "10", "skep/web:1"]].concat(),
    );
    eventually(CONVERGE, "it waits for room", || {
        let told = lab.ok(1, &["explain", "high"]);
        let named = told.contains("CPU");
        named.then_some(()).ok_or(told)
    });
    assert_eq!(
        lab.all_containers("low"),
        low,
        "nobody is pushed out unasked"
    );
    lab.ok(1, &["swarm", "update", "--preemption"]);
    let high = lab.until_containers(&[1, 2], "high", 1).remove(0);
    let left = lab.until_containers(&[1, 2], "low", 1).remove(0);
    assert_ne!(high.host, left.host);
    assert!(
        low.contains(&left),
        "no more were pushed out than had to be"
    );
    eventually(CONVERGE, "it is said who was pushed out", || {
        let told = lab.ok(1, &["explain", "low"]);
        let named = told.contains("1 of 2 running") && told.contains("CPU");
        named.then_some(()).ok_or(told)
    });
    lab.ok(1, &["service", "rm", "high"]);
    lab.until_containers(&[1, 2], "low", 2);
}
