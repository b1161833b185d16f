//! Task logs can be read from any manager.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::mpsc::channel;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Returns logs that lack no node's lines. A busy node may answer late, and the leader may change.
fn whole(lab: &Lab, host: usize, args: &[&str]) -> String {
    eventually(CONVERGE, &format!("all lines for {args:?}"), || {
        let said = lab.skep(host, args);
        match said.code {
            0 => Ok(said.out),
            _ => Err(said.to_string()),
        }
    })
}

#[test]
fn logs_come_from_all_responsive_hosts() {
    let Some(lab) = Lab::swarm(3, 2) else { return };
    what_a_logging_driver_adds_is_shown(&lab);
    logs_of_every_task_come_through_any_manager(&lab);
    a_node_that_cannot_be_asked_is_named_and_the_others_are_heard(&lab);
}

fn what_a_logging_driver_adds_is_shown(lab: &Lab) {
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--name",
            "said",
            "--replicas",
            "3",
            "--container-label",
            "team=a, b",
            "--env",
            "ZONE=eu",
            "--env",
            "OTHER=no",
            "--log-driver",
            "json-file",
            "--log-opt",
            "labels=team",
            "--log-opt",
            "env=ZONE",
            IMAGE,
            "sh",
            "-c",
            "echo a=b c; sleep 1d",
        ],
    );
    lab.until_running(1, "said", 3);
    for host in [1, 2] {
        eventually(CONVERGE, "each task's line with its details", || {
            let said = lab
                .skep(host, &["service", "logs", "--details", "said"])
                .to_string();
            let lines = said.matches("| ZONE=eu,team=a, b a=b c\n").count();
            if lines == 3 { Ok(()) } else { Err(said) }
        });
    }
    let plain = whole(lab, 1, &["service", "logs", "--raw", "said"]);
    assert_eq!(plain, "a=b c\n".repeat(3));
    let task = lab.ok(1, &["service", "ps", "-q", "--no-trunc", "said"]);
    let task = task.lines().next().unwrap();
    let one = whole(lab, 2, &["service", "logs", "--raw", "--details", task]);
    assert_eq!(one, "ZONE=eu,team=a, b a=b c\n");
}

fn logs_of_every_task_come_through_any_manager(lab: &Lab) {
    let script = "i=0; while :; do i=$((i+1)); echo line $i; sleep 0.2; done";
    let create = ["service", "create", "--name", "talk", "--replicas", "3"];
    // This label makes the service part of a stack.
    let stack = ["--label", "com.docker.stack.namespace=talks"];
    lab.ok(
        1,
        &[&create[..], &stack, &[IMAGE, "sh", "-c", script]].concat(),
    );
    lab.until_running(1, "talk", 3);

    for host in [1, 2] {
        eventually(CONVERGE, "each task has been heard", || {
            let said = lab.skep(host, &["service", "logs", "talk"]).to_string();
            let all = (1..=3).all(|slot| said.contains(&format!("talk.{slot}.")));
            if all && said.contains("line 1") {
                Ok(())
            } else {
                Err(said)
            }
        });
    }
    let tail = whole(lab, 1, &["service", "logs", "--raw", "--tail", "1", "talk"]);
    assert_eq!(tail.lines().count(), 3, "one line of each task: {tail}");

    // Lines of all hosts are merged by time, for a service as well as for its stack.
    for of in [["service", "logs", "talk"], ["stack", "logs", "talks"]] {
        let said = whole(lab, 2, &[&of[..], &["-t", "--tail", "20"]].concat());
        let times: Vec<&str> = said.lines().filter_map(|l| l.split(' ').next()).collect();
        assert!(times.len() > 3 && times.is_sorted(), "{said}");
    }

    // Followed lines arrive as they are written.
    let mut follow = lab
        .skep_command(2, &["service", "logs", "--follow", "--tail", "0", "talk"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    let (sender, receiver) = channel();
    let reader = std::thread::spawn(move || {
        for line in lines.map_while(Result::ok).take(12) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    for n in 0..12 {
        let line = receiver.recv_timeout(CONVERGE);
        assert!(
            line.is_ok_and(|line| line.contains("line ")),
            "followed line {n}"
        );
    }
    follow.kill().unwrap();
    follow.wait().unwrap();
    reader.join().unwrap();
}

/// Expects a service `said` with a task on each host.
fn a_node_that_cannot_be_asked_is_named_and_the_others_are_heard(lab: &Lab) {
    lab.run(&["kill-daemon", "3"]);
    eventually(CONVERGE, "some are heard, and the other one named", || {
        let said = lab.skep(1, &["service", "logs", "said"]).to_string();
        let (heard, others): (Vec<&str>, Vec<&str>) =
            said.lines().partition(|line| line.ends_with("| a=b c"));
        let is_named = others.iter().any(|line| line.contains(&lab.name(3)));
        let is_so = !heard.is_empty() && is_named;
        is_so.then_some(()).ok_or(said)
    });
}
