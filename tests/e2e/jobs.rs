//! Jobs run to completion, also on a schedule; services start in the order of their
//! dependencies, stop, and start again.

use crate::lab::{IMAGE, Lab, Said};
use crate::view::{CONVERGE, TaskRow};
use crate::wait::{eventually, throughout};
use std::time::Duration;

impl Lab {
    /// Creates a job of `mode` that runs `script`, and waits for it as the command does.
    fn job(&self, name: &str, mode: &str, flags: &[&str], script: &str) -> Said {
        let mut args = vec!["service", "create", "--name", name, "--mode", mode];
        args.extend(["--restart-delay", "0s"]);
        args.extend(flags);
        args.extend([IMAGE, "sh", "-c", script]);
        self.skep(1, &args)
    }

    /// Returns mode and replicas of a service from `service ls`.
    fn replicas(&self, name: &str) -> String {
        let filter = format!("name={name}");
        let format = "{{.Mode}}|{{.Replicas}}";
        let args = ["service", "ls", "--filter", &filter, "--format", format];
        self.ok(1, &args).trim().to_owned()
    }

    /// Returns one value of the service, selected by a template.
    fn inspect(&self, name: &str, format: &str) -> String {
        let args = ["service", "inspect", "--format", format, name];
        self.ok(1, &args).trim().to_owned()
    }
}

const RUNS: &str = "{{len .ScheduleStatus.Runs}}";

#[test]
fn jobs_run_once_and_on_a_schedule() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    jobs_run_to_their_end_and_say_so_when_they_cannot(&lab);
    a_job_runs_by_the_clock_and_by_hand(&lab);
}

#[test]
fn services_start_in_order_and_stop() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    a_service_starts_after_the_ones_that_it_depends_on(&lab);
    a_service_stops_starts_and_restarts(&lab);
}

fn jobs_run_to_their_end_and_say_so_when_they_cannot(lab: &Lab) {
    let script = "echo done {{.Task.Slot}}";
    let said = lab.job(
        "mail",
        "replicated-job",
        &["--replicas", "3", "--max-concurrent", "2"],
        script,
    );
    said.expect_ok("a replicated job");
    assert!(said.err.contains("job complete"), "{said}");
    assert_eq!(lab.replicas("mail"), "replicated job|0/0 (3/3 completed)");
    let tasks = lab.tasks(1, "mail").unwrap();
    assert!(
        tasks.iter().all(|t| t.current.starts_with("Complete")),
        "{tasks:?}"
    );
    eventually(CONVERGE, "each task has a line in the logs", || {
        let logs = lab.skep(1, &["service", "logs", "--raw", "mail"]);
        let is_whole = logs.code == 0 && logs.out.lines().count() == 3;
        is_whole.then_some(()).ok_or(logs.to_string())
    });

    // A second run: three new tasks, and the first ones stay in the history.
    lab.ok(1, &["service", "run", "mail"]);
    assert_eq!(lab.tasks(1, "mail").unwrap().len(), 6);
    assert_eq!(lab.inspect("mail", RUNS), "2");

    lab.job("scan", "global-job", &[], "true")
        .expect_ok("a global job");
    assert_eq!(lab.replicas("scan"), "global job|0/0 (2/2 completed)");
    let hosts: Vec<String> = lab
        .tasks(1, "scan")
        .unwrap()
        .into_iter()
        .map(|t| t.node)
        .collect();
    assert!(
        hosts.contains(&lab.name(1)) && hosts.contains(&lab.name(2)),
        "{hosts:?}"
    );

    let said = lab.job(
        "bad",
        "replicated-job",
        &["--restart-max-attempts", "1"],
        "exit 3",
    );
    assert_ne!(said.code, 0, "{said}");
    assert!(said.err.contains("run 1 of job bad failed"), "{said}");
    assert!(said.err.contains("non-zero exit (3)"), "{said}");
    let tries = lab.tasks(1, "bad").unwrap();
    assert_eq!(tries.len(), 2, "it was tried twice: {tries:?}");
    let told = lab.ok(1, &["explain", "bad"]);
    assert!(told.contains("will not be retried"), "{told}");
    lab.job("worse", "replicated-job", &["--update-delay", "1s"], "true")
        .expect_refusal(1, &["jobs may not have an update config"]);
}

fn a_job_runs_by_the_clock_and_by_hand(lab: &Lab) {
    let flags = [
        "--schedule",
        "*/2 * * * * *",
        "--history-limit",
        "3",
        "--timezone",
        "Europe/Berlin",
    ];
    lab.job("tick", "replicated-job", &flags, "date")
        .expect_ok("create");
    eventually(
        CONVERGE,
        "it ran again and again, and the old runs are gone",
        || {
            let newest = lab.inspect("tick", "{{.JobStatus.JobIteration.Index}}");
            let runs = lab.inspect("tick", RUNS);
            let tasks = lab.tasks(1, "tick")?.len();
            let enough = newest.parse().unwrap_or(0) >= 6;
            if enough && tasks <= 4 {
                Ok(())
            } else {
                Err(format!("run {newest}, {runs} runs, {tasks} tasks"))
            }
        },
    );
    let shown = lab.ok(1, &["service", "inspect", "--pretty", "tick"]);
    assert!(
        shown.contains("Next run:") && shown.contains("Europe/Berlin"),
        "{shown}"
    );
    assert!(
        lab.replicas("tick").contains("next in"),
        "{}",
        lab.replicas("tick")
    );

    lab.ok(1, &["service", "update", "--suspend", "tick"]);
    let runs = || lab.inspect("tick", "{{.JobStatus.JobIteration.Index}}");
    let before = runs();
    throughout(
        Duration::from_secs(5),
        "suspended, it starts nothing",
        || {
            let now = runs();
            if now == before { Ok(()) } else { Err(now) }
        },
    );
    assert!(lab.ok(1, &["explain", "tick"]).contains("suspended"));
    // Its runs may not overlap.
    let said = eventually(CONVERGE, "its last run has ended", || {
        let said = lab.skep(1, &["service", "run", "tick"]);
        if said.err.contains("still in progress") {
            Err(said.to_string())
        } else {
            Ok(said)
        }
    });
    said.expect_ok("run by hand");
    assert!(said.err.contains("job complete"), "{said}");
}

