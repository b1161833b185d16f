//! A lab of real hosts for one test, made and removed by `deploy/lab`.
//!
//! Several labs run in parallel, each with its own names and addresses, because hosts spend
//! most of the time waiting for each other.

use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::LazyLock;

use parking_lot::{Condvar, Mutex};

use crate::view::CONVERGE;
use crate::wait::eventually;

/// Image that tests run: a web server and a shell. Every host has it from the start.
pub const IMAGE: &str = "skep/web:1";

/// Maximum concurrent labs; `--test-threads` sets how many run.
const PLACES: usize = 8;
/// Numbers that no running lab uses.
static FREE: LazyLock<Mutex<Vec<usize>>> =
    LazyLock::new(|| Mutex::new((0..PLACES).rev().collect()));
static LET_GO: Condvar = Condvar::new();

/// A lab's number, from which its names and addresses derive. Reserved until dropped.
struct LabSlot(usize);

impl LabSlot {
    fn take() -> Self {
        let mut free = FREE.lock();
        loop {
            if let Some(place) = free.pop() {
                return Self(place);
            }
            LET_GO.wait(&mut free);
        }
    }

    fn prefix(&self) -> String {
        let first = std::env::var("SKEP_LAB_PREFIX").unwrap_or_else(|_| "e2e".into());
        let letter = char::from(b'a' + u8::try_from(self.0).unwrap());
        format!("{first}{letter}")
    }

    fn subnet(&self) -> String {
        subnets()[self.0].clone()
    }
}

impl Drop for LabSlot {
    fn drop(&mut self) {
        let mut free = FREE.lock();
        free.push(self.0);
        LET_GO.notify_one();
    }
}

/// Reason why labs cannot run here, if any.
static MISSING: LazyLock<Option<String>> = LazyLock::new(missing);

fn missing() -> Option<String> {
    if !nix::unistd::geteuid().is_root() {
        return Some("hosts need root".into());
    }
    ["dockerd", "docker", "ip", "nsenter", "busybox"]
        .iter()
        .find(|tool| {
            !Command::new("sh")
                .args(["-c", &format!("command -v {tool}")])
                .stdout(Stdio::null())
                .status()
                .is_ok_and(|status| status.success())
        })
        .map(|tool| format!("there is no {tool}: deploy/prepare installs it"))
}

/// Hosts on this machine, removed on drop.
pub struct Lab {
    hosts: usize,
    engine_flags: String,
    daemon_flags: String,
    /// Programs that take precedence in the engines' search path.
    tools: Option<tempfile::TempDir>,
    place: LabSlot,
    /// Cached answers of [`Lab::named`], because a test asks for the same socket hundreds of times,
    /// and each time would start a shell.
    names: Mutex<BTreeMap<(&'static str, usize), String>>,
}

impl Lab {
    /// Starts `hosts` hosts with running daemons but no swarm. Returns `None`, with a
    /// warning, where labs cannot run; panics in CI.
    pub fn without_swarm(hosts: usize) -> Option<Self> {
        Self::make(hosts, 0, "", "", &[], None)
    }

    /// Starts `hosts` hosts without daemons, which [`Lab::daemon_of`] starts.
    pub fn engines(hosts: usize) -> Option<Self> {
        Self::make(hosts, 0, "", "", &["--engines"], None)
    }

    /// Starts a swarm of `hosts` hosts, of which the first `managers` are managers.
    pub fn swarm(hosts: usize, managers: usize) -> Option<Self> {
        Self::make(hosts, managers, "", "", &[], None)
    }

    /// Starts a swarm whose daemons are restarted when they exit.
    pub fn supervised(hosts: usize, managers: usize) -> Option<Self> {
        Self::make(hosts, managers, "", "", &["--supervise"], None)
    }

    /// Starts a swarm whose engines use live restore, so that containers survive a restart of the
    /// engine.
    pub fn with_live_restore(hosts: usize, managers: usize) -> Option<Self> {
        Self::make(hosts, managers, "--live-restore", "", &[], None)
    }

    /// Starts a swarm whose engines pull without TLS from registries on this machine, which
    /// they reach at [`Lab::gateway`].
    pub fn with_registries(hosts: usize, managers: usize) -> Option<Self> {
        let trust = subnets().map(|subnet| format!("--insecure-registry {subnet}.0/24"));
        Self::make(hosts, managers, &trust.join(" "), "", &[], None)
    }

