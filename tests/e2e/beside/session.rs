//! A long session of Docker's stock client, run against both Docker Swarm and Skep.
//!
//! `session.txt` has one command per line, each followed by its known differences and their
//! reasons. All other differences are reported.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::differences::{Allowed, unlisted};
use super::plain::Plain;
use super::{Beside, Side};
use crate::lab::{IMAGE, Said};

/// Timeout for both sides to converge to the same output.
const SETTLE: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(200);
/// Timeout of a command, in seconds.
const COMMAND_SECONDS: &str = "60";

/// A command and the permitted differences in its output.
#[derive(Debug)]
struct Step {
    line: usize,
    /// Node that the command is sent to: 1 or 2.
    node: usize,
    /// Whether the command is read-only, and repeated until both sides give the same output.
    settles: bool,
    /// Variable that keeps the output for later commands.
    keep: Option<String>,
    words: Vec<String>,
    allowed: Vec<Allowed>,
}

/// Parses the session: `[on 2] [settle] [NAME =] COMMAND`, with comments after `#` and
/// permitted differences indented. Differences before the first command apply to all.
fn read(text: &str) -> (Vec<Allowed>, Vec<Step>) {
    let (mut anywhere, mut steps) = (Vec::new(), Vec::<Step>::new());
    for (number, line) in text.lines().enumerate() {
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            continue;
        }
        if line.starts_with(' ') {
            let allowed = Allowed::parse(line.trim())
                .unwrap_or_else(|| panic!("line {}: {line}", number + 1));
            match steps.last_mut() {
                Some(step) => step.allowed.push(allowed),
                None => anywhere.push(allowed),
            }
            continue;
        }
        let (node, line) = match line.strip_prefix("on 2 ") {
            Some(rest) => (2, rest),
            None => (1, line),
        };
        let (settles, line) = match line.strip_prefix("settle ") {
            Some(rest) => (true, rest),
            None => (false, line),
        };
        let (keep, line) = match line.split_once(" = ") {
            Some((name, rest)) if !name.contains(' ') => (Some(name.to_owned()), rest),
            _ => (None, line),
        };
        steps.push(Step {
            line: number + 1,
            node,
            settles,
            keep,
            words: words(line),
            allowed: Vec::new(),
        });
    }
    (anywhere, steps)
}

/// Splits a command into words, which may be in single quotes.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (i, part) in line.split('\'').enumerate() {
        match i % 2 {
            0 => words.extend(part.split_whitespace().map(str::to_owned)),
            _ => words.push(part.to_owned()),
        }
    }
    words
}

/// One side's run of the session.
struct Conversation<'a> {
    beside: &'a Beside,
    side: Side,
    client: &'a Path,
    plain: Plain,
    names: BTreeMap<String, String>,
}

impl<'a> Conversation<'a> {
    fn new(beside: &'a Beside, side: Side, client: &'a Path, folder: &Path) -> Self {
        let lab = &beside.lab;
        let host = |node| Beside::host(side, node);
        // Time from which events are shown, because an engine also replays those of former swarms.
        let began = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let names = [
            ("image", IMAGE.to_owned()),
            ("began", began.as_secs().to_string()),
            ("folder", folder.display().to_string()),
            ("one", lab.name(host(1))),
            ("two", lab.name(host(2))),
            ("address-one", lab.ip(host(1))),
            ("address-two", lab.ip(host(2))),
        ];
        Self {
            beside,
            side,
            client,
            plain: Plain::new(beside, side),
            names: names.map(|(name, value)| (name.to_owned(), value)).into(),
        }
    }

