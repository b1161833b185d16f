//! Records concurrent calls through all managers while they are killed, paused and cut off, and
//! checks that the history of each object is linearizable, refusals included.

#[path = "../simulator/src/history/linearizable.rs"]
mod linearizable;

use std::collections::{BTreeMap, HashMap};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bollard::errors::Error::DockerResponseServerError;
use bollard::models::SecretSpec;
use bollard::query_parameters::UpdateSecretOptionsBuilder;
use bollard::{API_DEFAULT_VERSION, Docker};
use tokio_util::sync::CancellationToken;

use self::linearizable::{Call, check};
use crate::lab::Lab;

const FAULTS: usize = 18;
const FAULT_DURATION: Duration = Duration::from_secs(3);
const CLIENTS_PER_MANAGER: usize = 3;
/// Clients move on to another secret after this long, which keeps each history short.
const SECONDS_PER_SECRET: u64 = 4;

/// Source of labels, each of which is written once.
static NEXT_LABEL: AtomicU64 = AtomicU64::new(1);

/// A secret's label; `None` if the secret does not exist.
type State = Option<u64>;

#[derive(Debug, Clone, Copy)]
enum Request {
    Create(u64),
    Remove,
    Read,
    /// An update at the version that had the label `from`.
    Swap {
        from: u64,
        to: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Answer {
    Done,
    Found(u64),
    NotFound,
    Exists,
    Outdated,
    Unknown,
}

impl Request {
    /// Returns the answer and the next state on a single machine.
    fn apply(self, state: State) -> (Answer, State) {
        match (self, state) {
            (Self::Create(label), None) => (Answer::Done, Some(label)),
            (Self::Create(_), Some(_)) => (Answer::Exists, state),
            (_, None) => (Answer::NotFound, None),
            (Self::Remove, Some(_)) => (Answer::Done, None),
            (Self::Read, Some(label)) => (Answer::Found(label), state),
            (Self::Swap { from, to }, Some(label)) if label == from => (Answer::Done, Some(to)),
            (Self::Swap { .. }, Some(_)) => (Answer::Outdated, state),
        }
    }
}

fn step(state: &State, (request, answer): &(Request, Answer)) -> Option<State> {
    let (expected, next) = request.apply(*state);
    [expected, Answer::Unknown].contains(answer).then_some(next)
}

/// Makes a call. `seen`: label and version from the client's last read, which a read replaces.
async fn call(docker: &Docker, name: &str, request: Request, seen: &mut (u64, u64)) -> Answer {
    let spec = |label: u64, data: Option<&str>| SecretSpec {
        name: Some(name.to_owned()),
        labels: Some(HashMap::from([("n".to_owned(), label.to_string())])),
        data: data.map(str::to_owned),
        ..SecretSpec::default()
    };
    let answer = match request {
        Request::Create(label) => {
            let created = docker.create_secret(spec(label, Some("eA=="))).await;
            created.map(|_| Answer::Done)
        }
        Request::Remove => docker.delete_secret(name).await.map(|()| Answer::Done),
        Request::Read => docker.inspect_secret(name).await.map(|secret| {
            let label = secret.spec.unwrap().labels.unwrap()["n"].parse().unwrap();
            *seen = (label, secret.version.unwrap().index.unwrap());
            Answer::Found(label)
        }),
        Request::Swap { to, .. } => {
            let version = i64::try_from(seen.1).unwrap();
            let options = UpdateSecretOptionsBuilder::default()
                .version(version)
                .build();
            let updated = docker.update_secret(name, spec(to, None), options).await;
            updated.map(|()| Answer::Done)
        }
    };
    answer.unwrap_or_else(|error| match error {
        DockerResponseServerError {
            status_code: 404, ..
        } => Answer::NotFound,
        DockerResponseServerError { message, .. } if message.contains("out of sequence") => {
            Answer::Outdated
        }
        DockerResponseServerError {
            status_code: 409, ..
        } => Answer::Exists,
        _ => Answer::Unknown,
    })
}

/// Makes random calls, one at a time, until `stop`. Returns them with the names of their secrets.
async fn client(
    socket: String,
    start: Instant,
    stop: CancellationToken,
) -> Vec<(String, Call<(Request, Answer)>)> {
    let docker = Docker::connect_with_unix(&socket, 10, API_DEFAULT_VERSION).unwrap();
    let now = || u64::try_from(start.elapsed().as_nanos()).unwrap();
    let (mut calls, mut seen) = (Vec::new(), (0, 0));
    while !stop.is_cancelled() {
        let name = format!("key-{:04}", start.elapsed().as_secs() / SECONDS_PER_SECRET);
        let label = NEXT_LABEL.fetch_add(1, Ordering::Relaxed);
        let request = match rand::random_range(0..8) {
            0 => Request::Create(label),
            1 => Request::Remove,
            2..=4 if seen.1 != 0 => Request::Swap {
                from: seen.0,
                to: label,
            },
            _ => Request::Read,
        };
        let began = now();
        let answer = call(&docker, &name, request, &mut seen).await;
        let ended = (answer != Answer::Unknown).then(now);
        calls.push((
            name,
            Call {
                began,
                ended,
                operation: (request, answer),
            },
        ));
        let pause = if ended.is_some() {
            rand::random_range(0..40)
        } else {
            1000
        };
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    calls
}

/// Kills, pauses or cuts off one manager for a while: the leader in two rounds of three.
fn disturb(lab: &Lab, round: usize) {
    let leader = lab.leader(1);
    let host = if round / 3 % 3 == 2 {
        leader % 3 + 1
    } else {
        leader
    }
    .to_string();
    let pid = lab.run(&["pid", &host, "daemon"]);
    let steps = [
        ["kill-daemon", "start-daemon"],
        ["-STOP", "-CONT"],
        ["cut", "heal"],
    ];
    for step in steps[round % 3] {
        if step.starts_with('-') {
            assert!(
                Command::new("kill")
                    .args([step, &pid])
                    .status()
                    .unwrap()
                    .success()
            );
        } else {
            lab.run(&[step, &host]);
        }
        std::thread::sleep(FAULT_DURATION);
    }
    lab.until_ready(3);
}

#[test]
#[ignore = "takes three minutes: --ignored --nocapture after changes of consensus or the proposer"]
fn histories_are_linearizable_under_faults() {
    let Some(lab) = Lab::swarm(3, 3) else {
        return;
    };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (start, stop) = (Instant::now(), CancellationToken::new());
    let sockets = lab
        .hosts()
        .map(|host| lab.run(&["docker-sock", &host.to_string()]));
    let clients: Vec<_> = sockets
        .flat_map(|socket| vec![socket; CLIENTS_PER_MANAGER])
        .map(|socket| runtime.spawn(client(socket, start, stop.clone())))
        .collect();
    (0..FAULTS).for_each(|round| disturb(&lab, round));
    stop.cancel();

    let mut histories = BTreeMap::<String, Vec<_>>::new();
    let mut counts = BTreeMap::<String, usize>::new();
    for (name, call) in clients
        .into_iter()
        .flat_map(|c| runtime.block_on(c).unwrap())
    {
        let words = format!("{:?}", call.operation);
        let kind = words
            .split(|c: char| !c.is_alphabetic())
            .filter(|w| w.starts_with(char::is_uppercase));
        *counts
            .entry(kind.collect::<Vec<_>>().join(" "))
            .or_default() += 1;
        histories.entry(name).or_default().push(call);
    }
    println!("{counts:#?}");
    for (name, calls) in &mut histories {
        calls.sort_by_key(|call| call.began);
        if let Err(stuck) = check(None, calls, step) {
            panic!(
                "{name} is not linearizable at {:?}: {calls:#?}",
                calls[stuck]
            );
        }
    }
    for kind in [
        "Create Done",
        "Create Exists",
        "Remove Done",
        "Remove NotFound",
        "Read Found",
        "Read NotFound",
        "Swap Done",
        "Swap Outdated",
    ] {
        assert!(counts.contains_key(kind), "the history has no {kind}");
    }
}