    /// Starts a swarm whose daemons have these additional flags.
    pub fn with_daemon_flags(hosts: usize, managers: usize, flags: &str) -> Option<Self> {
        Self::make(hosts, managers, "", flags, &[], None)
    }

    /// Starts a swarm whose hosts have simulated NVIDIA GPUs with these names. The engines
    /// treat tasks with GPUs as if NVIDIA's toolkit was installed; its program that would
    /// open the devices is replaced by one that does nothing.
    pub fn with_gpus(hosts: usize, managers: usize, names: &[&str]) -> Option<Self> {
        let flags: Vec<String> = names
            .iter()
            .map(|name| format!("--generic-resource gpu={name}"))
            .collect();
        let tools = tempfile::tempdir().unwrap();
        let hook = tools.path().join("nvidia-container-runtime-hook");
        std::fs::write(&hook, "#!/bin/sh\nexit 0\n").unwrap();
        std::fs::set_permissions(&hook, Permissions::from_mode(0o755)).unwrap();
        Self::make(hosts, managers, "", &flags.join(" "), &[], Some(tools))
    }

    fn make(
        hosts: usize,
        managers: usize,
        engine_flags: &str,
        daemon_flags: &str,
        up: &[&str],
        tools: Option<tempfile::TempDir>,
    ) -> Option<Self> {
        if let Some(reason) = &*MISSING {
            assert!(
                std::env::var_os("CI").is_none(),
                "CI runs every test, and {reason}"
            );
            eprintln!("NOT RUN: {reason}");
            return None;
        }
        // Inherited by all that the tests start. Most of it lives for milliseconds, and would spend
        // a tenth of them on clearing huge pages.
        nix::sys::prctl::set_thp_disable(true).unwrap();
        let lab = Self {
            hosts,
            engine_flags: engine_flags.to_owned(),
            daemon_flags: daemon_flags.to_owned(),
            tools,
            place: LabSlot::take(),
            names: Mutex::default(),
        };
        lab.run(&[&["up", &hosts.to_string(), "--web"][..], up].concat());
        if managers > 0 {
            lab.form(managers);
        }
        Some(lab)
    }

    /// Creates a swarm on host 1, and joins the other hosts to it.
    pub fn form(&self, managers: usize) {
        self.ok(1, &["swarm", "init", "--advertise-addr", &self.ip(1)]);
        let mut tokens = BTreeMap::new();
        for host in 2..=self.hosts {
            let role = if host <= managers {
                "manager"
            } else {
                "worker"
            };
            let token = tokens.entry(role).or_insert_with(|| self.token(role));
            self.join(host, token).expect_ok("join");
        }
        self.until_ready(self.hosts);
    }

    /// Returns the join token for `role`.
    pub fn token(&self, role: &str) -> String {
        let token = self.ok(1, &["swarm", "join-token", "-q", role]);
        token.trim().to_owned()
    }

    /// Joins `host` to the swarm through host 1.
    pub fn join(&self, host: usize, token: &str) -> Said {
        let remote = format!("{}:2377", self.ip(1));
        let own = self.ip(host);
        let args = [
            "swarm",
            "join",
            "--token",
            token,
            "--advertise-addr",
            &own,
            &remote,
        ];
        self.skep(host, &args)
    }

    /// Waits until a manager lists `count` nodes as ready.
    pub fn until_ready(&self, count: usize) {
        eventually(CONVERGE, "all nodes are ready", || {
            let nodes = self.skep(1, &["node", "ls", "--format", "{{.Status}}"]);
            let ready = nodes.out.lines().filter(|line| *line == "Ready").count();
            (ready == count).then_some(()).ok_or(nodes.to_string())
        });
    }

    /// Runs a command of `deploy/lab`; it has to succeed. Returns its output.
    pub fn run(&self, args: &[&str]) -> String {
        let said = self.try_run(args);
        said.expect_ok(&format!("lab {}", args.join(" ")));
        said.out.trim_end().to_owned()
    }

    /// Runs a command of `deploy/lab` that may fail.
    pub fn try_run(&self, args: &[&str]) -> Said {
        Said::run(self.command(args))
    }

    /// Returns the command that starts a daemon of the version of `binary` on `host`, which has none.
    pub fn daemon_of(&self, host: usize, binary: &str) -> Command {
        let mut command = self.command(&["start-daemon", &host.to_string()]);
        command.env("SKEP_BIN", binary);
        command
    }

