//! Exec, attach, copy and port forwarding to a container on another host, through a manager
//! that is not the leader.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;

use crate::docker::noise;
use crate::lab::{IMAGE, Lab, Said, through};
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn containers_are_reached_on_other_hosts() {
    let Some(lab) = Lab::swarm(3, 2) else { return };
    a_container_is_reached_from_any_manager(&lab);
    a_process_is_attached_to_and_left_running(&lab);
}

fn a_container_is_reached_from_any_manager(lab: &Lab) {
    let far = format!("node.hostname=={}", lab.name(3));
    let script = "echo deep >/tmp/index.html; exec httpd -f -p 127.0.0.1:8080 -h /tmp";
    let create = ["service", "create", "--name", "web", "--constraint", &far];
    lab.ok(
        1,
        &[
            &create[..],
            &["--env", "ZONE=eu", IMAGE, "sh", "-c", script],
        ]
        .concat(),
    );
    // Host 1 is the leader, so host 2 has to forward the request.
    let exec = |args: &[&str]| lab.skep(2, &[&["service", "exec"], args].concat());

    // Exec with stdin, stdout, stderr, environment variables and exit code.
    let said = exec(&[
        "-e",
        "MORE=x-x y-y",
        "web",
        "sh",
        "-c",
        "echo $ZONE $MORE; echo no >&2; exit 7",
    ]);
    assert_eq!(
        (said.code, said.out.as_str(), said.err.as_str()),
        (7, "eu x-x y-y\n", "no\n")
    );
    let missing = exec(&["web.1", "no-such-program"]);
    assert!([126, 127].contains(&missing.code), "{missing}");
    // An id cannot begin like this name, which has a dash.
    exec(&["no-db", "true"]).expect_refusal(1, &["no such task or service: no-db"]);
    let input = noise(8 << 20);
    let cat = ["service", "exec", "-i", "web", "cat"];
    assert!(
        through(lab.skep_command(2, &cat), &input) == input,
        "exec -i lost something"
    );
    let log = lab.daemon_log(2);
    assert!(log.contains("exec: no-such-program"), "{log}");
    assert!(!log.contains("x-x"), "a variable is in the log: {log}");

    // Exec with a terminal, whose size the command sees.
    let skep = lab.skep_command(
        2,
        &["service", "exec", "-it", "web", "sh", "-c", "echo tty"],
    );
    let said = Said::on_terminal(&skep);
    said.expect_ok("exec -it");
    // The outer terminal also echoes the end of its own input.
    assert!(said.out.contains("tty\r\n"), "{said}");

    // Copies files in both directions, and a folder.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, &input).unwrap();
    let here = |path: &std::path::Path| path.to_str().unwrap().to_owned();
    lab.ok(2, &["service", "cp", &here(&file), "web:/tmp/big"]);
    lab.ok(
        2,
        &["service", "cp", "web:/tmp", &here(&dir.path().join("copy"))],
    );
    assert!(std::fs::read(dir.path().join("copy/big")).unwrap() == input);
    let said = lab.skep(2, &["service", "cp", "web:/nothing", &here(dir.path())]);
    said.expect_refusal(1, &["/nothing"]);

    // Shows processes and resource usage.
    let top = lab.ok(2, &["service", "top", "web"]);
    let row = top.lines().find(|line| line.contains("httpd")).unwrap();
    assert!(
        row.starts_with("web.1") && row.contains(&lab.name(3)),
        "{top}"
    );
    let format = "{{.Name}} {{.Node}} {{.PIDs}}";
    let stats = ["service", "stats", "--no-stream", "--format", format, "web"];
    // Processes of earlier commands may still be ending.
    eventually(CONVERGE, "the server is its only process", || {
        let said = lab.ok(2, &stats);
        let is_alone = said == format!("web.1 {} 1\n", lab.name(3));
        is_alone.then_some(()).ok_or(said)
    });

    // Forwards a port that only listens within the container.
    let forward = ["service", "port-forward", "web", "0:8080"];
    let mut forward = lab
        .skep_command(2, &forward)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut first = String::new();
    let mut out = BufReader::new(forward.stdout.take().unwrap());
    out.read_line(&mut first).unwrap();
    let addr = first.split(' ').next().unwrap();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(addr).unwrap();
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        assert!(page.ends_with("\r\n\r\ndeep\n"), "{page}");
    }
    forward.kill().unwrap();
    forward.wait().unwrap();
}

fn a_process_is_attached_to_and_left_running(lab: &Lab) {
    let far = format!("node.hostname=={}", lab.name(3));
    let create = ["service", "create", "--name", "echo", "--constraint", &far];
    let echo = ["--interactive", "--restart-condition", "none", IMAGE, "cat"];
    lab.ok(1, &[&create[..], &echo].concat());
    let mut attached = lab
        .skep_command(1, &["service", "attach", "echo"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = attached.stdin.take().unwrap();
    stdin.write_all(b"hello\n").unwrap();
    let mut line = String::new();
    let mut out = BufReader::new(attached.stdout.take().unwrap());
    out.read_line(&mut line).unwrap();
    assert_eq!(line, "hello\n");
    // A client that disconnects does not stop the container.
    attached.kill().unwrap();
    attached.wait().unwrap();
    drop(stdin);
    lab.until_running(1, "echo", 1);
}
