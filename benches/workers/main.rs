//! Scale benchmark: how many workers a swarm supports, and how a leader failure affects them.
//! Runs three managers (Raft, RocksDB, mutual TLS) in a process each, and real workers on
//! simulated engines, thousands per process, over loopback.
//!
//! ```text
//! cargo bench --bench workers -- --workers 2000
//! ```
//!
//! Certificates are signed and nodes registered before the clock starts. Then all workers start at
//! once, a service gets one replica per worker, and the leader's process is killed. The results are
//! from the managers' replicated state. A worker counts as *lost* each time it is marked down after
//! it was ready; that is always wrong, as all of them live.
//!
//! `--join` has the workers join with a token instead, as many hosts behind one address do.
//! `--flood 20` has another address misbehave for 20 s, with ten clients for each worker.
//!
//! `--into ADDR --token TOKEN` only adds its workers to a swarm that exists, and keeps them until
//! Ctrl-C; `benches/kube` fills a swarm with it.
//!
//! Everything shares this machine's processors, and workers use more CPU time than managers.
//! The limit on open files is reached first: a worker has a connection to each manager and
//! one for its heartbeats, and the leader has two per worker. Each process raises its limit
//! to the maximum (`ulimit -Hn`), and workers are spread over as many processes as that
//! needs.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![allow(clippy::indexing_slicing)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

mod children;
mod fill;
mod flood;
mod swarm;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Parser;
use skep_client::{Bundle, Contexts};
use skep_proto::transport::PeerRole;

use children::{Child, Usage};
use swarm::{Member, Swarm};

/// Timeout of each step of the benchmark.
const LIMIT: Duration = Duration::from_secs(300);
/// Polling interval for the values that child processes report.
const LOOK: Duration = Duration::from_millis(5);

#[derive(Parser)]
struct Args {
    /// Number of workers.
    #[arg(long, default_value_t = 1000)]
    workers: usize,
    /// Tasks [default: one per worker].
    #[arg(long)]
    replicas: Option<u64>,
    /// Number of services that the tasks belong to.
    #[arg(long, default_value_t = 1)]
    services: u64,
    /// Instead of killing the leader, keep the swarm until Ctrl-C, and write a context with which
    /// `skep top` and `skep dashboard` show it to this folder.
    #[arg(long, value_name = "FOLDER")]
    show: Option<PathBuf>,
    /// Number of managers.
    #[arg(long, default_value_t = 3)]
    managers: usize,
    /// Number of workers per process.
    #[arg(long, default_value_t = 4000)]
    per_process: usize,
    /// Duration of the measurement on the idle swarm, in seconds.
    #[arg(long, default_value_t = 5)]
    rest: u64,
    /// Let the workers join with a token, all at once and from one address.
    #[arg(long)]
    join: bool,
    /// Seconds for which another address floods the leader, with ten clients for each worker.
    #[arg(long, default_value_t = 0)]
    flood: u64,
    /// Manager of an existing swarm that the workers join; nothing is measured.
    #[arg(long, value_name = "ADDR", requires = "token")]
    into: Option<String>,
    /// Join token of that swarm.
    #[arg(long)]
    token: Option<String>,
    /// Flag that `cargo bench` passes; ignored.
    #[arg(long, hide = true)]
    bench: bool,
    /// Arguments of a child process of the benchmark.
    #[arg(long, hide = true, num_args = 2)]
    child: Option<Vec<String>>,
}

fn main() {
    let args = Args::parse();
    match args.child.as_deref() {
        Some([role, file]) if role == "manager" => children::be_manager(file.as_ref()),
        Some([role, file]) if role == "flood" => children::be_flood(file.as_ref()),
        Some([_, file]) => children::be_workers(file.as_ref()),
        None => tokio::runtime::Runtime::new()
            .unwrap()
            .block_on(bench(&args)),
        Some(_) => unreachable!("clap takes two"),
    }
}