    /// Starts the stopped daemon of `host` with a clock that is `minutes` ahead.
    pub fn start_daemon_ahead(&self, host: usize, minutes: u32) {
        let mut command = self.command(&["start-daemon", &host.to_string()]);
        // The dynamic linker expands $LIB.
        let clock = format!(
            "LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1 FAKETIME=+{minutes}m \
             FAKETIME_DONT_FAKE_MONOTONIC=1"
        );
        command.env("SKEP_LAB_DAEMON_ENV", clock);
        Said::run(command).expect_ok("a daemon with another clock");
    }

    /// Restarts the engine of `host` with other flags.
    pub fn restart_engine_with(&self, host: usize, flags: &str) {
        self.run(&["stop-engine", &host.to_string()]);
        let mut command = self.command(&["start-engine", &host.to_string()]);
        command.env("SKEP_LAB_ENGINE_FLAGS", flags);
        Said::run(command).expect_ok("an engine with other flags");
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(script());
        command.args(args).env("SKEP_BIN", skep_binary());
        command.env("SKEP_LAB_ENGINE_FLAGS", &self.engine_flags);
        command.env("SKEP_LAB_DAEMON_FLAGS", &self.daemon_flags);
        let level = std::env::var("SKEP_LAB_LOG_LEVEL").unwrap_or_else(|_| "info".into());
        command.env("SKEP_LAB_LOG_LEVEL", level);
        command.env("SKEP_LAB_PREFIX", self.place.prefix());
        command.env("SKEP_LAB_SUBNET", self.place.subnet());
        if let Some(tools) = &self.tools {
            let all = std::env::var("PATH").unwrap_or_default();
            command.env("PATH", format!("{}:{all}", tools.path().display()));
        }
        command
    }

    /// Runs `skep` on `host`, as an operator there would.
    pub fn skep(&self, host: usize, args: &[&str]) -> Said {
        let mut command = Command::new(skep_binary());
        command
            .arg("--socket")
            .arg(self.path("sock", host))
            .args(args);
        Said::run(command)
    }

    /// Returns a `skep` command on `host`, for long-running ones such as `logs --follow`.
    pub fn skep_command(&self, host: usize, args: &[&str]) -> Command {
        let mut command = Command::new(skep_binary());
        command
            .arg("--socket")
            .arg(self.path("sock", host))
            .args(args);
        command
    }

    /// Runs `skep` on this machine, which is not in the swarm, against a manager's `address`.
    pub fn skep_remote(&self, address: &str, args: &[&str]) -> Said {
        let home = tempfile::tempdir().unwrap();
        let mut command = Command::new(skep_binary());
        command
            .args(["--timeout", "5s", "--host", address])
            .args(args);
        command.env("HOME", home.path());
        Said::run(command)
    }

    /// Runs `skep` on `host`; it has to succeed. Returns what it printed.
    pub fn ok(&self, host: usize, args: &[&str]) -> String {
        let said = self.skep(host, args);
        said.expect_ok(&format!("skep {}", args.join(" ")));
        said.out
    }

    /// Runs `docker` against the engine of `host`; it has to succeed.
    pub fn docker(&self, host: usize, args: &[&str]) -> String {
        let said = self.try_docker(host, args);
        said.expect_ok(&format!("docker {}", args.join(" ")));
        said.out
    }

    /// Runs `docker` against the engine of `host`; it may fail, for example because a
    /// container is gone.
    pub fn try_docker(&self, host: usize, args: &[&str]) -> Said {
        let mut command = Command::new("docker");
        let engine = format!("unix://{}", self.path("engine", host).display());
        command.args(["-H", &engine]).args(args);
        Said::run(command)
    }

    /// Runs a command in the namespaces of `host`; it has to succeed.
    pub fn inside(&self, host: usize, args: &[&str]) -> String {
        let host = host.to_string();
        let mut all = vec!["exec", host.as_str()];
        all.extend(args);
        self.run(&all)
    }

    /// Returns the daemon's log of `host`.
    pub fn daemon_log(&self, host: usize) -> String {
        let path = self.run(&["log", &host.to_string(), "daemon"]);
        std::fs::read_to_string(path).unwrap_or_default()
    }