    fn say(&mut self, step: &Step) -> Vec<String> {
        let filled = step.words.iter().map(|word| {
            let names = self.names.iter();
            names.fold(word.clone(), |word, (name, value)| {
                word.replace(&format!("<{name}>"), value)
            })
        });
        let mut filled: Vec<String> = filled.collect();
        // Runs docker-compose, which uses the client's library, or the client itself.
        let program = match filled.first().map(String::as_str) {
            Some("docker-compose") => PathBuf::from(filled.remove(0)),
            _ => self.client.to_owned(),
        };
        let socket = self.beside.socket(self.side, step.node);
        let mut command = Command::new("timeout");
        command.arg(COMMAND_SECONDS).arg(program).args(filled);
        command
            .env("DOCKER_HOST", format!("unix://{socket}"))
            .env("DOCKER_BUILDKIT", "0")
            .env("DOCKER_CLI_HINTS", "false");
        let said = Said::run(command);
        if let Some(name) = &step.keep {
            self.names.insert(name.clone(), said.out.trim().to_owned());
        }
        let mut lines = self.plain.lines(&said.out);
        lines.extend(
            self.plain
                .lines(&said.err)
                .iter()
                .map(|line| format!("stderr: {line}")),
        );
        lines.retain(|line| !is_progress(line));
        if said.code != 0 {
            lines.push(format!("exit {}", said.code));
        }
        lines
    }
}

/// Returns whether a line shows progress, which depends on the time of the request.
fn is_progress(line: &str) -> bool {
    let line = line.trim();
    let counted = line.split_once(':').is_some_and(|(count, _)| {
        let mut numbers = count.splitn(2, '/');
        numbers.clone().count() == 2 && numbers.all(|n| n.trim().parse::<u32>().is_ok())
    });
    counted
        || [
            "overall progress:",
            "job progress:",
            "active tasks:",
            "verify: Waiting",
            "<id>:  ",
        ]
        .iter()
        .any(|begin| line.starts_with(begin))
}

/// Returns the newest stock client on this machine, because a session takes ten minutes with real
/// Docker Swarm. With `SKEP_E2E_CLIENTS`, returns one of each version.
fn clients() -> Vec<PathBuf> {
    let mut found = BTreeMap::new();
    for folder in std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()) {
        let client = folder.join("docker");
        if client.is_file() {
            let mut version = Command::new(&client);
            version.arg("--version");
            found.entry(Said::run(version).out).or_insert(client);
        }
    }
    let all = std::env::var_os("SKEP_E2E_CLIENTS").is_some();
    let most = if all { usize::MAX } else { 1 };
    found.into_values().rev().take(most).collect()
}

#[test]
#[ignore = "a report of ten minutes: --ignored --nocapture after changes of Docker's API"]
fn report_docker_cli_differences_from_docker_swarm() {
    let Some(beside) = Beside::new() else { return };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/beside/session.txt");
    let (anywhere, steps) = read(&std::fs::read_to_string(path).unwrap());
    for client in clients() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("hello"), "hello\n").unwrap();
        std::fs::write(folder.path().join("again"), "hello again\n").unwrap();
        for (name, text) in [
            ("Dockerfile", include_str!("Dockerfile")),
            ("stack.yaml", include_str!("stack.yaml")),
            ("compose.yaml", include_str!("compose.yaml")),
        ] {
            std::fs::write(folder.path().join(name), text.replace("<image>", IMAGE)).unwrap();
        }
        let talk = |side| Conversation::new(&beside, side, &client, folder.path());
        let (mut swarm, mut skep) = (talk(Side::Swarm), talk(Side::Skep));
        for step in &steps {
            let allowed: Vec<&Allowed> = anywhere.iter().chain(&step.allowed).collect();
            let start = Instant::now();
            let found = loop {
                let (one, other) = std::thread::scope(|scope| {
                    let one = scope.spawn(|| swarm.say(step));
                    let other = skep.say(step);
                    (one.join().unwrap(), other)
                });
                let found = unlisted(&one, &other, &allowed);
                if found.is_empty() || !step.settles || start.elapsed() > SETTLE {
                    break found;
                }
                std::thread::sleep(POLL);
            };
            if !found.is_empty() {
                let (client, words) = (client.display(), step.words.join(" "));
                let found = found.join("\n  ");
                eprintln!("\n{client}, line {}: {words}\n  {found}", step.line);
            }
        }
    }
    for allowed in anywhere
        .iter()
        .chain(steps.iter().flat_map(|step| &step.allowed))
    {
        if allowed.is_idle() {
            eprintln!("\nlisted, but nothing differs: {allowed}");
        }
    }
}
