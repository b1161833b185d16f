//! A swarm in memory behind a socket: the real control service, verbs and planner.
//! Its node starts every task at once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use parking_lot::Mutex;
use serde_json::Value;
use skep_client::Client;
use skep_client::engine::Engine;
use skep_core::planner::{self, Planner};
use skep_core::state::{AppliedTransaction, Seed, World};
use skep_core::testing::{node, put};
use skep_manager::audit::AuditLog;
use skep_manager::control::{
    ContainerConnector, ContainerRequests, ContainerResponses, ControlDependencies, ControlService,
    LoadMetricsProvider, LogProvider, ManagerTerminator, MemberHealth, NetworkStatusProvider,
};
use skep_manager::identity::{BootstrapOptions, bootstrap_swarm};
use skep_manager::memory::InMemorySwarm;
use skep_manager::seam::{Leader, StateReader, StateWriter};
use skep_proto::access::ANSWER_BYTES_MAX;
use skep_proto::transport::{Caller, Credentials, DelegatedCaller, Peer, PeerRole, RequestOrigin};
use skep_proto::v1::control_server::ControlServer;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    CheckNetworksResponse, ContextGrant, ContextRole, EndManagerRequest, LoadRequest, LoadResponse,
    LogsRequest, LogsResponse, Node, Reach, Reachability, RecordContext, ReportedVolume, TaskState,
    WriteRequest, WriteResponse,
};
use skep_proto::{Error, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::broadcast;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;

use super::super::super::Router;

/// Deadline of whatever a test waits for.
pub const DEADLINE: Duration = Duration::from_secs(30);
/// Maximum decisions after a write, so that a planner that never rests fails a test.
const DECISIONS_MAX: usize = 50;

/// The in-memory swarm with a planner, which decides after each write.
struct Memory {
    swarm: Arc<InMemorySwarm>,
    /// The planner, and the transactions that it has not observed yet.
    planner: Mutex<(Planner, broadcast::Receiver<Arc<AppliedTransaction>>)>,
}

fn now() -> i64 {
    i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap()
}

impl Memory {
    fn commit(&self, request: &WriteRequest) -> Result<WriteResponse> {
        let (planner, unobserved) = &mut *self.planner.lock();
        let response = self.swarm.commit(request)?;
        for _ in 0..DECISIONS_MAX {
            while !unobserved.is_empty() {
                planner.observe(&unobserved.try_recv().unwrap());
            }
            let world = self.swarm.world();
            let seed = Seed(world.version() + 1);
            let mut changes = planner.decide(&world, now(), seed).changes;
            if changes.is_empty() {
                let late = world.tasks().filter(|task| {
                    task.is_placed() && task.is_live() && task.state() < TaskState::Running
                });
                changes.extend(late.map(|task| {
                    let mut task = (**task).clone();
                    let status = task.status.get_or_insert_default();
                    status.set_state(TaskState::Running);
                    status.at_ns = now();
                    status.applied_at_ns = status.at_ns;
                    put(task)
                }));
            }
            if changes.is_empty() {
                return Ok(response);
            }
            self.swarm.apply_changes(changes);
        }
        panic!("the planner never rests");
    }
}

impl StateWriter for Memory {
    fn write(&self, request: WriteRequest, _: Instant) -> BoxFuture<'_, Result<WriteResponse>> {
        Box::pin(async move { self.commit(&request) })
    }
}

impl MemberHealth for Memory {
    fn reachability(&self) -> BTreeMap<u64, Reachability> {
        [(1, Reachability::Reachable)].into()
    }
}

/// Returns the error of whatever needs hosts.
fn absent() -> Error {
    Error::unavailable("this swarm has no hosts")
}

impl LogProvider for Memory {
    fn logs(
        &self,
        _: LogsRequest,
        _: bool,
    ) -> BoxFuture<'_, Result<BoxStream<'static, Result<LogsResponse>>>> {
        Box::pin(async { Err(absent()) })
    }
}

