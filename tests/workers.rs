//! Real workers on simulated engines with a real dispatcher, over real TLS: sessions, their
//! loss and recovery, and logs. There is no Raft log and no scheduling: the tests place the
//! tasks.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![allow(clippy::indexing_slicing)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use skep_core::state::World;
use skep_manager::dispatch::Dispatcher;
use skep_manager::identity::{BootstrapOptions, IdentityOptions, IdentityService, bootstrap_swarm};
use skep_manager::memory::InMemorySwarm;
use skep_manager::seam::StateReader;
use skep_proto::transport::{Credentials, accept};
use skep_proto::v1::*;
use skep_worker::identity::{CertificateFiles, join};
use skep_worker::runtime::simulated::{Behaviour, SimulatedRuntime};
use skep_worker::{HeartbeatMode, Worker, WorkerConfig};
use tokio_util::sync::{CancellationToken, DropGuard};

const LIMIT: Duration = Duration::from_secs(60);

struct Swarm {
    memory: Arc<InMemorySwarm>,
    addr: String,
    dispatcher: Dispatcher,
    _ends: DropGuard,
}

struct Host {
    node_id: String,
    engine: Arc<SimulatedRuntime>,
    credentials: Credentials,
    folder: tempfile::TempDir,
}

impl Swarm {
    fn node_state(&self, id: &str) -> NodeState {
        self.memory.world().node(id).unwrap().state()
    }

    fn has_ended(&self, task_id: &str) -> bool {
        self.memory.world().task(task_id).unwrap().is_terminal()
    }

    fn running(&self) -> usize {
        let world = self.memory.world();
        let running = |task: &&Arc<Task>| task.state() == TaskState::Running;
        world.tasks().filter(running).count()
    }

