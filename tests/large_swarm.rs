//! Failover at scale: hundreds of workers on simulated engines, and three complete managers whose
//! leader is killed. Every worker reconnects to the next leader, none is marked down, and no task
//! is moved. An address that floods the manager disturbs no worker, and many workers can join from
//! one address at once.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![allow(clippy::indexing_slicing)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

#[path = "../benches/workers/flood.rs"]
mod flood;
#[path = "../benches/workers/swarm.rs"]
mod swarm;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use skep_manager::manager::Manager;
use skep_proto::objects::Identified;
use skep_proto::transport::PeerRole;
use skep_proto::v1::{InfoResponse, NodeState, TaskState};
use skep_worker::Worker;
use swarm::{Member, Swarm};

const WORKERS: usize = 200;
const LIMIT: Duration = Duration::from_secs(120);

fn leads(manager: &Manager) -> bool {
    let mut info = InfoResponse::default();
    manager.fill_swarm_info(&mut info);
    info.leader
}

fn running(manager: &Manager) -> usize {
    let world = manager.world();
    world
        .tasks()
        .filter(|task| task.state() == TaskState::Running)
        .count()
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < LIMIT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_swarm_loses_no_worker_on_leader_failure() {
    let folder = tempfile::tempdir().unwrap();
    let plan = Swarm::plan(&swarm::free_addrs(3));
    let mut managers: Vec<Arc<Manager>> = Vec::new();
    for (at, (addr, member)) in plan.managers.iter().enumerate() {
        let founding = (at == 0).then(|| plan.founding.clone());
        if at > 0 {
            plan.register([member]).await;
        }
        let home = folder.path().join(format!("m{at}"));
        let others = &plan.addrs()[..at];
        let started = swarm::start_manager(
            &home,
            at as u64 + 1,
            addr,
            &member.node_id,
            &member.files,
            founding,
            others,
        );
        managers.push(started.await);
    }
    let members: Vec<Member> = (0..WORKERS)
        .map(|_| plan.member(PeerRole::Worker))
        .collect();
    plan.register(&members).await;
    let starts = members.iter().enumerate().map(|(at, member)| {
        swarm::start_worker(
            folder.path(),
            at,
            member.files.credentials().unwrap(),
            plan.addrs(),
        )
    });
    let workers = join_all(starts).await;
    let states = |manager: &Manager| -> Vec<NodeState> {
        let world = manager.world();
        let state = |member: &Member| world.node(&member.node_id).unwrap().state();
        members.iter().map(state).collect()
    };
    let is_ready = |state: &NodeState| *state == NodeState::Ready;
    until("all are ready", || {
        states(&managers[0]).iter().all(is_ready)
    })
    .await;
    plan.create_service("web", WORKERS as u64).await;
    until("all tasks run", || running(&managers[0]) == WORKERS).await;
    let tasks = |manager: &Manager| -> Vec<String> {
        manager
            .world()
            .tasks()
            .map(|task| task.id().to_owned())
            .collect()
    };
    let placed = tasks(&managers[0]);

    let leader = managers.iter().position(|m| leads(m)).unwrap();
    let term = workers[0].status().term;
    let ended = managers.remove(leader);
    ended.stop().await;
    let back = || {
        workers.iter().all(|worker| {
            let status = worker.status();
            status.connected_to.is_some() && status.term > term
        })
    };
    let mut wrongly = 0;
    until("all are with the next leader", || {
        for manager in &managers {
            let down = states(manager)
                .into_iter()
                .filter(|s| *s == NodeState::Down);
            wrongly += down.count();
        }
        back()
    })
    .await;
    let next = managers.iter().find(|m| leads(m)).unwrap();
    until("all are ready with it", || {
        let states = states(next);
        wrongly += states.iter().filter(|s| **s == NodeState::Down).count();
        states.iter().all(is_ready)
    })
    .await;
    assert_eq!(wrongly, 0, "a worker was called down that lives");
    assert_eq!(tasks(next), placed);
    assert_eq!(running(next), WORKERS);
    for manager in managers {
        manager.stop().await;
    }
}

/// A swarm with one manager, and workers that have joined it with a token at the same time.
struct Small {
    plan: Swarm,
    manager: Arc<Manager>,
    members: Vec<Member>,
    workers: Vec<Worker>,
}

impl Small {
    async fn start(folder: &Path, count: usize) -> Self {
        let plan = Swarm::plan(&swarm::free_addrs(1));
        let (addr, first) = &plan.managers[0];
        let founding = Some(plan.founding.clone());
        let home = folder.join("m");
        let manager =
            swarm::start_manager(&home, 1, addr, &first.node_id, &first.files, founding, &[]);
        let manager = manager.await;
        let members = plan.join(count).await;
        let starts = members.iter().enumerate().map(|(at, member)| {
            let credentials = member.files.credentials().unwrap();
            swarm::start_worker(folder, at, credentials, plan.addrs())
        });
        let workers = join_all(starts).await;
        let small = Self {
            plan,
            manager,
            members,
            workers,
        };
        until("all are ready", || small.count(NodeState::Ready) == count).await;
        small
    }

    /// Returns the number of workers in this state.
    fn count(&self, state: NodeState) -> usize {
        let world = self.manager.world();
        let is_so = |member: &&Member| world.node(&member.node_id).unwrap().state() == state;
        self.members.iter().filter(is_so).count()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_behind_one_address_join_at_once_and_stay() {
    let folder = tempfile::tempdir().unwrap();
    // More workers than the rate limit lets one address join at once.
    let small = Small::start(folder.path(), 100).await;
    let ids: BTreeSet<&String> = small.members.iter().map(|m| &m.node_id).collect();
    assert_eq!(ids.len(), 100);
    let is_connected = |worker: &Worker| worker.status().connected_to.is_some();
    until("all know it", || small.workers.iter().all(is_connected)).await;
    small.manager.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_from_one_address_disturbs_no_other() {
    let folder = tempfile::tempdir().unwrap();
    let small = Small::start(folder.path(), 20).await;
    let addr = small.plan.addrs()[0].parse().unwrap();
    let other = small.plan.member(PeerRole::Worker);
    small.plan.register([&other]).await;
    let worker = other.files.credentials().unwrap();
    let flood = tokio::spawn(flood::flood(addr, worker, 200, Duration::from_secs(4)));
    small.plan.create_service("web", 20).await;
    let mut lost = 0;
    until("all tasks run", || {
        lost += small.count(NodeState::Down);
        running(&small.manager) == 20
    })
    .await;
    let counts = flood.await.unwrap();
    assert_eq!(lost + small.count(NodeState::Down), 0);
    assert!(counts.connections >= 200, "{counts:?}");
    assert!(
        counts.answered < counts.calls,
        "nothing was refused: {counts:?}"
    );
    small.manager.stop().await;
}
