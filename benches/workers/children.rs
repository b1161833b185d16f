//! Child processes of the benchmark: managers and workers, started from the same executable.
//! They report their state in lines of `name=number`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message;
use serde::{Deserialize, Serialize};
use skep_proto::objects::Identified;
use skep_proto::transport::Credentials;
use skep_proto::v1::{InfoResponse, NodeState, TaskState, WriteRequest};
use skep_worker::Worker;
use skep_worker::identity::CertificateFiles;
use tokio::task::JoinSet;

use crate::flood::flood;
use crate::swarm::{Member, Swarm, start_manager, start_worker};

/// Interval of a process's status reports.
const LOOK: Duration = Duration::from_millis(50);
/// Maximum workers that start at once; most of that time goes to opening their data directories.
const STARTS: usize = 64;
/// Clock ticks per second (USER_HZ), the same on every Linux that Skep runs on.
const TICKS_PER_SECOND: f64 = 100.0;

/// Node id, certificate and key, passed to a child process.
#[derive(Serialize, Deserialize)]
struct Papers {
    node_id: String,
    cert: Vec<u8>,
    key: Vec<u8>,
    root: Vec<u8>,
}

impl Papers {
    fn from_member(member: &Member) -> Self {
        Self {
            node_id: member.node_id.clone(),
            cert: member.files.cert_pem.clone(),
            key: member.files.key_pem.clone(),
            root: member.files.root_pem.clone(),
        }
    }

    fn files(&self) -> CertificateFiles {
        CertificateFiles {
            cert_pem: self.cert.clone(),
            key_pem: self.key.clone(),
            root_pem: self.root.clone(),
        }
    }
}

/// Configuration of a child process.
#[derive(Serialize, Deserialize)]
struct Orders {
    folder: PathBuf,
    /// Index in the swarm of the first of `members`.
    first: usize,
    members: Vec<Papers>,
    managers: Vec<String>,
    founding: Option<Vec<u8>>,
    /// Number of flooding clients, and seconds for which they flood.
    #[serde(default)]
    flood: (usize, u64),
}

/// Resource usage of a process.
pub struct Usage {
    pub pid: u32,
    /// CPU time, seconds.
    pub cpu: f64,
    pub memory_mib: u64,
    /// Open files.
    pub files: usize,
}

/// A running child process.
pub struct Child {
    process: Mutex<std::process::Child>,
    pid: u32,
    said: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Child {
    /// Starts the manager with index `at`.
    pub fn manager(folder: &Path, swarm: &Swarm, at: usize) -> Self {
        let (_, member) = &swarm.managers[at];
        let orders = Orders {
            folder: folder.join(format!("m{at}")),
            first: at,
            members: vec![Papers::from_member(member)],
            managers: swarm.addrs(),
            founding: (at == 0).then(|| swarm.founding.encode_to_vec()),
            flood: (0, 0),
        };
        Self::start("manager", &orders)
    }

    /// Starts `members` as workers in one process; `first` is the first one's index in the swarm.
    pub fn workers(folder: &Path, swarm: &Swarm, first: usize, members: &[Member]) -> Self {
        let orders = Orders {
            folder: folder.join(format!("w{first}")),
            first,
            members: members.iter().map(Papers::from_member).collect(),
            managers: swarm.addrs(),
            founding: None,
            flood: (0, 0),
        };
        Self::start("workers", &orders)
    }

    /// Starts a process whose `clients` flood `manager`, some with `member`'s certificate.
    pub fn flood(folder: &Path, manager: &str, member: &Member, clients: usize, s: u64) -> Self {
        let orders = Orders {
            folder: folder.join("flood"),
            first: 0,
            members: vec![Papers::from_member(member)],
            managers: vec![manager.to_owned()],
            founding: None,
            flood: (clients, s),
        };
        Self::start("flood", &orders)
    }

    fn start(role: &str, orders: &Orders) -> Self {
        std::fs::create_dir_all(&orders.folder).unwrap();
        let file = orders.folder.join("orders");
        std::fs::write(&file, serde_json::to_vec(orders).unwrap()).unwrap();
        // Lowest priority, because a real flood uses the CPU time of another host.
        let niceness = if role == "flood" { "19" } else { "0" };
        let mut process = Command::new("nice")
            .args(["-n", niceness])
            .arg(std::env::current_exe().unwrap())
            .args(["--child", role])
            .arg(&file)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let said: Arc<Mutex<BTreeMap<String, u64>>> = Arc::default();
        let (heard, output) = (said.clone(), process.stdout.take().unwrap());
        std::thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let words = line
                    .split_whitespace()
                    .filter_map(|word| word.split_once('='));
                let now = words.map(|(name, n)| (name.to_owned(), n.parse().unwrap()));
                *heard.lock() = now.collect();
            }
        });
        let pid = process.id();
        Self {
            process: Mutex::new(process),
            pid,
            said,
        }
    }

    /// Returns the values that the process reported last, by name.
    pub fn said(&self) -> BTreeMap<String, u64> {
        self.said.lock().clone()
    }

    /// Returns the last reported value called `what`; 0 if there is none.
    pub fn get(&self, what: &str) -> u64 {
        self.said.lock().get(what).copied().unwrap_or(0)
    }

    /// Signals the process to start its workers.
    pub fn go(&self) {
        self.process
            .lock()
            .stdin
            .as_mut()
            .unwrap()
            .write_all(b"go\n")
            .unwrap();
    }

    /// Kills the process.
    pub fn kill(self) {
        drop(self);
    }

    pub fn usage(&self) -> Usage {
        let read =
            |name: &str| std::fs::read_to_string(format!("/proc/{}/{name}", self.pid)).unwrap();
        let stat = read("stat");
        let fields: Vec<&str> = stat
            .rsplit(')')
            .next()
            .unwrap()
            .split_whitespace()
            .collect();
        let ticks = |at: usize| fields[at].parse::<f64>().unwrap();
        let status = read("status");
        let resident = status
            .lines()
            .find_map(|l| l.strip_prefix("VmRSS:"))
            .unwrap();
        let kib: u64 = resident.split_whitespace().next().unwrap().parse().unwrap();
        Usage {
            pid: self.pid,
            cpu: (ticks(11) + ticks(12)) / TICKS_PER_SECOND,
            memory_mib: kib >> 10,
            files: std::fs::read_dir(format!("/proc/{}/fd", self.pid))
                .unwrap()
                .count(),
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        let process = self.process.get_mut();
        let _ = process.kill();
        let _ = process.wait();
    }
}

