//! Streaming requests of Docker's own client: logs, events, and a root CA rotation that it
//! waits for.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use crate::docker::{command, ok};
use crate::lab::{IMAGE, Lab};
use crate::server::{self, Registry};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// A running command and the lines that it prints.
struct Listening {
    child: Child,
    lines: Receiver<String>,
}

impl Listening {
    fn to(mut command: Command) -> Self {
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (sender, lines) = channel();
        let out = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self { child, lines }
    }

    /// Returns the next line that satisfies `is_it`.
    #[track_caller]
    fn until(&self, what: &str, is_it: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + CONVERGE;
        let mut others = Vec::new();
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) if is_it(&line) => return line,
                Ok(line) => others.push(line),
                Err(_) => panic!("{what} is not among\n{}", others.join("\n")),
            }
        }
    }
}

impl Drop for Listening {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn docker_cli_deploys_stacks_and_streams_events() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    the_stock_client_deploys_a_stack(&lab);
    the_stock_client_hears_the_swarm(&lab);
}

fn the_stock_client_hears_the_swarm(lab: &Lab) {
    let format = "{{.Scope}} {{.Type}} {{.Action}} {{.Actor.Attributes.name}}";
    let events = Listening::to(command(lab, 1, &["events", "--format", format]));
    let of_nodes = ["events", "--filter", "type=node", "--format", format];
    let of_nodes = Listening::to(command(lab, 1, &of_nodes));
    let file = env!("CARGO_MANIFEST_DIR").to_owned() + "/Cargo.toml";
    let mut probes = 0..;
    eventually(CONVERGE, "events are heard", || {
        let name = format!("probe{}", probes.next().unwrap());
        ok(lab, 1, &["config", "create", &name, &file]);
        events
            .lines
            .recv_timeout(Duration::from_millis(500))
            .map(|_| ())
            .map_err(|e| e.to_string())
    });

    // Events of the swarm and of the host's engine arrive in one stream.
    // The engine reads each of the two streams for itself, so pairs of lines are far apart.
    let script = "i=0; while :; do i=$((i+1)); echo line $i; echo bad $i >&2; sleep 1; done";
    let create = [
        "service",
        "create",
        "--name",
        "talk",
        "--replicas",
        "2",
        "--replicas-max-per-node",
        "1",
        "--env",
        "ZONE=a b",
        "--log-driver",
        "json-file",
        "--log-opt",
        "env=ZONE",
        IMAGE,
        "sh",
        "-c",
        script,
    ];
    ok(lab, 1, &create);
    events.until("the new service", |l| l == "swarm service create talk");
    events.until("its container", |l| {
        l.starts_with("local container start talk.")
    });
    let second = lab.name(2);
    ok(
        lab,
        1,
        &["node", "update", "--availability", "pause", &second],
    );
    let node = format!("swarm node update {second}");
    of_nodes.until("the node", |line| line == node);

    // Logs come from every host, with the task's name, and take Swarm's filters.
    eventually(CONVERGE, "every task is heard", || {
        let said = ok(lab, 1, &["service", "logs", "talk"]);
        let all = lab.hosts().all(|host| {
            let node = format!("@{}", lab.name(host));
            said.lines()
                .any(|l| l.starts_with("talk.") && l.contains(&node) && l.ends_with("| line 1"))
        });
        if all { Ok(()) } else { Err(said) }
    });
    // The last two lines of each task, one of which went to stderr, unless the next pair is just being
    // written.
    eventually(CONVERGE, "a line of each task is on stdout", || {
        let raw = ["service", "logs", "--raw", "--tail", "2", "talk"];
        let said = ok(lab, 1, &raw);
        (said.lines().count() == 2).then_some(()).ok_or(said)
    });
    eventually(CONVERGE, "lines have their details", || {
        let details = ["service", "logs", "--details", "--tail", "2", "talk"];
        let said = ok(lab, 1, &details);
        let is_so = said.contains("| ZONE=a b line ");
        is_so.then_some(()).ok_or(said)
    });
    let task = ok(lab, 1, &["service", "ps", "-q", "--no-trunc", "talk"]);
    let task = task.lines().next().unwrap();
    let dated = [
        "service", "logs", "-t", "--since", "1s", "--tail", "5", task,
    ];
    let said = ok(lab, 1, &dated);
    assert!(said.lines().count() <= 5, "{said}");
    let year = |line: &str| line.starts_with("20") && line.contains("Z talk.");
    assert!(said.lines().all(year), "{said}");

    // Follows new log lines only.
    let follow = ["service", "logs", "-f", "--tail", "0", "talk"];
    let follow = Listening::to(command(lab, 1, &follow));
    for slot in 1..=2 {
        let of_slot = format!("talk.{slot}.");
        follow.until("a line of each task", |line| line.starts_with(&of_slot));
    }
}

