//! Service lifecycle: create, scale, update, reschedule, remove.

use std::collections::BTreeMap;

use crate::lab::{IMAGE, Lab};
use crate::view::{CONVERGE, Container};
use crate::wait::eventually;

/// Returns the number of `containers` on each host.
fn spread(containers: &[Container]) -> BTreeMap<usize, usize> {
    let mut count = BTreeMap::new();
    for container in containers {
        *count.entry(container.host).or_default() += 1;
    }
    count
}

#[test]
fn services_spread_over_eligible_hosts() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    a_service_spreads_scales_and_goes(&lab);
    a_global_service_runs_once_on_every_node(&lab);
    drain_moves_tasks_and_pause_keeps_them(&lab);
}

#[test]
fn tasks_are_placed_replaced_and_restarted() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    a_constraint_is_kept_and_an_unplaceable_task_says_why(&lab);
    an_update_replaces_every_task_and_a_rollback_brings_it_back(&lab);
    a_task_that_ends_is_started_again_and_one_that_may_end_is_not(&lab);
    a_removed_service_stops_within_its_own_grace_period(&lab);
}

fn a_removed_service_stops_within_its_own_grace_period(lab: &Lab) {
    // Ends two seconds after the default grace period, unless it is killed.
    let script = "trap 'sleep 12; exit 7' TERM; while :; do sleep 1; done";
    let flags = ["--name", "slow", "--stop-grace-period", "2m"];
    let command = [IMAGE, "sh", "-c", script];
    lab.ok(1, &[&["service", "create"], &flags[..], &command].concat());
    let container = lab.until_containers(&[1, 2], "slow", 1).remove(0);
    lab.ok(1, &["service", "rm", "slow"]);
    let filter = format!("container={}", container.id);
    let events = ["events", "--since", "10m", "--until", "0s", "-f", &filter];
    let died = eventually(CONVERGE, "its container has ended", || {
        let events = lab.docker(container.host, &events);
        let died = events.lines().find(|line| line.contains("container die"));
        died.map(str::to_owned).ok_or_else(|| events.clone())
    });
    assert!(died.contains("exitCode=7"), "{died}");
}

fn a_service_spreads_scales_and_goes(lab: &Lab) {
    lab.create("web", 3, &[]);
    let tasks = lab.until_running(1, "web", 3);
    let first = lab.until_containers(&[1, 2, 3], "web", 3);
    assert_eq!(spread(&first), BTreeMap::from([(1, 1), (2, 1), (3, 1)]));

    // Container names and labels are Swarm's, because third-party tools look for them.
    for container in &first {
        let label = |key: &str| {
            let format = format!("{{{{index .Config.Labels \"com.docker.swarm.{key}\"}}}}");
            let args = ["inspect", "--format", &format, &container.id];
            lab.docker(container.host, &args).trim().to_owned()
        };
        assert_eq!(container.name, label("task.name"));
        assert_eq!(label("service.name"), "web");
        let slot = tasks.iter().find(|t| container.name.starts_with(&t.name));
        let task = slot.unwrap_or_else(|| panic!("{} is no task's", container.name));
        assert_eq!(task.node, lab.name(container.host));
        assert_eq!(
            container.name,
            format!("{}.{}", task.name, label("task.id"))
        );
    }

    lab.ok(1, &["service", "scale", "web=6"]);
    let more = lab.until_containers(&[1, 2, 3], "web", 6);
    assert_eq!(spread(&more), BTreeMap::from([(1, 2), (2, 2), (3, 2)]));
    assert!(
        first.iter().all(|c| more.contains(c)),
        "scaling up touches nothing"
    );

    lab.ok(1, &["service", "scale", "web=1"]);
    let one = lab.until_containers(&[1, 2, 3], "web", 1);
    assert!(more.contains(&one[0]), "scaling down replaces nothing");
    let listed = lab.ok(
        1,
        &[
            "service",
            "ls",
            "--format",
            "{{.Name}} {{.Mode}} {{.Replicas}}",
        ],
    );
    assert_eq!(listed.trim(), "web replicated 1/1");

    lab.ok(1, &["service", "rm", "web"]);
    lab.until_containers(&[1, 2, 3], "web", 0);
    lab.skep(1, &["service", "ps", "web"])
        .expect_refusal(1, &["web", "not found"]);
}

fn a_global_service_runs_once_on_every_node(lab: &Lab) {
    lab.ok(
        1,
        &[
            "service", "create", "--name", "each", "--mode", "global", IMAGE,
        ],
    );
    let all = lab.until_containers(&[1, 2, 3], "each", 3);
    assert_eq!(spread(&all), BTreeMap::from([(1, 1), (2, 1), (3, 1)]));

    let second = lab.name(2);
    lab.ok(1, &["node", "update", "--availability", "drain", &second]);
    lab.until_containers(&[2], "each", 0);
    lab.ok(1, &["node", "update", "--availability", "active", &second]);
    lab.until_containers(&[2], "each", 1);
    assert!(lab.containers(&[1], "each").contains(&all[0]));
    lab.ok(1, &["service", "rm", "each"]);
}