impl NetworkStatusProvider for Memory {
    fn check(&self, _: bool) -> BoxFuture<'_, Result<CheckNetworksResponse>> {
        Box::pin(async { Err(absent()) })
    }
}

impl LoadMetricsProvider for Memory {
    fn load(&self, _: LoadRequest, _: bool) -> BoxFuture<'_, Result<LoadResponse>> {
        Box::pin(async { Ok(LoadResponse::default()) })
    }
}

impl ContainerConnector for Memory {
    fn reach(
        &self,
        _: Reach,
        _: ContainerRequests,
        _: bool,
    ) -> BoxFuture<'_, Result<ContainerResponses>> {
        Box::pin(async { Err(absent()) })
    }
}

impl ManagerTerminator for Memory {
    fn end(&self, _: EndManagerRequest, _: Option<SocketAddr>) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Err(absent()) })
    }
}

/// A running swarm, and the socket of its API.
pub struct Swarm {
    socket: std::path::PathBuf,
    /// The API without a listener.
    pub router: Arc<Router>,
    memory: Arc<Memory>,
    daemon: Routes,
    cluster_id: String,
    _shutdown: DropGuard,
    _dir: tempfile::TempDir,
}

/// Answer to a request.
#[derive(Debug)]
pub struct Reply {
    pub code: u16,
    /// Header fields as they came.
    pub head: String,
    /// The body; null if it is no JSON.
    pub body: Value,
}

impl Reply {
    /// Returns the status code with the reason and the message of an error.
    pub fn refusal(&self) -> (u16, &str, &str) {
        let of = |name: &str| {
            self.body
                .get(name)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        assert_eq!(of("kind"), "Status", "{self:?}");
        assert_eq!(self.body["code"], self.code, "{self:?}");
        (self.code, of("reason"), of("message"))
    }
}

/// Whether the bytes are an answer of the length that it says.
fn is_whole(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return false;
    };
    let head = head.to_ascii_lowercase();
    let length = head.split("content-length: ").nth(1);
    let length = length.and_then(|rest| rest.lines().next()?.parse().ok());
    length.is_some_and(|length: usize| body.len() >= length)
}

