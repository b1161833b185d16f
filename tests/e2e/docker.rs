//! Docker's own client on the daemon's Docker socket, which combines the host's engine with
//! Skep's swarm.

use std::io::{ErrorKind, Write};
use std::path::Path;
use std::process::Command;

use crate::lab::{IMAGE, Lab, Said, through};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Timeout of a client command, in seconds.
const DEADLINE_SECONDS: &str = "300";

/// Returns incompressible pseudo-random bytes, the same every time.
pub fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x9E37_79B9_7F4A_7C15_u64;
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// Returns a `docker` command on the Docker socket of the daemon of `host`.
pub fn command(lab: &Lab, host: usize, args: &[&str]) -> Command {
    let socket = lab.named("docker-sock", host);
    let mut command = Command::new("timeout");
    command
        .args([DEADLINE_SECONDS, "docker"])
        .env("DOCKER_HOST", format!("unix://{socket}"))
        .env("DOCKER_BUILDKIT", "0")
        .args(args);
    command
}

pub fn docker(lab: &Lab, host: usize, args: &[&str]) -> Said {
    Said::run(command(lab, host, args))
}

/// Runs `docker` on the daemon's Docker socket; it has to succeed. Returns its output.
#[track_caller]
pub fn ok(lab: &Lab, host: usize, args: &[&str]) -> String {
    let said = docker(lab, host, args);
    said.expect_ok(&format!("docker {}", args.join(" ")));
    said.out.trim_end().to_owned()
}

/// Runs `docker` on the given `socket`; it has to succeed. Returns its output.
#[track_caller]
pub fn at(socket: &str, args: &[&str]) -> String {
    let mut command = Command::new("timeout");
    command.args([
        DEADLINE_SECONDS,
        "docker",
        "-H",
        &format!("unix://{socket}"),
    ]);
    command.args(args);
    let said = Said::run(command);
    said.expect_ok(&format!("docker {}", args.join(" ")));
    said.out.trim_end().to_owned()
}

/// Runs `docker` with `input` on its stdin. Returns its stdout.
#[track_caller]
fn piped(lab: &Lab, host: usize, args: &[&str], input: &[u8]) -> Vec<u8> {
    through(command(lab, host, args), input)
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn docker_cli_uses_the_engine_then_a_swarm() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    the_stock_client_has_its_engine_through_the_daemon(&lab);
    the_stock_client_forms_a_swarm(&lab);
}

#[test]
fn docker_cli_reads_and_updates_a_swarm() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    the_stock_client_has_networks_of_the_swarm_beside_its_own(&lab);
    the_stock_client_changes_the_swarm(&lab);
    let second = lab.name(2);
    lab.ok(1, &["node", "update", "--availability", "active", &second]);
    the_stock_client_reads_the_swarm(&lab);
}

fn the_stock_client_has_its_engine_through_the_daemon(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let big = folder.path().join("big");
    std::fs::write(&big, noise(48 << 20)).unwrap();
    let bytes = std::fs::read(&big).unwrap();

    // The socket reports the engine's versions, and no swarm.
    let engine = lab.docker(1, &["version", "--format", "{{.Server.APIVersion}}"]);
    let through = ok(lab, 1, &["version", "--format", "{{.Server.APIVersion}}"]);
    assert_eq!(through, engine.trim_end());
    let state = ok(lab, 1, &["info", "--format", "{{.Swarm.LocalNodeState}}"]);
    assert_eq!(state, "inactive");

    // Hijacked connection with a half-close: the input ends before the output.
    let input = &bytes[..8 << 20];
    let run = ["run", "-i", "--rm", IMAGE, "cat"];
    assert!(piped(lab, 1, &run, input) == input, "run -i lost something");
    ok(
        lab,
        1,
        &["run", "-d", "--name", "box", IMAGE, "sleep", "600"],
    );
    let exec = ["exec", "-i", "box", "cat"];
    assert!(
        piped(lab, 1, &exec, input) == input,
        "exec -i lost something"
    );

    // Transfers large files in both directions.
    ok(lab, 1, &["cp", path(&big), "box:/tmp/big"]);
    let back = folder.path().join("back");
    ok(lab, 1, &["cp", "box:/tmp/big", path(&back)]);
    assert!(
        std::fs::read(&back).unwrap() == bytes,
        "cp changed the file"
    );

    // Sends a build context, and builds an image from it.
    let dockerfile = format!("FROM {IMAGE}\nCOPY big /big\nRUN cat /big >/again\n");
    std::fs::write(folder.path().join("Dockerfile"), dockerfile).unwrap();
    std::fs::remove_file(&back).unwrap();
    ok(lab, 1, &["build", "-t", "made:1", path(folder.path())]);
    let made = piped(lab, 1, &["run", "--rm", "made:1", "cat", "/again"], b"");
    assert!(made == bytes, "the image has another file");

    // Errors of the engine are passed through unchanged.
    let direct = {
        let socket = lab.run(&["engine", "1"]);
        let mut command = Command::new("docker");
        command.args(["-H", &format!("unix://{socket}"), "inspect", "nothing"]);
        Said::run(command)
    };
    let said = docker(lab, 1, &["inspect", "nothing"]);
    assert_eq!((said.code, &said.err), (direct.code, &direct.err));
    let said = docker(lab, 1, &["node", "ls"]);
    said.expect_refusal(
        1,
        &["This node is not a swarm manager.", "docker swarm init"],
    );
}

