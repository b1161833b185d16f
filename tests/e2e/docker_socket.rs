//! Docker's default socket: what tasks get when they mount it, and `skep docker-socket`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::lab::{IMAGE, Lab, Said, skep_binary};
use crate::view::{CONVERGE, Container, PATIENT};
use crate::wait::eventually;

const DEFAULT: &str = "/var/run/docker.sock";
/// Group of the engine's socket.
const GROUP: &str = "4242";

/// States of a socket: whether it is in a swarm, and whether it manages it.
const MANAGER: &str = "active true";
const WORKER: &str = "active false";
const ENGINE: &str = "inactive false";

/// Waits until the socket at `path` of `host` has the `expected` state.
#[track_caller]
fn until_state(lab: &Lab, host: usize, path: &str, expected: &str) {
    let (host, address) = (host.to_string(), format!("unix://{path}"));
    let format = "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}";
    eventually(CONVERGE, &format!("{path} is {expected}"), || {
        let said = lab.try_run(&[
            "exec", &host, "docker", "-H", &address, "info", "-f", format,
        ]);
        let is_expected = said.code == 0 && said.out.trim() == expected;
        is_expected.then_some(()).ok_or(said)
    });
}

/// Returns the host's path for `path` inside a container.
fn inside(lab: &Lab, container: &Container, path: &str) -> String {
    let inspect = ["inspect", "-f", "{{.State.Pid}}", &container.id];
    let pid = lab.docker(container.host, &inspect);
    format!("/proc/{}/root{path}", pid.trim())
}

/// Starts the daemon of host 1 as on real hosts, with the engine at the default path.
fn start_daemon(lab: &Lab, folder: &Path, flags: &str) {
    let wrapper = folder.join("skep");
    let script = format!(
        "#!/bin/bash\n[[ $1 != daemon ]] || set -- \"${{@/#unix:*/unix://{DEFAULT}}}\" {flags}\n\
         exec {} \"$@\"\n",
        skep_binary()
    );
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).unwrap();
    Said::run(lab.daemon_of(1, wrapper.to_str().unwrap())).expect_ok("starting the daemon");
}

/// Creates a service on `host` with a bind mount, and returns its container.
fn create(lab: &Lab, name: &str, host: usize, mount: &str, flags: &[&str]) -> Container {
    let constraint = format!("node.hostname=={}", lab.name(host));
    let mount = format!("type=bind,{mount}");
    let own = ["--constraint", &constraint, "--mount", &mount];
    lab.create(name, 1, &[&own, PATIENT, flags].concat());
    lab.until_containers(&[host], name, 1).remove(0)
}

#[test]
fn default_docker_socket_serves_the_swarm() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    let folder = tempfile::tempdir().unwrap();
    let engine = lab.named("engine", 1);
    lab.inside(1, &["ln", "-s", &engine, DEFAULT]);
    lab.inside(1, &["chgrp", GROUP, &engine]);
    a_worker_answers_as_a_worker(&lab);
    let sockets = containers_keep_their_sockets_across_restarts(&lab, folder.path());
    the_link_lasts_until_it_is_removed(&lab, folder.path());
    for (path, state) in sockets {
        until_state(&lab, 1, &path, state);
    }
}

fn a_worker_answers_as_a_worker(lab: &Lab) {
    let engine = lab.named("engine", 2);
    let (folder, _) = engine.rsplit_once('/').unwrap();
    let mount = format!("src={folder},dst=/host,readonly");
    let agent = create(lab, "agent", 2, &mount, &[]);
    let socket = inside(lab, &agent, "/host/docker.sock");
    until_state(lab, 2, &socket, WORKER);
    let address = format!("unix://{socket}");
    let listed = lab.try_run(&["exec", "2", "docker", "-H", &address, "service", "ls"]);
    listed.expect_refusal(1, &["not a swarm manager"]);
    lab.run(&["stop-daemon", "2"]);
    lab.run(&["start-daemon", "2"]);
    until_state(lab, 2, &socket, WORKER);
    until_state(lab, 2, &engine, ENGINE);
}

