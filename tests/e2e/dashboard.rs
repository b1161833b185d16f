//! `skep dashboard` in a real browser.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sched::{CloneFlags, unshare};

use crate::clients::{bounded, node};
use crate::lab::{IMAGE, Lab, Said};

/// Timeout of a browser's run, in seconds.
const DEADLINE_SECONDS: &str = "900";
const CHROMIUM: &str = "/usr/bin/chromium";

/// A running server, which prints its address first. Killed on drop.
struct Server {
    process: Child,
    address: String,
}

impl Server {
    fn start(mut command: Command) -> Self {
        command.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut address = String::new();
        let out = process.stdout.take().unwrap();
        BufReader::new(out).read_line(&mut address).unwrap();
        let address = address.trim().to_owned();
        assert!(address.starts_with("http://"), "no address: {address}");
        Self { process, address }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn file(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/dashboard");
    folder.join(name)
}

/// Whether Chromium is installed. Panics in CI if it is not.
fn has_browser() -> bool {
    let there = Path::new(CHROMIUM).exists();
    assert!(
        there || std::env::var_os("CI").is_none(),
        "CI runs every test, and there is no {CHROMIUM}"
    );
    if !there {
        eprintln!("NOT RUN: there is no {CHROMIUM}: deploy/prepare --tests installs it");
    }
    there
}

/// Returns the folder with the program that drives the browser; installs it the first time.
fn driver() -> PathBuf {
    node("playwright-core-1.57.0", &["playwright-core@1.57.0"])
}

/// Runs `work` in a network namespace of its own, from which the hosts of `lab` are reached. A browser
/// gives up all its requests whenever a network interface comes or goes, as one does on this machine
/// with the lab of each other test.
fn at_a_desk(lab: Option<&Lab>, work: impl FnOnce() + Send) {
    // While the registry of packages can be reached.
    driver();
    if !nix::unistd::geteuid().is_root() {
        // There are no labs then.
        return work();
    }
    let ip = |args: &str| {
        let mut command = Command::new("ip");
        command.args(args.split(' '));
        Said::run(command).expect_ok(args);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            ip("link set lo up");
            if let Some(lab) = lab {
                let wire = lab.wire();
                let wire = wire.file_name().unwrap().to_str().unwrap();
                let gateway = lab.gateway();
                let (subnet, _) = gateway.rsplit_once('.').unwrap();
                ip(&format!(
                    "link add eth0 type veth peer name desk netns {wire}"
                ));
                ip(&format!("-n {wire} link set desk master br0 up"));
                // An address of IPv6 would appear a second later.
                ip("link set eth0 addrgenmode none");
                ip(&format!("addr add {subnet}.2/24 dev eth0"));
                ip("link set eth0 up");
            }
            work();
        });
    });
}

fn story_command(story: &str, server: &Server, more: &[&str]) -> Command {
    let home = driver();
    let mut command = bounded(DEADLINE_SECONDS, Path::new("node"));
    command.arg(file("browser.js")).arg(story);
    command.arg(&server.address).args(more);
    command.env("NODE_PATH", home.join("node_modules"));
    command.env("CHROMIUM", CHROMIUM);
    command
}

#[track_caller]
fn browse(story: &str, server: &Server, more: &[&str]) {
    Said::run(story_command(story, server, more)).expect_ok(story);
}

/// Creates a service that logs markup.
fn talk(lab: &Lab) {
    let script = "i=0; while :; do i=$((i + 1)); echo \"<b>tick</b> $i\"; sleep 1; done";
    let create = ["service", "create", "--stop-grace-period", "1s"];
    let create = [&create[..], &["--name", "talk", IMAGE]].concat();
    lab.ok(1, &[&create[..], &["sh", "-c", script]].concat());
    lab.until_running(1, "talk", 1);
}

/// Deploys the stack `shop`: a database with a volume and a config, and a job.
fn deploy_stack(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let compose = format!(
        "services:
  db:
    image: {IMAGE}
    command: [sleep, '3600']
    stop_grace_period: 1s
    environment: {{ GREETING: \"<i>hi</i>\\u202Eexe\" }}
    volumes: ['data:/data']
    configs: [site]
    deploy: {{ placement: {{ constraints: ['node.hostname=={}'] }} }}
  report:
    image: {IMAGE}
    command: ['true']
    deploy: {{ mode: replicated-job }}
volumes: {{ data: {{}} }}
configs: {{ site: {{ file: site.conf }} }}
",
        lab.name(1)
    );
    let path = folder.path().join("compose.yml");
    std::fs::write(&path, compose).unwrap();
    std::fs::write(folder.path().join("site.conf"), "content-of-site").unwrap();
    lab.ok(
        1,
        &["stack", "deploy", "-c", path.to_str().unwrap(), "shop"],
    );
    lab.until_running(1, "shop_db", 1);
}

#[test]
fn dashboard_works_for_operators_and_viewers() {
    if !has_browser() {
        return;
    }
    let Some(lab) = Lab::supervised(3, 3) else {
        return;
    };
    talk(&lab);
    deploy_stack(&lab);
    at_a_desk(Some(&lab), || {
        an_operator_runs_the_swarm_from_the_page(&lab);
        lab.ok(1, &["service", "scale", "talk=1"]);
        ten_viewers_watch_the_leader_fail(&lab);
        the_page_shows_each_outage(&lab);
    });
}

fn an_operator_runs_the_swarm_from_the_page(lab: &Lab) {
    let server = Server::start(lab.skep_command(1, &["dashboard", "--no-open"]));
    browse("operate", &server, &[&lab.name(2)]);
    drop(server);
    let server = Server::start(lab.skep_command(1, &["dashboard", "--listen", "127.0.0.1:0"]));
    browse("wall", &server, &[]);
}

fn ten_viewers_watch_the_leader_fail(lab: &Lab) {
    let server = Server::start(lab.skep_command(2, &["dashboard", "--no-open"]));
    browse("look", &server, &[]);
}

/// Takes away a host, the quorum, the daemon and the dashboard's server, each when the story asks.
fn the_page_shows_each_outage(lab: &Lab) {
    let server = Server::start(lab.skep_command(1, &["dashboard", "--no-open"]));
    let mut command = story_command("outages", &server, &[&lab.name(3)]);
    let mut story = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut replies = story.stdin.take().unwrap();
    let mut server = Some(server);
    for request in BufReader::new(story.stdout.take().unwrap()).lines() {
        match request.unwrap().as_str() {
            "end-dashboard" => drop(server.take()),
            request => drop(lab.run(&Vec::from_iter(request.split(' ')))),
        }
        writeln!(replies, "done").unwrap();
    }
    assert!(story.wait().unwrap().success(), "the story failed");
    assert!(server.is_none(), "the story ended early");
}

#[test]
fn dashboard_shows_a_thousand_hosts() {
    if !has_browser() {
        return;
    }
    let mut mock = Command::new("node");
    mock.arg(file("mock.mjs")).arg("1000");
    at_a_desk(None, || browse("large", &Server::start(mock), &[]));
}