async fn bench(args: &Args) {
    if let (Some(addr), Some(token)) = (&args.into, &args.token) {
        let folder = tempfile::tempdir().unwrap();
        let workers = fill::fill(folder.path(), addr, token, args.workers).await;
        println!("{} workers run; until Ctrl-C", workers.len());
        tokio::signal::ctrl_c().await.unwrap();
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let prepared = Instant::now();
    let swarm = Swarm::plan(&swarm::free_addrs(args.managers));
    let mut managers = Vec::new();
    for at in 0..args.managers {
        if at > 0 {
            swarm.register([&swarm.managers[at].1]).await;
        }
        managers.push(Child::manager(folder.path(), &swarm, at));
        until("the managers run", || {
            managers[at].said().contains_key("nodes")
        })
        .await;
    }
    let members: Vec<Member> = if args.join {
        let began = Instant::now();
        let members = swarm.join(args.workers).await;
        println!(
            "{} workers joined in {:.1?}",
            members.len(),
            began.elapsed()
        );
        members
    } else {
        let members = (0..args.workers).map(|_| swarm.member(PeerRole::Worker));
        let members: Vec<Member> = members.collect();
        swarm.register(&members).await;
        members
    };
    let hosts: Vec<Child> = members
        .chunks(args.per_process)
        .enumerate()
        .map(|(at, members)| Child::workers(folder.path(), &swarm, at * args.per_process, members))
        .collect();
    until("all workers have loaded", || {
        hosts.iter().all(|h| h.said().contains_key("workers"))
    })
    .await;
    println!(
        "{} managers, {} workers in {} processes; prepared in {:.1?}",
        args.managers,
        args.workers,
        hosts.len(),
        prepared.elapsed()
    );

    let wanted = args.workers as u64;
    let mut report = Report {
        managers,
        hosts,
        began: Instant::now(),
        before: Vec::new(),
    };
    report.begin();
    for host in &report.hosts {
        host.go();
    }
    report.until("ready", wanted, |r| r.leader("ready")).await;
    report.rest("at rest", args.rest).await;

    report.begin();
    let replicas = args.replicas.unwrap_or(wanted);
    for at in 0..args.services {
        let share = replicas / args.services + u64::from(at < replicas % args.services);
        swarm.create_service(&format!("web{at}"), share).await;
    }
    report
        .until("tasks run", replicas, |r| r.leader("running"))
        .await;
    report.rest("at rest with tasks", args.rest).await;

    if args.flood > 0 {
        report.flood(folder.path(), &swarm, args).await;
    }

    if let Some(folder) = &args.show {
        write_context(&swarm, folder);
        println!(
            "shown by: SKEP_CONFIG_DIR={} skep --context bench top; until Ctrl-C",
            folder.display()
        );
        report.begin();
        tokio::signal::ctrl_c().await.unwrap();
        println!("shown; {}", report.used());
        return;
    }

    // On a busy machine, workers miss heartbeats even without a failover.
    let earlier = (report.leader("lost"), report.leader("suspected"));
    let term = report.leader("term");
    let leader = report
        .managers
        .iter()
        .position(|m| m.get("leads") == 1)
        .unwrap();
    report.begin();
    report.managers.remove(leader).kill();
    report
        .until("another manager leads", 1, |r| {
            u64::from(r.leader("term") > term)
        })
        .await;
    report
        .until("workers are with it", wanted, |r| r.with_leader_since(term))
        .await;
    report
        .until("ready with it", wanted, |r| r.leader("ready"))
        .await;
    report.rest("after that", args.rest).await;
    println!(
        "lost wrongly: {} nodes, {} suspected, before the failover {earlier:?}; \
         {} of {replicas} tasks run, {} were replaced",
        report.leader("lost").saturating_sub(earlier.0),
        report.leader("suspected").saturating_sub(earlier.1),
        report.leader("running"),
        report.leader("tasks").saturating_sub(replicas),
    );
}

/// Writes a CLI context with an operator's certificate to `folder`.
fn write_context(swarm: &Swarm, folder: &Path) {
    let operator = swarm.member(PeerRole::Operator).files;
    let text = |pem: Vec<u8>| String::from_utf8(pem).unwrap();
    let bundle = Bundle {
        name: "bench".to_owned(),
        cluster_id: swarm.cluster_id.clone(),
        managers: swarm.addrs(),
        root_pem: text(operator.root_pem),
        cert_pem: text(operator.cert_pem),
        key_pem: text(operator.key_pem),
    };
    Contexts::in_dir(folder).save(&bundle).unwrap();
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < LIMIT, "never: {what}");
        tokio::time::sleep(LOOK).await;
    }
}

/// Child processes, and the managers' resource usage when the current measurement began.
struct Report {
    managers: Vec<Child>,
    hosts: Vec<Child>,
    began: Instant,
    before: Vec<Usage>,
}

impl Report {
    fn begin(&mut self) {
        self.before = self.managers.iter().map(Child::usage).collect();
        self.began = Instant::now();
    }

