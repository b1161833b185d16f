//! Rolling updates: success, failure, monitoring, rollback, and health checks.

use std::time::Duration;

use jiff::Timestamp;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::{eventually, throughout};

/// Returns the value of `V` in each running container, sorted.
fn values(lab: &Lab, service: &str) -> Vec<String> {
    let mut values: Vec<String> = lab
        .all_containers(service)
        .iter()
        .filter_map(|c| {
            let args = ["inspect", "--format", "{{.Config.Env}}", &c.id];
            let env = lab.try_docker(c.host, &args);
            let words = env.out.trim().trim_matches(['[', ']']).split(' ');
            let value = words.filter_map(|w| w.strip_prefix("V=")).next();
            // The container may be gone.
            (env.code == 0).then(|| value.unwrap_or_default().to_owned())
        })
        .collect();
    values.sort();
    values
}

/// Time between the start and the end of a container's process.
struct Life {
    from: Timestamp,
    to: Option<Timestamp>,
}

/// Returns the lifetimes of all containers of `service`, as recorded by their engines.
fn lives(lab: &Lab, service: &str) -> Vec<Life> {
    let label = format!("label=com.docker.swarm.service.name={service}");
    let format = "{{.State.StartedAt}} {{.State.FinishedAt}} {{.State.Running}}";
    let mut lives = Vec::new();
    for host in lab.hosts() {
        for id in lab.docker(host, &["ps", "-aq", "--filter", &label]).lines() {
            let said = lab.docker(host, &["inspect", "--format", format, id]);
            let [from, to, runs] = said.split_whitespace().collect::<Vec<_>>()[..] else {
                panic!("{said}");
            };
            lives.push(Life {
                from: from.parse().unwrap(),
                to: (runs == "false").then(|| to.parse().unwrap()),
            });
        }
    }
    lives
}