/// Returns the sockets of the containers, with their states.
fn containers_keep_their_sockets_across_restarts(
    lab: &Lab,
    folder: &Path,
) -> Vec<(String, &'static str)> {
    // As with older versions, this task gets the engine.
    lab.run(&["stop-daemon", "1"]);
    start_daemon(lab, folder, "--docker-socket off");
    let old = create(lab, "old", 1, "src=/run/docker.sock,dst=/sock", &[]);
    let old = inside(lab, &old, "/sock");
    until_state(lab, 1, &old, ENGINE);

    // As after a boot, the engine creates a folder for the socket that is missing.
    lab.run(&["stop-daemon", "1"]);
    let volume = format!("{}:/sock", lab.named("docker-sock", 1));
    let id = lab.docker(1, &["run", "--detach", "--volume", &volume, IMAGE]);
    let early = Container {
        host: 1,
        id: id.trim().to_owned(),
        name: String::new(),
    };
    let early = inside(lab, &early, "/sock");
    start_daemon(lab, folder, "");

    let mount = format!("src={DEFAULT},dst=/sock,readonly");
    let new = create(lab, "new", 1, &mount, &["--read-only"]);
    let new = inside(lab, &new, "/sock");
    let label = ["--container-label", "io.skep.docker-socket=engine"];
    let plain = inside(lab, &create(lab, "plain", 1, &mount, &label), "/sock");
    let sockets = vec![
        (old, MANAGER),
        (early, MANAGER),
        (new.clone(), MANAGER),
        (plain, ENGINE),
    ];
    lab.run(&["kill-daemon", "1"]);
    start_daemon(lab, folder, "");
    for (path, state) in &sockets {
        until_state(lab, 1, path, state);
    }
    let access = lab.inside(1, &["stat", "-c", "%a %g", &new]);
    assert_eq!(access, format!("660 {GROUP}"));
    let changed = lab.try_run(&["exec", "1", "chmod", "666", &new]);
    changed.expect_refusal(1, &["read-only"]);
    sockets
}

fn the_link_lasts_until_it_is_removed(lab: &Lab, folder: &Path) {
    let command = |verb| lab.inside(1, &["skep", "docker-socket", verb]);
    // `DOCKER_HOST=ssh://` runs this on the host, as the user who logs in.
    let dial = |group: &str| {
        let line = format!(
            "setpriv --reuid 65534 --regid {group} --clear-groups \
             env -i PATH=\"$PATH\" HOME=/nonexistent docker system dial-stdio \
             < <(printf 'GET /services HTTP/1.0\\r\\n\\r\\n'; sleep 1)"
        );
        lab.try_run(&["exec", "1", "bash", "-c", &line])
    };
    assert_eq!(command("status"), "unlinked");
    until_state(lab, 1, DEFAULT, ENGINE);
    command("link");
    assert_eq!(command("status"), "linked");
    eventually(CONVERGE, "a member of the group lists the services", || {
        let said = dial(GROUP);
        said.out
            .contains(r#""Name":"agent""#)
            .then_some(())
            .ok_or(said)
    });
    dial("65534").expect_refusal(1, &["permission denied"]);

    // An engine that starts replaces the link with its socket.
    lab.inside(1, &["ln", "-sf", &lab.named("engine", 1), DEFAULT]);
    until_state(lab, 1, DEFAULT, MANAGER);
    lab.run(&["stop-daemon", "1"]);
    until_state(lab, 1, DEFAULT, ENGINE);
    assert_eq!(command("status"), "pending");
    start_daemon(lab, folder, "");
    lab.run(&["kill-daemon", "1"]);
    start_daemon(lab, folder, "");
    until_state(lab, 1, DEFAULT, MANAGER);
    let mount = format!("src={DEFAULT},dst=/sock");
    let late = inside(lab, &create(lab, "late", 1, &mount, &[]), "/sock");

    command("unlink");
    until_state(lab, 1, DEFAULT, ENGINE);
    until_state(lab, 1, &late, MANAGER);
    lab.ok(1, &["service", "rm", "late"]);
    lab.until_containers(&[1], "late", 0);
}