#[test]
fn docker_cli_rotates_the_ca_and_pins_images() {
    if !server::is_possible() {
        return;
    }
    let Some(lab) = Lab::with_registries(2, 2) else {
        return;
    };
    let before = ok(&lab, 1, &["swarm", "ca"]);
    let after = ok(&lab, 1, &["swarm", "ca", "--rotate", "--quiet"]);
    let after = if after.is_empty() {
        // Without progress output the client does not print the new root either.
        ok(&lab, 1, &["swarm", "ca"])
    } else {
        after
    };
    assert_ne!(before, after);
    assert_eq!(lab.ok(2, &["swarm", "ca"]).trim_end(), after);
    // Writing back the settings that the client has read does not rotate the root again.
    ok(&lab, 1, &["swarm", "update", "--task-history-limit", "4"]);
    assert_eq!(ok(&lab, 1, &["swarm", "ca"]), after);

    let storage = tempfile::tempdir().unwrap();
    let registry = Registry::open(&lab.gateway(), storage.path());
    let image = format!("{}/team/web:1", registry.addr());
    lab.docker(1, &["tag", IMAGE, &image]);
    lab.docker(1, &["push", &image]);
    ok(&lab, 2, &["service", "create", "--name", "web", &image]);
    let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
    let pinned = ok(&lab, 1, &["service", "inspect", "--format", format, "web"]);
    assert!(pinned.starts_with(&format!("{image}@sha256:")), "{pinned}");
}

fn the_stock_client_deploys_a_stack(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("motd"), "hello").unwrap();
    let file = folder.path().join("stack.yaml");
    let text = format!(
        "version: '3.8'\nservices:\n  web:\n    image: {IMAGE}\n    configs: [motd]\n    \
         deploy: {{ replicas: 2 }}\nconfigs:\n  motd: {{ file: ./motd }}\n"
    );
    std::fs::write(&file, text).unwrap();
    let file = file.to_str().unwrap();
    let deploy = ["stack", "deploy", "--detach=true", "-c", file, "shop"];
    let said = ok(lab, 1, &deploy);
    for made in [
        "network shop_default",
        "config shop_motd",
        "service shop_web",
    ] {
        assert!(said.contains(&format!("Creating {made}")), "{said}");
    }
    lab.until_containers(&[1, 2], "shop_web", 2);
    let format = "{{.Name}} {{.Services}}";
    assert_eq!(ok(lab, 1, &["stack", "ls", "--format", format]), "shop 1");
    let format = "{{.Name}} {{.Replicas}}";
    let services = ["stack", "services", "--format", format, "shop"];
    eventually(CONVERGE, "both replicas are counted", || {
        let said = ok(lab, 1, &services);
        if said == "shop_web 2/2" {
            Ok(())
        } else {
            Err(said)
        }
    });
    let tasks = ok(lab, 1, &["stack", "ps", "--format", "{{.Name}}", "shop"]);
    let mut tasks: Vec<&str> = tasks.lines().collect();
    tasks.sort_unstable();
    assert_eq!(tasks, ["shop_web.1", "shop_web.2"]);
    let again = ok(lab, 1, &deploy);
    assert!(again.contains("Updating service shop_web"), "{again}");
    ok(lab, 1, &["stack", "rm", "shop"]);
    lab.until_containers(&[1, 2], "shop_web", 0);
    assert_eq!(ok(lab, 1, &["stack", "ls", "--format", "{{.Name}}"]), "");
}
