//! Faults of disks, ports, engines and files.

use std::fs::{self, OpenOptions};
use std::process::Command;

use crate::lab::{IMAGE, Lab, Said, skep_binary};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Timeout of a daemon that has to end by itself, in seconds.
const ENDS_SECONDS: &str = "60";

#[test]
fn daemon_reports_blocking_faults() {
    let Some(lab) = Lab::without_swarm(1) else {
        return;
    };
    a_daemon_says_which_file_key_or_flag_is_wrong(&lab);
    a_read_only_disk_is_said_plainly(&lab);
    a_port_in_use_is_named(&lab);
    a_second_daemon_on_one_data_directory_refuses(&lab);
}

#[test]
fn hosts_survive_an_unresponsive_engine() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    without_an_engine_a_node_says_so_and_takes_part_when_it_is_there(&lab);
    an_engine_that_hangs_holds_up_nobody_else(&lab);
}

#[test]
fn managers_survive_one_failed_disk() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    let full = lab.leader(1);
    let rest: Vec<usize> = lab.hosts().filter(|host| *host != full).collect();
    a_manager_that_cannot_write_leaves_the_swarm_serving(&lab, full, &rest);
    a_damaged_store_is_named_and_does_not_become_an_empty_swarm(&lab, rest[1], rest[0]);
}

/// Runs a daemon in the foreground on host 1, which has to end by itself.
fn daemon(lab: &Lab, flags: &[&str]) -> Said {
    let mut command = Command::new("timeout");
    command.args([ENDS_SECONDS, skep_binary(), "daemon"]);
    command.args(flags);
    let engine = format!("unix://{}", lab.named("engine", 1));
    command.args(["--engine", &engine]);
    Said::run(command)
}

fn a_second_daemon_on_one_data_directory_refuses(lab: &Lab) {
    let (data, folder) = (lab.data(1), tempfile::tempdir().unwrap());
    let socket = folder.path().join("second.sock").display().to_string();
    let flags = ["--data-dir", data.to_str().unwrap(), "--socket", &socket];
    let said = daemon(lab, &flags);
    assert!(
        said.code != 0 && said.code != 124,
        "it ends by itself: {said}"
    );
    assert!(said.err.contains(data.to_str().unwrap()), "{said}");
    lab.until_ready(1);
}

fn a_daemon_says_which_file_key_or_flag_is_wrong(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("skep.toml");
    fs::write(&config, "data-dirr = \"/x\"\n").unwrap();
    let said = daemon(lab, &["--config", config.to_str().unwrap()]);
    said.expect_refusal(1, &["data-dirr", config.to_str().unwrap()]);
    let said = daemon(lab, &["--config", "/no/such.toml"]);
    said.expect_refusal(1, &["/no/such.toml"]);
    let file = config.to_str().unwrap();
    let socket = folder.path().join("own.sock").display().to_string();
    let said = daemon(lab, &["--data-dir", file, "--socket", &socket]);
    assert!(
        said.code != 0 && said.code != 124 && said.err.contains(file),
        "{said}"
    );
}

fn a_port_in_use_is_named(lab: &Lab) {
    lab.inside(1, &["sh", "-c", "busybox httpd -p 2377 -h /tmp"]);
    let ip = lab.ip(1);
    let init = ["swarm", "init", "--advertise-addr", &ip];
    eventually(CONVERGE, "the port is taken", || {
        let listening = lab.inside(1, &["sh", "-c", "cat /proc/net/tcp /proc/net/tcp6"]);
        if listening.contains(":0949 ") {
            Ok(())
        } else {
            Err(listening)
        }
    });
    lab.skep(1, &init).expect_refusal(1, &["2377", "in use"]);
    lab.inside(1, &["sh", "-c", "kill $(pgrep -f '[h]ttpd -p 2377')"]);
    eventually(CONVERGE, "with the port free, it works", || {
        let said = lab.skep(1, &init);
        if said.code == 0 {
            Ok(())
        } else {
            Err(said.to_string())
        }
    });
}

fn without_an_engine_a_node_says_so_and_takes_part_when_it_is_there(lab: &Lab) {
    lab.run(&["stop-engine", "2"]);
    eventually(CONVERGE, "info says why", || {
        let info = lab.skep(2, &["info"]).to_string();
        if info.contains("docker.sock") {
            Ok(())
        } else {
            Err(info)
        }
    });
    lab.run(&["start-engine", "2"]);
    lab.create("web", 4, &[]);
    lab.until_containers(&[1, 2], "web", 4);
}