    async fn found() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let founding = bootstrap_swarm(BootstrapOptions {
            manager: ManagerStatus {
                raft_id: 1,
                addr: addr.clone(),
                ..ManagerStatus::default()
            },
            ..BootstrapOptions::default()
        })
        .unwrap();
        let memory = InMemorySwarm::new(World::default(), 64);
        memory.commit(&founding.request).unwrap();
        let files = CertificateFiles {
            cert_pem: founding.cert_pem,
            key_pem: founding.key_pem,
            root_pem: founding.root_pem,
        };
        let credentials = files.credentials().unwrap();
        let shutdown = CancellationToken::new();
        let dispatcher = Dispatcher::new(
            memory.clone(),
            memory.clone(),
            credentials.clone(),
            shutdown.clone(),
        );
        let identity =
            IdentityService::new(memory.clone(), memory.clone(), IdentityOptions::default());
        let server = tonic::transport::Server::builder()
            .add_service(dispatcher.service())
            .add_service(identity.into_server());
        tokio::spawn(server.serve_with_incoming_shutdown(
            accept(listener, credentials),
            shutdown.clone().cancelled_owned(),
        ));
        Self {
            memory,
            addr,
            dispatcher,
            _ends: shutdown.drop_guard(),
        }
    }

    async fn join(&self) -> Host {
        let tokens = self.memory.world().cluster().unwrap().join_tokens.clone();
        let joined = join(
            std::slice::from_ref(&self.addr),
            &tokens.unwrap().worker,
            Availability::Active,
            NodeDescription::default(),
            Instant::now() + LIMIT,
        )
        .await
        .unwrap();
        Host {
            node_id: joined.node_id,
            engine: Arc::new(SimulatedRuntime::new(Behaviour::default())),
            credentials: joined.files.credentials().unwrap(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    async fn start(&self, host: &Host) -> Worker {
        let mut config = WorkerConfig::new(
            host.folder.path(),
            "host",
            "",
            host.credentials.clone(),
            vec![self.addr.clone()],
        );
        config.heartbeats = HeartbeatMode::SharedRuntime;
        Worker::start_with_runtime(config, host.engine.clone())
            .await
            .unwrap()
    }

    fn stop(&self, task_id: &str) {
        self.memory.apply_changes(vec![Change {
            change: Some(change::Change::Task(Box::new(TaskPatch {
                id: task_id.to_owned(),
                desired: Some(TaskState::Shutdown.into()),
                ..TaskPatch::default()
            }))),
        }]);
    }

    /// Creates a service with `each` tasks per host, and returns its id.
    fn place(&self, hosts: &[Host], each: usize) -> String {
        let meta = |id: String| {
            Some(Meta {
                id,
                ..Meta::default()
            })
        };
        let task = TaskSpec {
            container: Some(ContainerSpec {
                image: "web:1".to_owned(),
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        };
        let mut objects = vec![Object::from(Service {
            meta: meta("s1".to_owned()),
            spec: Some(ServiceSpec {
                name: "web".to_owned(),
                task: Some(task.clone()),
                ..ServiceSpec::default()
            }),
            template_version: 1,
            templates: vec![Template {
                version: 1,
                task: Some(task),
                endpoint: None,
            }],
            ..Service::default()
        })];
        for (at, host) in hosts.iter().enumerate() {
            for n in 0..each {
                objects.push(Object::from(Task {
                    meta: meta(format!("t{at}x{n}")),
                    service_id: "s1".to_owned(),
                    service_name: "web".to_owned(),
                    slot: (at * each + n + 1) as u64,
                    node_id: host.node_id.clone(),
                    template_version: 1,
                    desired: TaskState::Running.into(),
                    status: Some(TaskStatus {
                        state: TaskState::Assigned.into(),
                        ..TaskStatus::default()
                    }),
                    ..Task::default()
                }));
            }
        }
        let changes = objects.into_iter().map(|object| Change {
            change: Some(change::Change::Put(Box::new(object))),
        });
        self.memory.apply_changes(changes.collect());
        "s1".to_owned()
    }
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_so() {
        assert!(started.elapsed() < LIMIT, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn workers_run_and_report_assigned_tasks() {
    let swarm = Swarm::found().await;
    let hosts = [swarm.join().await, swarm.join().await];
    let workers = [swarm.start(&hosts[0]).await, swarm.start(&hosts[1]).await];
    for host in &hosts {
        until("ready", || {
            swarm.node_state(&host.node_id) == NodeState::Ready
        })
        .await;
    }
    let service = swarm.place(&hosts, 10);
    until("all run", || swarm.running() == 20).await;

    let mut lines = swarm
        .dispatcher
        .stream_logs(
            LogsRequest {
                reference: service,
                stdout: true,
                ..LogsRequest::default()
            },
            false,
        )
        .await
        .unwrap();
    let mut told = BTreeSet::new();
    while let Some(response) = tokio::time::timeout(LIMIT, lines.next()).await.unwrap() {
        match response.unwrap().item.unwrap() {
            logs_response::Item::Batch(batch) => {
                told.extend(batch.lines.into_iter().map(|line| line.task_id));
            }
            logs_response::Item::Source(_) => {}
            logs_response::Item::Gap(gap) => panic!("{gap:?}"),
        }
    }
    assert_eq!(told.len(), 20);

    swarm.stop("t0x0");
    until("it is stopped", || swarm.has_ended("t0x0")).await;
    drop(workers);
}

#[tokio::test]
async fn restarted_worker_is_briefly_suspect_and_keeps_tasks() {
    let swarm = Swarm::found().await;
    let hosts = [swarm.join().await];
    let worker = swarm.start(&hosts[0]).await;
    swarm.place(&hosts, 5);
    until("all run", || swarm.running() == 5).await;
    worker.stop(LIMIT).await.unwrap();
    let state = || swarm.node_state(&hosts[0].node_id);
    until("suspect", || state() == NodeState::Suspect).await;
    let worker = swarm.start(&hosts[0]).await;
    until("ready", || state() == NodeState::Ready).await;
    assert_eq!(swarm.running(), 5);
    assert_eq!(
        hosts[0].engine.created_count(),
        5,
        "no container was made again"
    );
    // A new term starts a new session, without touching the tasks.
    swarm.memory.leadership.send_modify(|now| now.term = 2);
    swarm.stop("t0x0");
    until("it is stopped", || swarm.has_ended("t0x0")).await;
    assert_eq!(state(), NodeState::Ready);
    assert_eq!(swarm.running(), 4);
    assert_eq!(hosts[0].engine.created_count(), 5);
    drop(worker);
}

#[tokio::test]
async fn removed_worker_is_notified() {
    let swarm = Swarm::found().await;
    let host = swarm.join().await;
    let worker = swarm.start(&host).await;
    let mut notices = worker.take_notice_receiver().unwrap();
    until("ready", || {
        swarm.node_state(&host.node_id) == NodeState::Ready
    })
    .await;
    let remove = WriteRequest {
        verb: Some(write_request::Verb::RemoveNode(RemoveNode {
            node: host.node_id.clone(),
            force: true,
        })),
        ..WriteRequest::default()
    };
    swarm.memory.commit(&remove).unwrap();
    let notice = tokio::time::timeout(LIMIT, notices.recv()).await.unwrap();
    assert_eq!(notice.unwrap().kind(), notice::Kind::Removed);
}
