//! Services that scale by load, with real load.

use std::time::{Duration, Instant};

use crate::lab::{IMAGE, Lab};
use crate::wait::eventually;

/// Shell loop that uses all available CPU time while `/switch/on` exists, and else sleeps.
const WORK: &str = "while :; do if [ -e /switch/on ]; then i=0; \
                    while [ $i -lt 2000 ]; do i=$((i+1)); done; else sleep 0.2; fi; done";

fn replicas(lab: &Lab) -> String {
    let format = "{{.Spec.Mode.Replicated.Replicas}}";
    let said = lab.ok(1, &["service", "inspect", "--format", format, "busy"]);
    said.trim().to_owned()
}

#[test]
fn services_scale_on_measured_load() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    an_unknown_load_is_said_and_changes_nothing(&lab);
    replicas_follow_the_load_up_and_down(&lab);
}

fn replicas_follow_the_load_up_and_down(lab: &Lab) {
    let switch = tempfile::tempdir().unwrap();
    let mount = format!(
        "type=bind,source={},target=/switch",
        switch.path().display()
    );
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--name",
            "busy",
            "--mount",
            &mount,
            "--limit-cpu",
            "0.1",
            "--scale-min",
            "2",
            "--scale-max",
            "4",
            "--scale-cpu",
            "50%",
            "--scale-window",
            "5s",
            IMAGE,
            "sh",
            "-c",
            WORK,
        ],
    );
    assert_eq!(replicas(lab), "2", "the minimum at first");

    std::fs::write(switch.path().join("on"), "").unwrap();
    let began = Instant::now();
    eventually(Duration::from_secs(180), "load adds replicas", || {
        let now = replicas(lab);
        (now == "4").then_some(()).ok_or(now)
    });
    println!("4 replicas after {:?}", began.elapsed());
    let why = lab.ok(1, &["explain", "busy"]);
    assert!(
        why.contains("CPU usage is") && why.contains("target 50%"),
        "{why}"
    );

    std::fs::remove_file(switch.path().join("on")).unwrap();
    eventually(
        Duration::from_secs(180),
        "idle replicas are removed",
        || {
            let now = replicas(lab);
            (now == "2").then_some(()).ok_or(now)
        },
    );
}

fn an_unknown_load_is_said_and_changes_nothing(lab: &Lab) {
    // Nothing listens at this URL.
    let query = "url=http://127.0.0.1:1,per-task=10,query=sum(hits)";
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--name",
            "web",
            "--scale-max",
            "4",
            "--scale-prometheus",
            query,
            IMAGE,
        ],
    );
    eventually(Duration::from_secs(180), "operators are told", || {
        let why = lab.ok(1, &["explain", "web"]);
        let told = why.contains("is unavailable: Prometheus at http://127.0.0.1:1 cannot");
        told.then_some(()).ok_or(why)
    });
    let said = lab.ok(1, &["service", "scale", "web=2"]);
    assert!(said.contains("2"), "{said}");
}