fn drain_moves_tasks_and_pause_keeps_them(lab: &Lab) {
    lab.create("web", 6, &[]);
    lab.until_containers(&[1, 2, 3], "web", 6);
    let (second, third) = (lab.name(2), lab.name(3));

    lab.ok(1, &["node", "update", "--availability", "drain", &third]);
    lab.until_containers(&[3], "web", 0);
    lab.until_containers(&[1, 2], "web", 6);
    lab.until_node(1, 3, "Availability", "Drain");

    lab.ok(1, &["node", "update", "--availability", "active", &third]);
    lab.ok(1, &["node", "update", "--availability", "pause", &second]);
    let kept = lab.containers(&[2], "web");
    lab.ok(1, &["service", "scale", "web=9"]);
    lab.until_containers(&[1, 2, 3], "web", 9);
    assert_eq!(
        lab.containers(&[2], "web"),
        kept,
        "a paused node keeps what it has"
    );
}

fn a_constraint_is_kept_and_an_unplaceable_task_says_why(lab: &Lab) {
    let second = lab.name(2);
    lab.ok(1, &["node", "update", "--label-add", "zone=eu", &second]);
    lab.create("there", 2, &["--constraint", "node.labels.zone==eu"]);
    assert_eq!(
        spread(&lab.until_containers(&[1, 2], "there", 2)),
        BTreeMap::from([(2, 2)])
    );

    let args = ["service", "create", "--name", "nowhere"];
    let rest = ["--constraint", "node.labels.zone==us", IMAGE];
    let said = lab.skep(1, &[&args[..], &rest[..]].concat());
    assert_eq!(said.code, 3, "not placed: {said}");
    let why = lab.ok(1, &["explain", "nowhere"]);
    assert!(why.contains("node.labels.zone==us"), "{why}");
    let tasks = lab.tasks(1, "nowhere").unwrap();
    assert!(tasks[0].error.contains("node.labels.zone==us"), "{tasks:?}");

    // Waiting tasks are placed as soon as a change of the nodes allows it.
    lab.ok(1, &["node", "update", "--label-add", "zone=us", &second]);
    lab.until_containers(&[2], "nowhere", 1);
}

fn an_update_replaces_every_task_and_a_rollback_brings_it_back(lab: &Lab) {
    lab.create("web", 4, &["--env", "V=1", "--update-parallelism", "2"]);
    let old = lab.until_containers(&[1, 2], "web", 4);
    let env = |container: &Container| {
        let args = ["inspect", "--format", "{{.Config.Env}}", &container.id];
        // It may be gone.
        lab.try_docker(container.host, &args).out
    };
    lab.ok(1, &["service", "update", "--env-add", "V=2", "web"]);
    let until_all_have = |value: &str| {
        eventually(CONVERGE, &format!("every container has {value}"), || {
            let all = lab.all_containers("web");
            let right = all.iter().filter(|c| env(c).contains(value)).count();
            if all.len() == 4 && right == 4 {
                Ok(all)
            } else {
                Err(format!("{right} of {} have it", all.len()))
            }
        })
    };
    let new = until_all_have("V=2");
    assert!(new.iter().all(|c| !old.contains(c)));

    // An update without changes is idempotent.
    lab.ok(1, &["service", "update", "--env-add", "V=2", "web"]);
    assert_eq!(lab.all_containers("web"), new);
    lab.ok(1, &["service", "rollback", "web"]);
    until_all_have("V=1");
}

fn a_task_that_ends_is_started_again_and_one_that_may_end_is_not(lab: &Lab) {
    lab.create("keep", 1, &[]);
    let before = lab.until_containers(&[1, 2], "keep", 1);
    lab.docker(before[0].host, &["kill", &before[0].id]);
    eventually(CONVERGE, "another container runs in its place", || {
        let now = lab.all_containers("keep");
        if now.len() == 1 && now != before {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    });
    let failed = lab.tasks(1, "keep").unwrap();
    let gone = failed.iter().find(|t| t.desired == "Shutdown").unwrap();
    assert!(
        gone.error.contains("137"),
        "the exit code is told: {gone:?}"
    );

    let base = [
        "service",
        "create",
        "--name",
        "once",
        "--detach",
        "--restart-condition",
    ];
    let rest = ["none", IMAGE, "true"];
    lab.ok(1, &[&base[..], &rest[..]].concat());
    eventually(CONVERGE, "it is complete", || {
        let tasks = lab.tasks(1, "once")?;
        match tasks.as_slice() {
            [only] if only.current.starts_with("Complete") => Ok(()),
            _ => Err(format!("{tasks:?}")),
        }
    });
}