fn the_stock_client_reads_the_swarm(lab: &Lab) {
    let one_each = ["--replicas-max-per-node", "1"];
    lab.create(
        "web",
        2,
        &[&["--label", "tier=front"][..], &one_each].concat(),
    );
    lab.until_containers(&[1, 2], "web", 2);
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    std::fs::write(&data, "hunter2").unwrap();
    lab.ok(1, &["secret", "create", "token", path(&data)]);
    lab.ok(1, &["config", "create", "motd", path(&data)]);
    let (first, second) = (lab.name(1), lab.name(2));

    let format =
        "{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}} {{.Self}} {{.TLSStatus}}";
    assert_eq!(
        ok(lab, 1, &["node", "ls", "--format", format]),
        format!("{first} Ready Active Leader true Ready\n{second} Ready Active  false Ready")
    );
    let format = "{{.Name}} {{.Mode}} {{.Replicas}} {{.Image}}";
    assert_eq!(
        ok(lab, 1, &["service", "ls", "--format", format]),
        format!("web replicated 2/2 (max 1 per node) {IMAGE}")
    );
    for (filter, found) in [
        ("label=tier=front", "web"),
        ("label=tier=back", ""),
        ("name=w", "web"),
    ] {
        let args = ["service", "ls", "--filter", filter, "--format", "{{.Name}}"];
        assert_eq!(ok(lab, 1, &args), found, "{filter}");
    }
    let format = "{{.Name}} {{.Node}} {{.DesiredState}} {{.Error}}";
    let tasks = ok(lab, 1, &["service", "ps", "web", "--format", format]);
    let mut nodes: Vec<&str> = tasks
        .lines()
        .map(|line| line.split(' ').nth(1).unwrap())
        .collect();
    nodes.sort_unstable();
    assert_eq!(nodes, [first.as_str(), second.as_str()], "{tasks}");
    eventually(CONVERGE, "one task is there, and none that was", || {
        let ps = ["node", "ps", "--format", "{{.DesiredState}}", &second];
        let here = ok(lab, 1, &ps);
        (here == "Running").then_some(()).ok_or(here)
    });
    let pretty = ok(lab, 1, &["service", "inspect", "--pretty", "web"]);
    for line in [
        "Name:\t\tweb",
        " Replicas:\t2",
        " tier=front",
        " Parallelism:\t1",
    ] {
        assert!(pretty.contains(line), "{line:?} is not in\n{pretty}");
    }
    ok(lab, 1, &["node", "inspect", "--pretty", "self"]);
    assert_eq!(
        ok(lab, 1, &["secret", "ls", "--format", "{{.Name}}"]),
        "token"
    );
    let spec = ok(
        lab,
        1,
        &["secret", "inspect", "token", "--format", "{{json .Spec}}"],
    );
    assert_eq!(spec, r#"{"Name":"token","Labels":{}}"#);
    let data = ok(
        lab,
        1,
        &[
            "config",
            "inspect",
            "motd",
            "--format",
            "{{json .Spec.Data}}",
        ],
    );
    assert_eq!(data, r#""aHVudGVyMg==""#);
    let token = ok(lab, 1, &["swarm", "join-token", "-q", "worker"]);
    assert_eq!(token, lab.token("worker"));

    let format = "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.Nodes}} {{.Swarm.Managers}}";
    assert_eq!(ok(lab, 1, &["info", "--format", format]), "active true 2 1");
    assert_eq!(
        ok(lab, 2, &["info", "--format", format]),
        "active false 0 0"
    );

    // Docker's error messages for unknown objects and filters.
    docker(lab, 1, &["service", "inspect", "nope"]).expect_refusal(1, &["no such service: nope"]);
    let said = docker(lab, 1, &["service", "ls", "--filter", "colour=red"]);
    said.expect_refusal(1, &["invalid filter 'colour'"]);
    docker(lab, 2, &["service", "ls"]).expect_refusal(
        1,
        &[
            "This node is not a swarm manager. Worker nodes can't be used to view or modify \
           cluster state. Please run this command on a manager node or promote the current node \
           to a manager.",
        ],
    );

    // Swarm requests still work while the host's engine is down.
    lab.run(&["stop-engine", "1"]);
    let said = docker(lab, 1, &["ps"]);
    said.expect_refusal(1, &["Docker Engine cannot be reached"]);
    eventually(CONVERGE, "the swarm is read without an engine", || {
        let said = docker(lab, 1, &["node", "ls", "-q"]);
        (said.code == 0 && said.out.lines().count() == 2)
            .then_some(())
            .ok_or(said.to_string())
    });
}

/// Sends a raw HTTP request. Returns the status and the body.
fn raw(lab: &Lab, method: &str, target: &str, body: &str) -> (u16, String) {
    let socket = lab.run(&["docker-sock", "1"]);
    let mut stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
    let deadline = Some(std::time::Duration::from_secs(60));
    stream.set_read_timeout(deadline).unwrap();
    let length = body.len();
    let said = write!(
        stream,
        "{method} {target} HTTP/1.1\r\nHost: d\r\nContent-Type: application/json\r\n\
         Connection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let mut answer = Vec::new();
    let heard = std::io::Read::read_to_end(&mut stream, &mut answer);
    // The server may answer an oversized request and close the connection before it has read
    // all of it.
    for error in [said.err(), heard.err()].into_iter().flatten() {
        let is_cut_short = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];
        assert!(is_cut_short.contains(&error.kind()), "{error}");
    }
    let answer = String::from_utf8(answer).unwrap();
    let status = answer.split(' ').nth(1).unwrap().parse().unwrap();
    let body = answer.split_once("\r\n\r\n").unwrap().1;
    (status, body.trim_end().to_owned())
}

fn the_stock_client_changes_the_swarm(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    std::fs::write(&data, "hunter2").unwrap();

    // The client waits for convergence and shows the progress.
    let create = [
        "service",
        "create",
        "--name",
        "web",
        "--replicas",
        "2",
        "--label",
        "a=b",
        "--env",
        "A=1",
        "--restart-delay",
        "1s",
        "--stop-grace-period",
        "2s",
        "--update-monitor",
        "1s",
        IMAGE,
    ];
    let said = ok(lab, 1, &create);
    assert!(
        said.contains("Service ") && said.contains(" converged"),
        "{said}"
    );
    lab.until_containers(&[1, 2], "web", 2);
    // Settings that only Skep has survive an update by a Docker client.
    lab.ok(1, &["service", "update", "--max-unavailable", "1", "web"]);
    let update = ["service", "update", "--env-add", "B=2", "web"];
    assert!(ok(lab, 1, &update).contains(" converged"));
    let env = "{{json .Spec.TaskTemplate.ContainerSpec.Env}}";
    let inspect = ["service", "inspect", "--format", env, "web"];
    // The client sends the variables in random order.
    let both = [r#"["A=1","B=2"]"#, r#"["B=2","A=1"]"#];
    let said = ok(lab, 1, &inspect);
    assert!(both.contains(&said.as_str()), "{said}");
    let kept = lab.ok(
        1,
        &[
            "service",
            "inspect",
            "--format",
            "{{.Spec.MaxUnavailable}}",
            "web",
        ],
    );
    assert_eq!(kept.trim(), "1");
    assert!(ok(lab, 1, &["service", "scale", "web=3"]).contains(" converged"));
    lab.until_containers(&[1, 2], "web", 3);
    ok(lab, 1, &["service", "rollback", "web"]);
    ok(lab, 1, &["service", "update", "--env-rm", "B", "web"]);
    assert_eq!(ok(lab, 1, &inspect), r#"["A=1"]"#);

    // Creates secrets and configs, and a service that uses them.
    ok(
        lab,
        1,
        &["secret", "create", "--label", "k=v", "token", path(&data)],
    );
    ok(lab, 1, &["config", "create", "motd", path(&data)]);
    ok(
        lab,
        1,
        &[
            "service",
            "update",
            "--secret-add",
            "token",
            "--config-add",
            "motd",
            "web",
        ],
    );
    let said = docker(lab, 1, &["secret", "rm", "token"]);
    said.expect_refusal(
        1,
        &["secret 'token' is in use by the following service: web"],
    );
    let said = docker(lab, 1, &["secret", "create", "token", path(&data)]);
    said.expect_refusal(1, &["secret token already exists"]);

    // The client waits until a job completes.
    let job = [
        "service",
        "create",
        "--name",
        "once",
        "--mode",
        "replicated-job",
        "--replicas",
        "2",
        "--restart-condition",
        "none",
        IMAGE,
        "true",
    ];
    assert!(ok(lab, 1, &job).contains("job complete"));

    // Labels and drains a node.
    let second = lab.name(2);
    ok(
        lab,
        1,
        &[
            "node",
            "update",
            "--label-add",
            "zone=eu",
            "--availability",
            "drain",
            &second,
        ],
    );
    let format = "{{.Spec.Availability}} {{.Spec.Labels.zone}}";
    assert_eq!(
        ok(lab, 1, &["node", "inspect", "--format", format, &second]),
        "drain eu"
    );
    lab.until_containers(&[1], "web", 2);

    // Invalid requests get Docker's error messages and status codes.
    let service = r#"{"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"i"}}}"#;
    let refused = |target: &str, body: &str| raw(lab, "POST", target, body);
    let (status, said) = refused("/v1.41/services/create", service);
    assert_eq!(status, 409);
    assert!(
        said.contains("name conflicts with an existing object: service web"),
        "{said}"
    );
    let (status, said) = refused("/services/web/update?version=1", service);
    assert_eq!(
        (status, said.as_str()),
        (
            500,
            r#"{"message":"rpc error: code = Unknown desc = update out of sequence"}"#
        )
    );
    let (status, said) = refused("/services/nope/update?version=1", service);
    assert_eq!(
        (status, said.as_str()),
        (404, r#"{"message":"service nope not found"}"#)
    );
    assert_eq!(refused("/services/create", &"x".repeat(5 << 20)).0, 413);
    assert_eq!(raw(lab, "PUT", "/services/web", "{}").0, 404);

    ok(lab, 1, &["service", "rm", "web", "once"]);
    ok(lab, 1, &["secret", "rm", "token"]);
    ok(lab, 1, &["config", "rm", "motd"]);
    lab.until_containers(&[1, 2], "web", 0);
    assert_eq!(ok(lab, 1, &["service", "ls", "-q"]), "");
}

fn the_stock_client_has_networks_of_the_swarm_beside_its_own(lab: &Lab) {
    let create = ["network", "create", "--driver", "overlay", "--attachable"];
    let create = [&create[..], &["--subnet", "10.77.0.0/24", "back"]].concat();
    let id = ok(lab, 1, &create);
    let again = docker(lab, 1, &create);
    again.expect_refusal(1, &["network with name back already exists"]);
    ok(lab, 1, &["network", "create", "own"]);
    let listed = |filter: &str| {
        let format = "{{.Name}} {{.Driver}}";
        let said = ok(
            lab,
            1,
            &["network", "ls", "--filter", filter, "--format", format],
        );
        said.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(listed("scope=swarm"), ["back overlay", "ingress overlay"]);
    assert_eq!(listed("name=own"), ["own bridge"]);

    let service = [
        "service",
        "create",
        "--name",
        "web",
        "--network",
        "back",
        "--publish",
        "8080:80",
        "--replicas",
        "2",
        "--replicas-max-per-node",
        "1",
        IMAGE,
    ];
    ok(lab, 1, &service);
    lab.until_containers(&[1, 2], "web", 2);
    // Networks that also exist on the engine are listed once.
    assert_eq!(listed("name=back"), ["back overlay"]);
    let format = "{{range .Endpoint.VirtualIPs}}{{.NetworkID}} {{.Addr}}\n{{end}}";
    let ips = ok(lab, 1, &["service", "inspect", "--format", format, "web"]);
    let back = ips.lines().find(|line| line.starts_with(&id)).unwrap();
    assert!(back.contains(" 10.77.0.") && back.ends_with("/24"), "{ips}");
    let format = "{{range .Endpoint.Ports}}{{.PublishedPort}} {{.PublishMode}}{{end}}";
    let ports = ok(lab, 1, &["service", "inspect", "--format", format, "web"]);
    assert_eq!(ports, "8080 ingress");
    let format = "{{.Id}} {{len .Containers}} {{len (index .Services \"web\").Tasks}}";
    let inspect = [
        "network",
        "inspect",
        "--verbose",
        "--format",
        format,
        "back",
    ];
    assert_eq!(ok(lab, 1, &inspect), format!("{id} 1 2"));

    // Some clients name the engine's own networks by its ids.
    let host = ["network", "inspect", "--format", "{{.Id}}", "host"];
    let spec = serde_json::json!({
        "Name": "near",
        "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {
            "ContainerSpec": {"Image": IMAGE},
            "Networks": [{"Target": ok(lab, 1, &host)}],
        },
    });
    let (status, said) = raw(lab, "POST", "/services/create", &spec.to_string());
    assert_eq!(status, 201, "{said}");

    let used = docker(lab, 1, &["network", "rm", "back"]);
    used.expect_refusal(1, &["in use by service web"]);
    ok(lab, 1, &["service", "rm", "web", "near"]);
    ok(lab, 1, &["network", "rm", "back", "own"]);
    assert_eq!(listed("name=back"), [""; 0]);
}

fn the_stock_client_forms_a_swarm(lab: &Lab) {
    let said = ok(lab, 1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    assert!(said.contains("is now a manager"), "{said}");
    let again = docker(lab, 1, &["swarm", "init"]);
    again.expect_refusal(1, &["This node is already part of a swarm."]);
    let token = ok(lab, 1, &["swarm", "join-token", "-q", "worker"]);
    let remote = format!("{}:2377", lab.ip(1));
    let own = lab.ip(2);
    let join = [
        "swarm",
        "join",
        "--token",
        &token,
        "--advertise-addr",
        &own,
        &remote,
    ];
    assert_eq!(ok(lab, 2, &join), "This node joined a swarm as a worker.");
    lab.until_ready(2);

    ok(lab, 1, &["swarm", "update", "--task-history-limit", "3"]);
    let format = "{{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}";
    assert_eq!(ok(lab, 1, &["info", "--format", format]), "3");
    let rotated = ok(lab, 1, &["swarm", "join-token", "--rotate", "-q", "worker"]);
    assert_ne!(rotated, token);

    let last = docker(lab, 1, &["swarm", "leave"]);
    assert_eq!(last.code, 1, "{last}");
    assert_eq!(ok(lab, 2, &["swarm", "leave"]), "Node left the swarm.");
    let outside = docker(lab, 2, &["swarm", "leave"]);
    outside.expect_refusal(1, &["This node is not part of a swarm"]);
    let node = lab.name(2);
    ok(lab, 1, &["node", "rm", "--force", &node]);
    assert_eq!(ok(lab, 1, &["node", "ls", "-q"]).lines().count(), 1);
    assert_eq!(
        ok(lab, 1, &["swarm", "leave", "--force"]),
        "Node left the swarm."
    );
}