fn a_service_starts_after_the_ones_that_it_depends_on(lab: &Lab) {
    let flags = [
        "--detach",
        "--depends-on",
        "db:healthy",
        "--depends-on",
        "migrate:completed",
    ];
    lab.create("site", 2, &flags);
    eventually(CONVERGE, "its tasks say what they wait for", || {
        let tasks = lab.tasks(1, "site")?;
        let wait = tasks.iter().filter(|t| {
            t.error
                .contains("waiting for db (healthy), migrate (completed)")
        });
        if wait.count() == 2 {
            Ok(())
        } else {
            Err(format!("{tasks:?}"))
        }
    });
    let health = [
        "--health-cmd",
        "test -e /tmp/well",
        "--health-interval",
        "500ms",
        // Keeps the container alive while it is unhealthy.
        "--health-retries",
        "1000",
        "--detach",
    ];
    lab.create("db", 1, &health);
    lab.job("migrate", "replicated-job", &[], "sleep 1")
        .expect_ok("migrate");
    let db = lab.until_containers(&[1, 2], "db", 1).remove(0);
    throughout(Duration::from_secs(2), "web waits for db's health", || {
        let started = lab.all_containers("site").len();
        if started == 0 { Ok(()) } else { Err(started) }
    });
    let told = lab.ok(1, &["explain", "site"]);
    assert!(told.contains("waiting for db (healthy)"), "{told}");
    lab.docker(db.host, &["exec", &db.id, "busybox", "touch", "/tmp/well"]);
    lab.until_running(1, "site", 2);

    lab.skep(
        1,
        &[
            "service",
            "update",
            "--depends-on-add",
            "site",
            "--detach",
            "db",
        ],
    )
    .expect_refusal(1, &["dependency cycle", "db -> site -> db"]);
    // Dependencies matter for the first start only.
    lab.ok(1, &["service", "rm", "db"]);
    lab.ok(1, &["service", "restart", "site"]);
    lab.until_running(1, "site", 2);
}

fn a_service_stops_starts_and_restarts(lab: &Lab) {
    lab.create("web", 3, &["--update-monitor", "500ms"]);
    let first = lab.until_containers(&[1, 2], "web", 3);
    lab.ok(1, &["service", "stop", "web"]);
    lab.until_containers(&[1, 2], "web", 0);
    // The stopped tasks stay in the history, with their logs.
    let past = || lab.tasks(1, "web");
    eventually(CONVERGE, "three tasks are shut down", || {
        let tasks = past()?;
        let down = |t: &&TaskRow| t.desired == "Shutdown" && t.current.starts_with("Shutdown");
        if tasks.iter().filter(down).count() == 3 && tasks.len() == 3 {
            Ok(())
        } else {
            Err(format!("{tasks:#?}"))
        }
    });
    assert_eq!(lab.replicas("web"), "replicated|0/3 (stopped)");
    eventually(CONVERGE, "each has its line in the logs", || {
        let said = lab.skep(1, &["service", "logs", "web"]).to_string();
        let is_whole = said.matches("web is up").count() == 3;
        is_whole.then_some(()).ok_or(said)
    });
    lab.ok(1, &["service", "scale", "--detach", "web=2"]);
    lab.skep(1, &["service", "restart", "web"])
        .expect_refusal(1, &["is stopped", "service start web"]);
    lab.ok(1, &["service", "start", "web"]);
    let second = lab.until_containers(&[1, 2], "web", 2);
    let slots = |tasks: Vec<TaskRow>| {
        let old = tasks.into_iter().filter(|t| t.desired == "Shutdown");
        old.map(|t| t.name.trim_start_matches([' ', '\\', '_']).to_owned())
            .collect::<Vec<_>>()
    };
    eventually(CONVERGE, "there is history of the present slots", || {
        let old = slots(past()?);
        let is_so = old == ["web.1", "web.2"];
        is_so.then_some(()).ok_or(format!("{old:?}"))
    });
    assert!(second.iter().all(|c| !first.contains(c)));
    lab.ok(1, &["service", "restart", "web"]);
    let third = lab.until_containers(&[1, 2], "web", 2);
    assert!(
        third.iter().all(|c| !second.contains(c)),
        "every task is another"
    );

    let args = [
        "service", "create", "--name", "agent", "--mode", "global", IMAGE,
    ];
    lab.ok(1, &args);
    lab.until_containers(&[1, 2], "agent", 2);
    lab.ok(1, &["service", "stop", "agent"]);
    lab.until_containers(&[1, 2], "agent", 0);
    lab.ok(1, &["service", "start", "agent"]);
    lab.until_containers(&[1, 2], "agent", 2);
    lab.ok(1, &["service", "stop", "agent"]);
    lab.ok(1, &["service", "rm", "agent"]);
}