    /// Returns the value `what` as the leader reports it; 0 if there is no leader.
    fn leader(&self, what: &str) -> u64 {
        let leads = self.managers.iter().filter(|m| m.get("leads") == 1);
        let newest = leads.max_by_key(|m| m.get("term"));
        newest.map_or(0, |m| m.get(what))
    }

    /// Returns the number of workers that are connected to a leader of a later term.
    fn with_leader_since(&self, term: u64) -> u64 {
        let later = self.hosts.iter().filter(|h| h.get("term") > term);
        later.map(|h| h.get("connected")).sum()
    }

    /// Waits until `count` returns `wanted`; prints when it reached 50 %, 99 % and 100 % of it.
    async fn until(&self, what: &str, wanted: u64, count: impl Fn(&Self) -> u64) {
        let mut parts = [wanted / 2, wanted * 99 / 100, wanted]
            .into_iter()
            .peekable();
        let mut times = Vec::new();
        let mut last = (u64::MAX, Instant::now());
        while let Some(part) = parts.peek() {
            let now = count(self);
            if now >= *part {
                times.push(format!("{:.2}", self.began.elapsed().as_secs_f64()));
                parts.next();
                continue;
            }
            if now != last.0 && last.1.elapsed() > Duration::from_secs(5) {
                eprintln!(
                    "  {what}: {now} of {wanted} after {:.1?}",
                    self.began.elapsed()
                );
                last = (now, Instant::now());
            }
            assert!(self.began.elapsed() < LIMIT, "{what}: {now} of {wanted}");
            tokio::time::sleep(LOOK).await;
        }
        println!(
            "{what:<24} half, 99 %, all: {} s; {}",
            times.join(", "),
            self.used()
        );
    }

    /// Floods the leader, while a new service starts one task per worker.
    async fn flood(&mut self, folder: &Path, swarm: &Swarm, args: &Args) {
        let leader = self.managers.iter().position(|m| m.get("leads") == 1);
        let leader = leader.unwrap();
        let before = (self.leader("lost"), self.leader("suspected"));
        let memory = self.managers[leader].usage().memory_mib;
        let member = swarm.member(PeerRole::Worker);
        swarm.register([&member]).await;
        let addr = &swarm.addrs()[leader];
        self.begin();
        let flood = Child::flood(folder, addr, &member, 10 * args.workers, args.flood);
        // Measures only once the flood is under way.
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.began = Instant::now();
        let replicas = args.workers as u64;
        let running = self.leader("running") + replicas;
        swarm.create_service("meanwhile", replicas).await;
        self.until("tasks run in a flood", running, |r| r.leader("running"))
            .await;
        let mut most = 0;
        while flood.get("done") == 0 {
            assert!(self.began.elapsed() < LIMIT, "the flood never ends");
            most = self.managers[leader].usage().memory_mib.max(most);
            tokio::time::sleep(LOOK).await;
        }
        println!(
            "flood for {} s: {} connections, {} calls, {} answered; {} lost and {} suspected; \
             the leader had {memory} MiB before, at most {most} during and {} after it",
            args.flood,
            flood.get("connections"),
            flood.get("calls"),
            flood.get("answered"),
            self.leader("lost") - before.0,
            self.leader("suspected") - before.1,
            self.managers[leader].usage().memory_mib,
        );
    }

    async fn rest(&mut self, what: &str, seconds: u64) {
        self.begin();
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        println!("{what:<24} for {seconds} s; {}", self.used());
    }

    /// Formats CPU time: the managers' since the measurement began, the workers' in total.
    fn used(&self) -> String {
        let mut before = self.before.iter();
        let managers = self.managers.iter().map(|manager| {
            let now = manager.usage();
            // Killed processes are missing here, so usage is matched by process id.
            let cpu = before
                .find(|b| b.pid == now.pid)
                .map_or(0.0, |b| now.cpu - b.cpu);
            format!("{cpu:.1} s {} MiB {} files", now.memory_mib, now.files)
        });
        let managers: Vec<String> = managers.collect();
        let hosts = self.hosts.iter().map(Child::usage);
        let (cpu, memory) = hosts.fold((0.0, 0), |(cpu, memory), h| {
            (cpu + h.cpu, memory + h.memory_mib)
        });
        format!(
            "managers {}; workers {cpu:.0} s in all, {memory} MiB",
            managers.join(", ")
        )
    }
}
