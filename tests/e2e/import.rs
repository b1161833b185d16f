//! Migration from Docker Swarm: Skep recreates the services, configs and node labels of a
//! real swarm.

use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Writes a file from which both swarms create a secret or config. Returns its path.
fn file(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Creates a Docker Swarm on both hosts, with the first as manager and three services.
fn old_swarm(lab: &Lab, folder: &Path) {
    let address = lab.ip(1);
    lab.docker(1, &["swarm", "init", "--advertise-addr", &address]);
    let token = lab.docker(1, &["swarm", "join-token", "-q", "worker"]);
    let remote = format!("{address}:2377");
    lab.docker(2, &["swarm", "join", "--token", token.trim(), &remote]);
    let node = lab.name(2);
    eventually(CONVERGE, "the second node is known", || {
        let nodes = lab.docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        if nodes.contains(&format!("{node} Ready")) {
            Ok(())
        } else {
            Err(nodes)
        }
    });
    eventually(CONVERGE, "the second node has a label", || {
        // Refused if the node changes at this moment.
        let said = lab.try_docker(1, &["node", "update", "--label-add", "zone=eu", &node]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
    lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
    let site = file(folder, "site", "from the old house\n");
    lab.docker(1, &["config", "create", "site", &site]);
    lab.docker(
        1,
        &["secret", "create", "key", &file(folder, "key", "s3cret")],
    );
    for (name, flag) in [
        ("web", "--config=source=site,target=/etc/site"),
        ("safe", "--secret=key"),
        ("old", "--label=a=b"),
    ] {
        let args = [
            "service",
            "create",
            "--detach",
            "--no-resolve-image",
            "--constraint=node.role==manager",
            "--stop-grace-period=1s",
            "--env=HOUSE={{.Node.Hostname}}",
            flag,
            "--name",
            name,
            IMAGE,
        ];
        lab.docker(1, &args);
    }
}

#[test]
fn docker_swarm_is_imported() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    old_swarm(&lab, folder.path());
    lab.ok(2, &["swarm", "init", "--advertise-addr", &lab.ip(2)]);
    let node = lab.name(2);
    lab.ok(
        2,
        &["service", "create", "--name", "old", "--replicas=0", IMAGE],
    );

    let engine = format!("unix://{}", lab.run(&["engine", "1"]));
    let import = ["import", "--from-docker", &engine];
    let said = lab.skep(2, &import);
    said.expect_ok("a plan");
    for words in [
        "network back: create\n",
        "config site: create\n",
        &format!("node {node}: add labels zone=eu\n"),
        "secret key: create manually\n",
        "service safe: create later, needs key\n",
        "service web: create\n",
    ] {
        assert!(said.out.contains(words), "{words}: {said}");
    }
    assert!(said.err.contains("service old: already exists"), "{said}");
    assert!(said.err.contains("skep secret create key -"), "{said}");
    let names = ["service", "ls", "--format", "{{.Name}}"];
    assert_eq!(lab.ok(2, &names), "old\n", "a plan changes nothing");

    // The import creates all that it can, although one service must wait for its secret.
    let apply = ["import", "--from-docker", &engine, "--apply"];
    lab.skep(2, &apply)
        .expect_refusal(1, &["service safe was not created yet: it needs key"]);
    let web = lab.until_containers(&[2], "web", 1);
    let read = |what: &[&str]| lab.docker(2, &[&["exec", &web[0].id], what].concat());
    assert_eq!(read(&["cat", "/etc/site"]), "from the old house\n");
    assert_eq!(read(&["sh", "-c", "echo $HOUSE"]).trim(), node);
    let labels = ["node", "inspect", "--format", "{{.Spec.Labels}}", "self"];
    assert!(lab.ok(2, &labels).contains("zone:eu"));

    // Copies the secret from a container that has it.
    let old = lab.until_containers(&[1], "safe", 1);
    let key = lab.docker(1, &["exec", &old[0].id, "cat", "/run/secrets/key"]);
    let key = file(folder.path(), "key", &key);
    lab.ok(2, &["secret", "create", "key", &key]);
    let said = lab.skep(2, &apply);
    said.expect_ok("the rest");
    assert_eq!(said.out, "Creating service safe\n", "{said}");
    let safe = lab.until_containers(&[2], "safe", 1);
    let read = ["exec", &safe[0].id, "cat", "/run/secrets/key"];
    assert_eq!(lab.docker(2, &read), "s3cret");

    let said = lab.skep(2, &apply);
    said.expect_ok("nothing more");
    assert_eq!(said.out, "", "{said}");
    assert!(said.err.contains("has already been imported"), "{said}");
}

/// Makes all hosts nodes of both swarms, with the first as their manager. Returns the address of its
/// engine.
pub fn two_swarms(lab: &Lab) -> String {
    let address = lab.ip(1);
    lab.docker(1, &["swarm", "init", "--advertise-addr", &address]);
    let old_token = lab.docker(1, &["swarm", "join-token", "-q", "worker"]);
    let (old, new) = (format!("{address}:2377"), format!("{address}:2378"));
    lab.ok(
        1,
        &[
            "swarm",
            "init",
            "--advertise-addr",
            &new,
            "--listen-addr",
            "0.0.0.0:2378",
        ],
    );
    let token = lab.token("worker");
    for host in lab.hosts().skip(1) {
        lab.docker(host, &["swarm", "join", "--token", old_token.trim(), &old]);
        lab.ok(host, &["swarm", "join", "--token", &token, &new]);
    }
    lab.until_ready(lab.hosts().count());
    format!("unix://{}", lab.named("engine", 1))
}

/// Starts a takeover, and sends it a signal as soon as it has paused `db` in the Docker Swarm.
fn interrupt(lab: &Lab, takeover: &[&str], signal: Signal) -> String {
    let mut command = lab.skep_command(1, &[takeover, &["--monitor=10m"]].concat());
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let replicas = "{{.Spec.Mode.Replicated.Replicas}}";
    eventually(CONVERGE, "the old service is paused", || {
        let replicas = lab.docker(1, &["service", "inspect", "-f", replicas, "db"]);
        let has_ended = child.try_wait().unwrap().is_some();
        (replicas == "0\n" || has_ended)
            .then_some(())
            .ok_or(replicas)
    });
    let runs = child.try_wait().unwrap().is_none();
    if runs {
        kill(Pid::from_raw(child.id().try_into().unwrap()), signal).unwrap();
    }
    let said = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    assert!(runs, "the takeover ended by itself: {said}");
    said
}

#[test]
fn interrupted_takeover_resumes_or_rolls_back() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    let engine = two_swarms(&lab);
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    std::fs::write(&key, b"\xff\0\r\n").unwrap();
    lab.docker(1, &["secret", "create", "key", key.to_str().unwrap()]);
    for flags in [
        "--name=db --mount=source=rows,target=/data --secret=key --publish=8080:80",
        "--name=agent --mode=global",
        "--name=job --mode=replicated-job --entrypoint=true",
    ] {
        let line = format!("service create --detach --no-resolve-image {flags} {IMAGE}");
        lab.docker(1, &line.split(' ').collect::<Vec<_>>());
    }
    let in_db = |script: &str| {
        let db = lab.until_containers(&[1, 2], "db", 1).remove(0);
        lab.docker(db.host, &["exec", &db.id, "sh", "-c", script])
    };
    in_db("echo old >/data/log; cat /run/secrets/key >/data/key");
    let takeover = ["import", "takeover", "--from-docker", &engine, "--all"];
    let with = |flag: &str| lab.skep(1, &[&takeover[..], &[flag]].concat());
    let states = || {
        let states = lab.docker(1, &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]);
        states.trim().replace('\n', ", ")
    };
    let before = "agent 2/2, db 1/1, job 0/1 (1/1 completed)";
    eventually(CONVERGE, "the job has ended", || {
        let states = states();
        (states == before).then_some(()).ok_or(states)
    });
    let job = lab.docker(1, &["service", "ps", "-q", "job"]);
    let said = with("--dry-run");
    assert!(said.out.contains("secret key: copy\n"), "{said}");
    assert_eq!(lab.ok(1, &["service", "ls", "-q"]), "");

    let said = interrupt(&lab, &takeover, Signal::SIGINT);
    assert!(said.contains("running in the Docker Swarm again"), "{said}");
    assert_eq!(in_db("cat /data/log"), "old\n");

    interrupt(&lab, &takeover, Signal::SIGKILL);
    with("--monitor=1s").expect_ok("the second run");
    assert_eq!(states(), "agent 0/0, db 0/0, job 0/1 (1/1 completed)");
    lab.until_running(1, "agent", 2);
    assert!(lab.tasks(1, "job").unwrap().is_empty());
    in_db("busybox cmp /run/secrets/key /data/key && echo new >>/data/log");
    let url = format!("http://{}:8080", lab.ip(2));
    lab.inside(1, &["busybox", "wget", "-qO-", &url]);
    let said = with("--monitor=1s");
    assert!(said.err.contains("nothing left to take over"), "{said}");

    // The way back leads to where the data is now.
    let host = 3 - lab.until_containers(&[1, 2], "db", 1)[0].host;
    lab.ok(1, &["volume", "move", "rows", &lab.name(host)]);
    with("--back").expect_ok("going back");
    assert_eq!(states(), before);
    assert_eq!(in_db("cat /data/log"), "old\nnew\n");
    assert_eq!(lab.docker(1, &["service", "ps", "-q", "job"]), job);
}
