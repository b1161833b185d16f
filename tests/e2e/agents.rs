//! Tests restarts of daemons and engines under running containers.

use std::time::Duration;

use crate::lab::{IMAGE, Lab};
use crate::view::{Container, PATIENT};
use crate::wait::throughout;

#[test]
fn containers_survive_daemon_and_engine_restarts() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    lab.create("web", 4, PATIENT);
    let web = lab.until_containers(&[1, 2], "web", 4);
    a_killed_agent_adopts_its_containers(&lab, &web);
    an_agent_adopts_its_containers_with_no_manager_in_reach(&lab, &web);
    lab.ok(1, &["service", "rm", "web"]);
    // The manager was restarted, and may list host 2 as ready before it is connected again. Only
    // then does the host remove its containers.
    lab.until_containers(&[1, 2], "web", 0);
    what_changed_while_an_agent_was_away_is_made_up_for(&lab);
    an_engine_restart_ends_with_as_many_containers(&lab);
}

fn a_killed_agent_adopts_its_containers(lab: &Lab, web: &[Container]) {
    for _ in 0..5 {
        lab.run(&["kill-daemon", "2"]);
        lab.run(&["start-daemon", "2"]);
    }
    lab.until_node(1, 2, "Status", "Ready");
    lab.until_running(1, "web", 4);
    assert_eq!(lab.all_containers("web"), web);
}

fn an_agent_adopts_its_containers_with_no_manager_in_reach(lab: &Lab, web: &[Container]) {
    lab.run(&["kill-daemon", "1"]);
    lab.run(&["kill-daemon", "2"]);
    lab.run(&["start-daemon", "2"]);
    throughout(Duration::from_secs(3), "its containers run on", || {
        let now = lab.all_containers("web");
        (now == web).then_some(()).ok_or(format!("{now:#?}"))
    });
    lab.run(&["start-daemon", "1"]);
    lab.until_node(1, 2, "Status", "Ready");
    lab.until_running(1, "web", 4);
    assert_eq!(lab.all_containers("web"), web);
}

fn what_changed_while_an_agent_was_away_is_made_up_for(lab: &Lab) {
    lab.create("old", 2, &[]);
    lab.create("died", 4, &[]);
    lab.until_containers(&[1, 2], "old", 2);
    let died = lab.until_containers(&[1, 2], "died", 4);
    lab.run(&["kill-daemon", "2"]);
    let mine = died.iter().find(|c| c.host == 2).unwrap();
    lab.docker(2, &["kill", &mine.id]);
    lab.ok(1, &["service", "rm", "old"]);
    // A foreign container that has the labels of a task of this swarm.
    let labels = ["--label", "com.docker.swarm.task", "--label"];
    let more = [
        "com.docker.swarm.task.id=nosuchtask00000000000000",
        "--label",
    ];
    let last = ["com.docker.swarm.service.name=orphan", IMAGE];
    let foreign = lab.docker(2, &[&["run", "-d"][..], &labels, &more, &last].concat());
    let own = lab.docker(2, &["run", "-d", IMAGE]);

    lab.run(&["start-daemon", "2"]);
    lab.until_containers(&[1, 2], "old", 0);
    lab.until_containers(&[1, 2], "died", 4);
    let running = lab.docker(2, &["ps", "-q", "--no-trunc"]);
    assert!(
        running.contains(own.trim()),
        "others' containers are not touched"
    );
    assert!(
        running.contains(foreign.trim()),
        "nor those that Skep did not start"
    );
}

/// Restarts the engine under the four tasks of `died`, and under tasks that exit with success when they
/// are told to end.
fn an_engine_restart_ends_with_as_many_containers(lab: &Lab) {
    let ends_well = "trap 'exit 0' TERM; sleep 1d & wait";
    let there = format!("node.hostname=={}", lab.name(2));
    let server = ["--name", "server", "--restart-condition", "on-failure"];
    let job = ["--name", "job", "--mode", "replicated-job"];
    for service in [&server[..], &job[..]] {
        let create = ["service", "create", "--detach", "--restart-delay", "1s"];
        let command = ["--constraint", &there, IMAGE, "sh", "-c", ends_well];
        lab.ok(1, &[&create[..], service, &command].concat());
    }
    let all_run = || {
        lab.until_containers(&[2], "server", 1);
        lab.until_containers(&[2], "job", 1);
        lab.until_containers(&[1, 2], "died", 4);
        lab.until_running(1, "died", 4);
    };
    all_run();
    for how in ["stop-engine", "kill-engine"] {
        lab.run(&[how, "2"]);
        lab.run(&["start-engine", "2"]);
        all_run();
    }
}

#[test]
fn with_live_restore_an_engine_restart_touches_no_container() {
    let Some(lab) = Lab::with_live_restore(2, 1) else {
        return;
    };
    lab.create("web", 4, PATIENT);
    let before = lab.until_containers(&[1, 2], "web", 4);
    for how in ["stop-engine", "kill-engine"] {
        lab.run(&[how, "2"]);
        lab.run(&["start-engine", "2"]);
        throughout(Duration::from_secs(3), "nothing is touched", || {
            let now = lab.all_containers("web");
            if now == before {
                Ok(())
            } else {
                Err(format!("after {how}: {now:#?}"))
            }
        });
        lab.until_running(1, "web", 4);
    }
}