    /// Returns the data folder of the daemon of `host`.
    pub fn data(&self, host: usize) -> PathBuf {
        self.path("data", host)
    }

    /// Returns the address of this machine, as the hosts reach it.
    pub fn gateway(&self) -> String {
        format!("{}.1", self.place.subnet())
    }

    /// Returns the address of `host`.
    pub fn ip(&self, host: usize) -> String {
        self.named("ip", host)
    }

    /// Returns the node name of `host`.
    pub fn name(&self, host: usize) -> String {
        format!("{}{host}", self.place.prefix())
    }

    /// Returns the path of the network namespace that carries all traffic between hosts.
    pub fn wire(&self) -> PathBuf {
        PathBuf::from(format!("/var/run/netns/{}-net", self.place.prefix()))
    }

    /// Returns the numbers of all hosts.
    pub fn hosts(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.hosts
    }

    fn path(&self, what: &'static str, host: usize) -> PathBuf {
        PathBuf::from(self.named(what, host))
    }

    /// Returns the answer of `deploy/lab` to `what` about `host`, which never changes.
    pub fn named(&self, what: &'static str, host: usize) -> String {
        let mut names = self.names.lock();
        let name = names
            .entry((what, host))
            .or_insert_with(|| self.run(&[what, &host.to_string()]));
        name.clone()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for host in self.hosts() {
                let log = self.daemon_log(host);
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(60)..].join("\n");
                eprintln!("--- daemon log of host {host}\n{end}");
            }
            if std::env::var_os("SKEP_E2E_KEEP").is_some() {
                eprintln!("SKEP_E2E_KEEP is set: the lab is left up");
                return;
            }
        }
        self.try_run(&["down"]);
    }
}

/// Result of a command.
pub struct Said {
    /// Exit code; -1 if it was ended by a signal.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Said {
    /// Runs `command` to its end, without stdin.
    pub fn run(mut command: Command) -> Self {
        command.stdin(Stdio::null());
        Self::of_with_stdin(command)
    }

    /// Runs `command` to its end on a terminal, without colours.
    pub fn on_terminal(command: &Command) -> Self {
        let line = format!("{command:?}");
        let mut script = Command::new("script");
        script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
        script.env("NO_COLOR", "1");
        Self::run(script)
    }

    /// Runs `command` to its end, with its configured stdin.
    pub fn of_with_stdin(mut command: Command) -> Self {
        let shown = format!("{command:?}");
        let output: Output = command
            .output()
            .unwrap_or_else(|error| panic!("{shown}: {error}"));
        Self {
            code: output.status.code().unwrap_or(-1),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    /// Panics with the complete output unless the command succeeded.
    #[track_caller]
    pub fn expect_ok(&self, what: &str) {
        assert!(self.code == 0, "{what}: {self}");
    }

    /// Asserts that the command failed with `code` and that stderr contains every word.
    #[track_caller]
    pub fn expect_refusal(&self, code: i32, words: &[&str]) {
        assert!(self.code == code, "expected exit code {code}: {self}");
        for word in words {
            let found = self.err.to_lowercase().contains(&word.to_lowercase());
            assert!(found, "stderr does not say '{word}': {self}");
        }
    }
}

impl std::fmt::Display for Said {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "exit {}\n{}{}", self.code, self.out, self.err)
    }
}

/// Runs a command with `input` on its stdin. Returns its stdout.
#[track_caller]
pub fn through(mut command: Command, input: &[u8]) -> Vec<u8> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(move || stdin.write_all(input));
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "{command:?}");
        writer.join().unwrap().unwrap();
        output.stdout
    })
}

/// Returns the path of the binary under test: `SKEP_BIN`, or the one that was built with the tests.
pub fn skep_binary() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| {
        std::env::var("SKEP_BIN").unwrap_or_else(|_| env!("CARGO_BIN_EXE_skep").into())
    });
    &PATH
}

/// Returns the first three numbers of the IPv4 addresses of each lab, by the lab's number.
pub fn subnets() -> [String; PLACES] {
    let first = std::env::var("SKEP_LAB_SUBNET").unwrap_or_else(|_| "10.98.0".into());
    let (network, number) = first.rsplit_once('.').unwrap();
    let number: usize = number.parse().unwrap();
    std::array::from_fn(|place| format!("{network}.{}", number + place))
}

fn script() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("deploy/lab")
}
