//! Resource use of services, as operators and Prometheus see it.

use std::process::Command;
use std::time::Duration;

use crate::lab::{IMAGE, Lab, Said, through};
use crate::wait::eventually;

/// Timeout for a new load to be visible, which takes two measurements.
const MEASURED: Duration = Duration::from_secs(120);

fn promtool(args: &[&str]) -> Command {
    let mut command = Command::new("promtool");
    command.args(args);
    command
}

/// Returns a column of `skep stats` for a service.
fn stat(lab: &Lab, host: usize, service: &str, column: &str) -> Result<f64, String> {
    let format = format!("{{{{.{column}}}}}");
    let said = lab.skep(
        host,
        &["stats", "--no-stream", "--format", &format, service],
    );
    let number = said.out.trim().trim_end_matches('%').parse();
    number.map_err(|_| said.to_string())
}

fn metrics(lab: &Lab, host: usize) -> String {
    let ask = [
        "busybox",
        "wget",
        "-q",
        "-O",
        "-",
        "http://127.0.0.1:9324/metrics",
    ];
    // Restores the final line break, which `inside` removes and the format requires.
    lab.inside(host, &ask) + "\n"
}

/// Returns the value of the only sample of a metric whose labels contain `label`.
fn sample(text: &str, metric: &str, label: &str) -> Result<f64, String> {
    let mut lines = text.lines().filter(|line| {
        let rest = line.strip_prefix(metric);
        rest.is_some_and(|rest| rest.starts_with(['{', ' '])) && line.contains(label)
    });
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(line.rsplit(' ').next().unwrap().parse().unwrap()),
        (None, _) => Err(format!("no {metric} with {label}")),
        (Some(one), Some(two)) => panic!("one is wanted: {one}\n{two}"),
    }
}

#[test]
fn load_and_metrics_track_container_activity() {
    let flags = "--metrics-addr 127.0.0.1:9324";
    let Some(lab) = Lab::with_daemon_flags(3, 3, flags) else {
        return;
    };
    lab.create("idle", 2, &["--publish", "8080:80"]);
    let busy = "while :; do :; done";
    // Low enough to be reached, and so throttled, on a busy machine as well.
    let create = ["service", "create", "--name", "busy", "--limit-cpu", "0.2"];
    let create = [
        &create[..],
        &["--limit-memory", "64m", IMAGE, "sh", "-c", busy],
    ]
    .concat();
    lab.ok(1, &create);
    eventually(MEASURED, "the busy service uses its fifth of a CPU", || {
        let cpu = stat(&lab, 2, "busy", "CPUPerc")?;
        (5.0..=30.0)
            .contains(&cpu)
            .then_some(())
            .ok_or(format!("{cpu}"))
    });
    eventually(MEASURED, "the idle service uses next to nothing", || {
        let cpu = stat(&lab, 3, "idle", "CPUPerc")?;
        (cpu < 10.0).then_some(()).ok_or(format!("{cpu}"))
    });
    let requests = "for i in 1 2 3 4 5; do wget -q -O /dev/null http://127.0.0.1:8080/; done";
    let ask = || lab.inside(3, &["busybox", "sh", "-c", requests]);
    ask();

    let node = lab.until_running(1, "busy", 1).remove(0).node;
    let on = lab.hosts().find(|host| lab.name(*host) == node).unwrap();
    let of_busy = "container_label_com_docker_swarm_service_name=\"busy\"";
    eventually(MEASURED, "the container's metrics are there", || {
        let text = metrics(&lab, on);
        let used = sample(&text, "container_cpu_usage_seconds_total", of_busy)?;
        let waited = sample(&text, "container_cpu_cfs_throttled_seconds_total", of_busy)?;
        let limit = sample(&text, "container_spec_memory_limit_bytes", of_busy)?;
        assert!((limit - f64::from(64 << 20)).abs() < 1.0, "{limit}");
        let is_so = used > 1.0 && waited > 0.0;
        is_so
            .then_some(())
            .ok_or(format!("{used} s used, {waited} s throttled"))
    });
    eventually(
        MEASURED,
        "connections to the published port are counted",
        || {
            let opened = sample(
                &metrics(&lab, 3),
                "skep_service_connections_opened_total",
                "8080/tcp",
            )?;
            if opened == 0.0 {
                // They came before the host's first count, which takes all connections for old ones.
                ask();
            }
            (opened >= 5.0).then_some(()).ok_or(format!("{opened}"))
        },
    );
    let wanted = [
        ("skep_raft_leader", "", 1.0),
        ("skep_raft_voters_reachable", "", 3.0),
        ("skep_service_tasks_wanted", "\"idle\"", 2.0),
        ("skep_service_tasks_running", "\"idle\"", 2.0),
    ];
    let (leader, text) = eventually(MEASURED, "the leader's metrics are right", || {
        let leader = lab.leader(1);
        let text = metrics(&lab, leader);
        for (metric, label, wanted) in wanted {
            let found = sample(&text, metric, label);
            if found != Ok(wanted) {
                return Err(format!("{metric} is {found:?}, not {wanted}\n{text}"));
            }
        }
        Ok((leader, text))
    });
    if promtool(&["--version"]).output().is_ok() {
        let said = through(promtool(&["check", "metrics"]), text.as_bytes());
        assert_eq!(String::from_utf8_lossy(&said), "");
    }

    lab.run(&["kill-daemon", &leader.to_string()]);
    let other = if leader == 1 { 2 } else { 1 };
    eventually(MEASURED, "the next leader knows the load", || {
        stat(&lab, other, "busy", "CPUPerc").map(|_| ())
    });
}

#[test]
fn prometheus_rules_are_valid() {
    if promtool(&["--version"]).output().is_err() {
        return eprintln!("NOT RUN: there is no promtool");
    }
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/monitoring");
    for (check, file) in [("rules", "alerts.yml"), ("config", "prometheus.yml")] {
        let path = format!("{folder}/{file}");
        Said::run(promtool(&["check", check, &path])).expect_ok(file);
    }
}
