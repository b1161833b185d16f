//! Steady load: writing and reading clients, each with one manager and one call at a time.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    ContainerSpec, CreateService, Replicated, ServiceSpec, TaskSpec, WriteRequest,
    service_spec::Mode, write_request::Verb,
};
use skep_proto::{Error, Result};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Manager, Options, with_timeout};

/// Timeout of a client's call; long, because a manager delays calls during an election.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum recorded calls; far more than one round of a drill makes.
const SAMPLES_MAX: usize = 500_000;

/// Kind of a client's calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallKind {
    /// Creates a service without replicas.
    Write,
    /// Lists the nodes.
    Read,
}

/// Record of one call.
#[derive(Debug, Clone)]
pub struct CallSample {
    /// Number of the client.
    pub client: usize,
    /// Kind of the call.
    pub call: CallKind,
    /// When the request was sent.
    pub started: Instant,
    /// When the call ended.
    pub ended: Instant,
    /// Name of the created service, or node id of the leader; or the error.
    pub result: Result<String, String>,
}

/// Description of a client.
#[derive(Debug, Clone)]
pub struct Client {
    /// Hostname of the client's manager.
    pub at: String,
    /// Kind of the client's calls.
    pub call: CallKind,
}

/// A running load.
pub struct LoadGenerator {
    /// Clients, indexed by client number.
    pub clients: Vec<Client>,
    samples: Arc<Mutex<Vec<CallSample>>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl LoadGenerator {
    /// Starts the clients at `managers`. The names of created services begin with `prefix`.
    pub fn start(managers: &[Manager], options: &Options, prefix: &str) -> Self {
        let mut load = Self {
            clients: Vec::new(),
            samples: Arc::default(),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        for manager in managers {
            for call in [CallKind::Write, CallKind::Read] {
                for _ in 0..options.clients {
                    load.spawn_client(manager.clone(), call, prefix, options.pause);
                }
            }
        }
        load.tasks.close();
        load
    }

    fn spawn_client(&mut self, manager: Manager, call: CallKind, prefix: &str, pause: Duration) {
        let number = self.clients.len();
        let at = manager.hostname.clone();
        self.clients.push(Client { at, call });
        let prefix = format!("{prefix}-{number}");
        let (samples, stop) = (self.samples.clone(), self.stop.clone());
        self.tasks.spawn(async move {
            for round in 0_u64.. {
                let started = Instant::now();
                let result = match call {
                    CallKind::Write => create_service(&manager, format!("{prefix}-{round}")).await,
                    CallKind::Read => fetch_leader_id(&manager).await,
                };
                let sample = CallSample {
                    client: number,
                    call,
                    started,
                    ended: Instant::now(),
                    result: result.map_err(|e| e.to_string()),
                };
                {
                    let mut samples = samples.lock();
                    if samples.len() >= SAMPLES_MAX {
                        return;
                    }
                    samples.push(sample);
                }
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
            }
        });
    }

    /// Returns the shared log, to which the clients append their calls.
    pub fn shared_samples(&self) -> Arc<Mutex<Vec<CallSample>>> {
        self.samples.clone()
    }

    /// Returns a copy of the calls made so far.
    pub fn samples(&self) -> Vec<CallSample> {
        self.samples.lock().clone()
    }

    /// Tells each client to stop after its current call.
    pub fn request_stop(&self) {
        self.stop.cancel();
    }

    /// Whether all clients have stopped, so that no call is pending.
    pub fn has_stopped(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Stops each client after its current call; returns all calls.
    pub async fn stop(&self) -> Vec<CallSample> {
        self.request_stop();
        let _ = tokio::time::timeout(CALL_TIMEOUT, self.tasks.wait()).await;
        self.samples()
    }
}

/// Returns the request that creates a service without replicas.
pub(super) fn create_service_request(name: String) -> WriteRequest {
    let spec = ServiceSpec {
        name: name.clone(),
        task: Some(TaskSpec {
            container: Some(ContainerSpec {
                image: "skep-drill".into(),
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        }),
        mode: Some(Mode::Replicated(Replicated { replicas: 0 })),
        ..ServiceSpec::default()
    };
    WriteRequest {
        request_id: name,
        verb: Some(Verb::CreateService(CreateService { spec: Some(spec) })),
        ..WriteRequest::default()
    }
}

async fn create_service(manager: &Manager, name: String) -> Result<String> {
    let request = with_timeout(create_service_request(name.clone()), CALL_TIMEOUT);
    manager.control_client().write(request).await?;
    Ok(name)
}

/// Returns the node id of the leader, as `manager` reads it.
async fn fetch_leader_id(manager: &Manager) -> Result<String> {
    let nodes = manager.list_nodes(CALL_TIMEOUT).await?;
    nodes
        .iter()
        .find(|node| node.manager.as_ref().is_some_and(|m| m.leader))
        .map(|node| node.id().to_owned())
        .ok_or_else(|| Error::unavailable("the swarm has no leader"))
}