impl Swarm {
    pub fn start() -> Self {
        let founding = bootstrap_swarm(BootstrapOptions::default()).unwrap();
        let leader = Leader {
            raft_id: 1,
            node_id: founding.node_id.clone(),
            addr: String::new(),
        };
        let swarm = InMemorySwarm::new(World::default(), 64);
        swarm
            .leadership
            .send_modify(|now| now.leader = Some(leader));
        let memory = Arc::new(Memory {
            planner: Mutex::new((Planner::new(&swarm.world()), swarm.applied())),
            swarm: swarm.clone(),
        });
        memory.commit(&founding.request).unwrap();
        swarm.apply_changes(vec![put(node("host"))]);
        let credentials =
            Credentials::from_pem(&founding.cert_pem, &founding.key_pem, &founding.root_pem);
        let shutdown = CancellationToken::new();
        let service = ControlService::new(ControlDependencies {
            node_id: founding.node_id,
            follow: swarm,
            write: memory.clone(),
            members: memory.clone(),
            logs: memory.clone(),
            networks: memory.clone(),
            loads: memory.clone(),
            reach: memory.clone(),
            ender: memory.clone(),
            explain: skep_core::explain::explain,
            foresee: planner::simulate_changes,
            audit: AuditLog::open(None, credentials.unwrap()),
            shutdown: shutdown.clone(),
        });
        let dir = tempfile::tempdir().unwrap();
        let (socket, engine) = (dir.path().join("api"), dir.path().join("no-engine"));
        let server = ControlServer::new(service)
            .max_decoding_message_size(8 << 20)
            .max_encoding_message_size(ANSWER_BYTES_MAX);
        let daemon = Routes::new(server).prepare();
        let client = Client::in_process(daemon.clone(), DEADLINE);
        let listener = UnixListener::bind(&socket).unwrap();
        let router = Router::new(Arc::new(client), Engine::from_socket(&engine));
        let behalf = DelegatedCaller {
            caller: Caller::Local,
            origin: RequestOrigin::default(),
        };
        let local = router.for_caller(Some(behalf), daemon.clone(), Engine::from_socket(&engine));
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(crate::api::serve(stream, local.clone()));
            }
        }));
        Self {
            socket,
            router,
            memory,
            daemon,
            cluster_id: founding.cluster_id,
            _shutdown: shutdown.drop_guard(),
            _dir: dir,
        }
    }

    /// Returns the managers' client of a new context with this role.
    pub fn client_of(&self, role: ContextRole) -> Client {
        let not_after_ns = now() + 3_600_000_000_000;
        let grant = ContextGrant {
            name: "ann".to_owned(),
            role: role.into(),
            not_after_ns,
            ..ContextGrant::default()
        };
        let record = Verb::RecordContext(RecordContext { grant: Some(grant) });
        let request = WriteRequest {
            verb: Some(record),
            ..WriteRequest::default()
        };
        self.memory.commit(&request).unwrap();
        let peer = Peer {
            node_id: "ann".to_owned(),
            role: PeerRole::from_context_role(role).unwrap(),
            cluster_id: self.cluster_id.clone(),
            not_after_ns,
        };
        let behalf = DelegatedCaller {
            caller: Caller::Certified(peer, ([192, 0, 2, 1], 1).into()),
            origin: RequestOrigin::default(),
        };
        Client::in_process_on_behalf_of(Some(behalf), self.daemon.clone(), DEADLINE)
    }

    /// Has the node report that its engine has a volume.
    pub fn report_volume(&self, name: &str) {
        let world = self.memory.swarm.world();
        let host = world.nodes().find(|node| node.hostname() == "host");
        let mut host = Node::clone(host.unwrap());
        let description = host.description.get_or_insert_default();
        description.volumes.get_or_insert_default().volumes = vec![ReportedVolume {
            name: name.to_owned(),
            id: "engine:1".to_owned(),
            ..ReportedVolume::default()
        }];
        self.memory.swarm.apply_changes(vec![put(host)]);
    }

    pub async fn connect(&self) -> UnixStream {
        UnixStream::connect(&self.socket).await.unwrap()
    }

    /// Sends a request as it is, on a connection of its own.
    pub async fn send(&self, request: &[u8]) -> Reply {
        let mut stream = self.connect().await;
        let mut bytes = Vec::new();
        let exchange = async {
            // Whoever is refused cannot send everything.
            let _ = stream.write_all(request).await;
            while !is_whole(&bytes) && stream.read_buf(&mut bytes).await? > 0 {}
            Ok::<_, std::io::Error>(())
        };
        let done = timeout(DEADLINE, exchange)
            .await
            .expect("an answer in time");
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| {
            panic!("{done:?} instead of an answer: {text:?}");
        });
        let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        Reply {
            code: code.unwrap(),
            head: head.to_owned(),
            body: serde_json::from_str(body).unwrap_or_default(),
        }
    }

    /// Makes a request with a body of this media type.
    pub async fn ask_as(&self, media: &str, request: &str, body: &str) -> Reply {
        let length = body.len();
        let request = format!(
            "{request} HTTP/1.1\r\nHost: swarm\r\nConnection: close\r\nContent-Type: {media}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        self.send(request.as_bytes()).await
    }

    /// Makes a request such as `GET /api/v1/pods`; null: without a body. The body of a patch is merged.
    pub async fn ask(&self, request: &str, body: &Value) -> Reply {
        let media = if request.starts_with("PATCH") {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let body = Some(body).filter(|body| !body.is_null());
        let body = body.map(Value::to_string).unwrap_or_default();
        self.ask_as(media, request, &body).await
    }

    /// Makes a request that has to succeed, and returns the body of its answer.
    #[track_caller]
    pub fn ok(&self, request: &str, body: &Value) -> impl Future<Output = Value> {
        let caller = std::panic::Location::caller();
        async move {
            let reply = self.ask(request, body).await;
            assert!(reply.code < 300, "{caller}: {request}: {reply:?}");
            reply.body
        }
    }
}