/// Expects a service `web` with four tasks.
fn an_engine_that_hangs_holds_up_nobody_else(lab: &Lab) {
    let engine = lab.run(&["pid", "2", "engine"]);
    Said::run(signal("-STOP", &engine)).expect_ok("stop the engine's process");
    let first = lab.name(1);
    let constraint = format!("node.hostname=={first}");
    lab.create("near", 2, &["--constraint", &constraint]);
    lab.until_containers(&[1], "near", 2);
    lab.skep(2, &["info"])
        .expect_ok("info beside a hanging engine");
    Said::run(signal("-CONT", &engine)).expect_ok("go on");
    lab.until_containers(&[1, 2], "web", 4);
    lab.until_node(1, 2, "Status", "Ready");
}

fn signal(name: &str, pid: &str) -> Command {
    let mut command = Command::new("kill");
    command.args([name, pid]);
    command
}

fn a_manager_that_cannot_write_leaves_the_swarm_serving(lab: &Lab, gone: usize, rest: &[usize]) {
    let data = lab.data(gone);
    let data = data.to_str().unwrap();
    // Moves the data folder to a small disk, and fills that.
    lab.run(&["stop-daemon", &gone.to_string()]);
    let script = format!(
        "cp -a {data} {data}.kept && mount -t tmpfs -o size=64m small {data} && \
         cp -a {data}.kept/. {data}/"
    );
    lab.inside(gone, &["sh", "-c", &script]);
    lab.run(&["start-daemon", &gone.to_string()]);
    lab.until_manager(rest[0], gone);
    let fill = format!("dd if=/dev/zero of={data}/filler bs=64k 2>/dev/null; true");
    lab.inside(gone, &["sh", "-c", &fill]);

    let mut names = Vec::new();
    for n in 0..20 {
        let name = format!("full{n}");
        let create = [
            "service",
            "create",
            "--detach",
            "--name",
            &name,
            "--replicas",
            "0",
            IMAGE,
        ];
        lab.ok(rest[n % 2], &create);
        names.push(name);
    }
    // With free space again the manager recovers all data.
    lab.run(&["kill-daemon", &gone.to_string()]);
    lab.inside(gone, &["rm", &format!("{data}/filler")]);
    lab.run(&["start-daemon", &gone.to_string()]);
    lab.until_manager(rest[0], gone);
    eventually(CONVERGE, "it has what was written without it", || {
        let listed = lab
            .skep(gone, &["service", "ls", "--format", "{{.Name}}"])
            .to_string();
        let all = names.iter().all(|name| listed.lines().any(|l| l == name));
        if all { Ok(()) } else { Err(listed) }
    });
}

fn a_read_only_disk_is_said_plainly(lab: &Lab) {
    let data = lab.data(1);
    let data = data.to_str().unwrap();
    lab.run(&["stop-daemon", "1"]);
    let script = format!("mount --bind {data} {data} && mount -o remount,bind,ro {data}");
    lab.inside(1, &["sh", "-c", &script]);
    let engine = format!("unix://{}", lab.named("engine", 1));
    let flags = [
        "--data-dir",
        data,
        "--socket",
        "/run/e2e.sock",
        "--engine",
        &engine,
    ];
    let command = ["timeout", ENDS_SECONDS, skep_binary(), "daemon"];
    let shown = [
        &["sh", "-c", "\"$@\" 2>&1; echo code $?", "sh"][..],
        &command,
        &flags,
    ]
    .concat();
    let said = lab.inside(1, &shown);
    assert!(
        said.contains(data) && said.to_lowercase().contains("read-only"),
        "{said}"
    );
    assert!(
        !said.contains("code 0") && !said.contains("code 124"),
        "{said}"
    );
    lab.inside(1, &["umount", data]);
    lab.run(&["start-daemon", "1"]);
}

/// Damages the store of manager `host`, and asks manager `other` afterwards.
fn a_damaged_store_is_named_and_does_not_become_an_empty_swarm(
    lab: &Lab,
    host: usize,
    other: usize,
) {
    let services = || lab.ok(other, &["service", "ls", "--format", "{{.Name}}"]);
    let before = services();
    assert_ne!(before, "");
    lab.run(&["kill-daemon", &host.to_string()]);
    let mut damaged = 0;
    let mut folders = vec![lab.data(host)];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().flatten() {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if path.is_dir() {
                folders.push(path);
            } else if name.starts_with("MANIFEST-") {
                let file = OpenOptions::new().write(true).open(&path).unwrap();
                file.set_len(fs::metadata(&path).unwrap().len() / 2)
                    .unwrap();
                damaged += 1;
            } else if name == "CURRENT" {
                fs::write(&path, "nonsense").unwrap();
                damaged += 1;
            }
        }
    }
    assert!(damaged >= 2, "there is a store to damage");
    let started = lab.try_run(&["start-daemon", &host.to_string()]);
    let info = lab.skep(host, &["info"]).to_string();
    let told = format!("{started}{info}{}", lab.daemon_log(host)).to_lowercase();
    assert!(told.contains("corrupt"), "{told}");
    assert_eq!(services(), before);
    assert_eq!(lab.nodes(other, "Status").unwrap().len(), 3);
}