pub fn until_values(lab: &Lab, service: &str, wanted: &[&str]) {
    let what = format!("the containers of {service} are {wanted:?}");
    eventually(CONVERGE, &what, || {
        let found = values(lab, service);
        if found == wanted {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

pub fn until_state(lab: &Lab, service: &str, wanted: &str) -> String {
    let format = "{{.UpdateStatus.State}}: {{.UpdateStatus.Message}}";
    eventually(CONVERGE, &format!("{service} is {wanted}"), || {
        let said = lab.skep(1, &["service", "inspect", "--format", format, service]);
        if said.out.starts_with(wanted) {
            Ok(said.out)
        } else {
            Err(said.to_string())
        }
    })
}

const FAST: &[&str] = &["--update-monitor", "2s", "--rollback-monitor", "1s"];

fn create(lab: &Lab, name: &str, replicas: usize, flags: &[&str]) {
    let env = ["--env", "V=1", "--restart-delay", "0s"];
    lab.create(name, replicas, &[&env[..], FAST, flags].concat());
    until_values(lab, name, &vec!["1"; replicas]);
}

#[test]
fn updates_honour_order_and_canaries() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    start_first_never_has_less_and_stop_first_never_more(&lab);
    canaries_are_promoted_or_called_off(&lab);
}

#[test]
fn failed_tasks_are_replaced_and_report_why() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    an_update_that_fails_is_paused_or_taken_back(&lab);
    an_unhealthy_task_is_replaced_and_its_last_probe_told(&lab);
    a_task_drains_before_its_stop_signal(&lab);
    a_task_that_keeps_failing_says_when_it_is_tried_again(&lab);
}

fn start_first_never_has_less_and_stop_first_never_more(lab: &Lab) {
    for (name, order) in [("more", "start-first"), ("less", "stop-first")] {
        create(lab, name, 2, &["--update-order", order]);
        lab.ok(1, &["service", "update", "--env-add", "V=2", name]);
        until_values(lab, name, &["2", "2"]);
        until_state(lab, name, "completed");
        let lives = lives(lab, name);
        assert_eq!(lives.len(), 4, "two old ones, two new ones");
        let alive = |at: Timestamp| {
            let lives = lives.iter().filter(|l| l.from <= at);
            lives.filter(|l| l.to.is_none_or(|to| at < to)).count()
        };
        if order == "start-first" {
            let mut ends = lives.iter().filter_map(|l| l.to);
            assert!(ends.all(|end| alive(end) >= 2), "{name} never has less");
        } else {
            let mut starts = lives.iter().map(|l| l.from);
            assert!(
                starts.all(|start| alive(start) <= 2),
                "{name} never has more"
            );
        }
    }
}

fn an_update_that_fails_is_paused_or_taken_back(lab: &Lab) {
    create(lab, "kept", 2, &[]);
    // A busy machine may take seconds to tell that a task has ended.
    let patient = ["service", "update", "--update-monitor", "1m"];
    let broken = [&patient[..], &["--env-add", "V=2", "--args", "false"]].concat();
    let said = lab.skep(1, &[&broken[..], &["kept"]].concat());
    assert_eq!(said.code, 4, "not converged: {said}");
    assert!(said.err.contains("update paused"), "{said}");
    let told = until_state(lab, "kept", "paused");
    assert!(
        told.contains("non-zero exit (1)"),
        "the reason is told: {told}"
    );
    // Both slots run the previous version, and neither is left without a running task.
    until_values(lab, "kept", &["1", "1"]);
    lab.ok(1, &["service", "rollback", "kept"]);
    until_values(lab, "kept", &["1", "1"]);

    create(lab, "back", 2, &["--update-failure-action", "rollback"]);
    let said = lab.skep(1, &[&broken[..], &["back"]].concat());
    assert_eq!(said.code, 4, "not converged: {said}");
    until_state(lab, "back", "rollback_completed");
    until_values(lab, "back", &["1", "1"]);

    // An update that finds no node fails as well.
    let nowhere = [
        "service",
        "update",
        "--constraint-add",
        "node.labels.zone==nowhere",
        "--update-progress-deadline",
        "3s",
        "--env-add",
        "V=3",
        "back",
    ];
    let said = lab.skep(1, &nowhere);
    assert_eq!(said.code, 4, "not converged: {said}");
    assert!(said.err.contains("node.labels.zone==nowhere"), "{said}");
    until_values(lab, "back", &["1", "1"]);
}

fn canaries_are_promoted_or_called_off(lab: &Lab) {
    create(lab, "web", 3, &["--update-canary", "1"]);
    let said = lab.ok(1, &["service", "update", "--env-add", "V=2", "web"]);
    assert!(said.starts_with("web"), "{said}");
    until_state(lab, "web", "canary");
    throughout(Duration::from_secs(3), "the rest waits", || {
        let found = values(lab, "web");
        if found == ["1", "1", "2"] {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
    lab.ok(1, &["service", "promote", "web"]);
    until_values(lab, "web", &["2", "2", "2"]);
    until_state(lab, "web", "completed");

    lab.ok(1, &["service", "update", "--env-add", "V=3", "web"]);
    until_values(lab, "web", &["2", "2", "3"]);
    lab.ok(1, &["service", "abort", "web"]);
    until_values(lab, "web", &["2", "2", "2"]);
    until_state(lab, "web", "rollback_completed");
    lab.skep(1, &["service", "promote", "web"])
        .expect_refusal(1, &["web", "no update in progress"]);
}

fn an_unhealthy_task_is_replaced_and_its_last_probe_told(lab: &Lab) {
    let probe = "test ! -e /tmp/sick || { echo the pump is broken; exit 1; }";
    let health = [
        "--restart-delay",
        "1s",
        "--health-cmd",
        probe,
        "--health-interval",
        "500ms",
        "--health-retries",
        "2",
    ];
    lab.create("web", 1, &health);
    let before = lab.until_containers(&[1], "web", 1);
    lab.docker(1, &["exec", &before[0].id, "busybox", "touch", "/tmp/sick"]);
    eventually(CONVERGE, "a healthy one runs in its place", || {
        let now = lab.until_containers(&[1], "web", 1);
        let tasks = lab.tasks(1, "web")?;
        let gone = tasks.iter().find(|t| t.desired == "Shutdown");
        match gone {
            Some(task) if now != before && task.error.contains("the pump is broken") => {
                assert!(task.error.contains("unhealthy container"), "{task:?}");
                Ok(())
            }
            _ => Err(format!("{tasks:?}")),
        }
    });
}

fn a_task_drains_before_its_stop_signal(lab: &Lab) {
    lab.create("slow", 1, &["--drain-period", "12s"]);
    let before = lab.until_containers(&[1], "slow", 1);
    lab.ok(1, &["service", "scale", "--detach", "slow=0"]);
    throughout(
        Duration::from_secs(3),
        "it serves on while it drains",
        || {
            let now = lab.containers(&[1], "slow");
            if now == before {
                Ok(())
            } else {
                Err(format!("{now:?}"))
            }
        },
    );
    lab.until_containers(&[1], "slow", 0);
}

fn a_task_that_keeps_failing_says_when_it_is_tried_again(lab: &Lab) {
    let flags = [
        "service",
        "create",
        "--name",
        "bad",
        "--detach",
        "--restart-delay",
        "0s",
        IMAGE,
        "false",
    ];
    lab.ok(1, &flags);
    let words = ["restarts in", "times in a row", "non-zero exit (1)"];
    eventually(CONVERGE, "the wait is told", || {
        let said = lab.ok(1, &["explain", "bad"]);
        let is_told = words.iter().all(|word| said.contains(word));
        is_told.then_some(()).ok_or(said)
    });
}