fn read(file: &Path) -> Orders {
    tracing_subscriber::fmt()
        .with_env_filter(
            tracing_subscriber::EnvFilter::try_from_default_env()
                .unwrap_or_else(|_| "error".into()),
        )
        .with_writer(std::io::stderr)
        .init();
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

/// Exits when the parent process ends, however that happens.
fn die_with_parent() {
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
}

#[tokio::main]
pub async fn be_manager(file: &Path) {
    let orders = read(file);
    die_with_parent();
    let papers = &orders.members[0];
    let founding = orders
        .founding
        .map(|bytes| WriteRequest::decode(bytes.as_slice()).unwrap());
    let addr = orders.managers[orders.first].clone();
    let manager = start_manager(
        &orders.folder,
        orders.first as u64 + 1,
        &addr,
        &papers.node_id,
        &papers.files(),
        founding,
        &orders.managers[..orders.first],
    )
    .await;
    // Last seen state of each node that has been ready.
    let mut states: BTreeMap<String, NodeState> = BTreeMap::new();
    let (mut lost, mut suspected) = (0_u64, 0_u64);
    let mut version = u64::MAX;
    let mut led = None;
    loop {
        tokio::time::sleep(LOOK).await;
        let world = manager.world();
        let mut info = InfoResponse::default();
        manager.fill_swarm_info(&mut info);
        if version == world.version() && led == Some((info.leader, info.term)) {
            continue;
        }
        version = world.version();
        led = Some((info.leader, info.term));
        let mut ready = 0;
        for node in world.nodes() {
            let now = node.state();
            ready += u64::from(now == NodeState::Ready);
            match states.get_mut(node.id()) {
                Some(before) if *before != now => {
                    *before = now;
                    lost += u64::from(now == NodeState::Down);
                    suspected += u64::from(now == NodeState::Suspect);
                }
                None if now == NodeState::Ready => {
                    states.insert(node.id().to_owned(), now);
                }
                _ => {}
            }
        }
        let running = world
            .tasks()
            .filter(|task| task.state() == TaskState::Running)
            .count();
        println!(
            "leads={} term={} nodes={} ready={ready} lost={lost} suspected={suspected} running={running} tasks={}",
            u8::from(info.leader),
            info.term,
            world.node_count(),
            world.tasks().count(),
        );
    }
}

#[tokio::main]
pub async fn be_flood(file: &Path) {
    let orders = read(file);
    die_with_parent();
    let (clients, seconds) = orders.flood;
    let worker = orders.members[0].files().credentials().unwrap();
    let manager = orders.managers[0].parse().unwrap();
    let counts = flood(manager, worker, clients, Duration::from_secs(seconds)).await;
    println!(
        "done=1 connections={} calls={} answered={}",
        counts.connections, counts.calls, counts.answered
    );
    std::future::pending().await
}

#[tokio::main]
pub async fn be_workers(file: &Path) {
    let orders = read(file);
    let credentials = |papers: &Papers| papers.files().credentials().unwrap();
    let members: Vec<Credentials> = orders.members.iter().map(credentials).collect();
    let members_count = members.len();
    println!("workers={members_count}");
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).unwrap();
    die_with_parent();
    let started: Arc<Mutex<Vec<Worker>>> = Arc::default();
    let workers = started.clone();
    tokio::spawn(async move {
        let mut starts = JoinSet::new();
        for (at, credentials) in members.into_iter().enumerate() {
            let (folder, addrs) = (orders.folder.clone(), orders.managers.clone());
            let at = orders.first + at;
            starts.spawn(async move { start_worker(&folder, at, credentials, addrs).await });
            if starts.len() >= STARTS {
                let worker = starts.join_next().await.unwrap().unwrap();
                workers.lock().push(worker);
            }
        }
        while let Some(worker) = starts.join_next().await {
            workers.lock().push(worker.unwrap());
        }
    });
    let look = Duration::from_millis(members_count.div_ceil(50) as u64).clamp(LOOK / 10, LOOK);
    loop {
        tokio::time::sleep(look).await;
        let states: Vec<_> = started.lock().iter().map(Worker::status).collect();
        let connected = |s: &&skep_worker::WorkerStatus| s.connected_to.is_some();
        let term = states
            .iter()
            .filter(connected)
            .map(|s| s.term)
            .max()
            .unwrap_or(0);
        let newest = states
            .iter()
            .filter(connected)
            .filter(|s| s.term == term)
            .count();
        let running: usize = states.iter().map(|s| s.tasks_running).sum();
        println!(
            "workers={} term={term} connected={newest} running={running}",
            states.len()
        );
    }
}
