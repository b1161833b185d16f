//! Swarm setup without the join procedure: the benchmark has the root CA's key, so it signs
//! certificates itself and registers all nodes at once, bypassing the rate limit on callers
//! without a certificate. All parts are real: managers with Raft, disk and mutual TLS, and
//! workers on simulated engines.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use skep_manager::identity::{
    BootstrapOptions, Csr, RootAuthority, Subject, bootstrap_swarm, random_id,
};
use skep_manager::keys::{self, ManagerKeys};
use skep_manager::manager::{Config, Manager};
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, PeerRole, dial};
use skep_proto::v1::control_client::ControlClient;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Availability, Cluster, ContainerSpec, CreateService, ManagerStatus, Meta, Node,
    NodeDescription, NodeSpec, NodeStatus, RegisterNode, Replicated, Role, RootCa, ServiceSpec,
    TaskSpec, WriteRequest, service_spec,
};
use skep_worker::identity::{CertificateFiles, join};
use skep_worker::runtime::simulated::{Behaviour, SimulatedRuntime};
use skep_worker::{HeartbeatMode, Worker, WorkerConfig};
use tokio::task::JoinSet;
use tonic::transport::Channel;

/// Timeout of each step, such as the start of a manager or a call.
const LIMIT: Duration = Duration::from_secs(60);
/// Timeout of all joins together, since a manager admits only 50 joins a second per address.
const JOIN_LIMIT: Duration = Duration::from_secs(300);
/// Maximum concurrent registrations.
const REGISTRATIONS: usize = 200;
const DAY_NS: i64 = 24 * 3600 * 1_000_000_000;

/// Identity of a node that is not running yet.
pub struct Member {
    pub node_id: String,
    pub role: PeerRole,
    pub files: CertificateFiles,
}

/// The root CA and the managers' identities and addresses.
pub struct Swarm {
    authority: RootAuthority,
    root: RootCa,
    pub cluster_id: String,
    /// Join token of workers.
    token: String,
    pub managers: Vec<(String, Member)>,
    /// Write request that creates the swarm.
    pub founding: WriteRequest,
}

impl Swarm {
    /// Prepares a swarm with managers at these addresses. The first one creates it.
    pub fn plan(addrs: &[String]) -> Self {
        let founding = bootstrap_swarm(BootstrapOptions {
            manager: ManagerStatus {
                raft_id: 1,
                addr: addrs[0].clone(),
                ..ManagerStatus::default()
            },
            ..BootstrapOptions::default()
        })
        .unwrap();
        let Some(Verb::InitCluster(init)) = &founding.request.verb else {
            panic!("a swarm begins with its cluster");
        };
        let cluster: &Cluster = init.cluster.as_ref().unwrap();
        let root = cluster.root_ca.clone().unwrap();
        let token = cluster.join_tokens.clone().unwrap().worker;
        let mut swarm = Self {
            authority: RootAuthority::from_root_ca(&root).unwrap(),
            root,
            token,
            cluster_id: founding.cluster_id.clone(),
            managers: Vec::new(),
            founding: founding.request.clone(),
        };
        let first = Member {
            node_id: founding.node_id,
            role: PeerRole::Manager,
            files: CertificateFiles {
                cert_pem: founding.cert_pem,
                key_pem: founding.key_pem,
                root_pem: founding.root_pem,
            },
        };
        swarm.managers.push((addrs[0].clone(), first));
        for addr in &addrs[1..] {
            let member = swarm.member(PeerRole::Manager);
            swarm.managers.push((addr.clone(), member));
        }
        swarm
    }

    /// Returns the managers' addresses.
    pub fn addrs(&self) -> Vec<String> {
        self.managers.iter().map(|(addr, _)| addr.clone()).collect()
    }

    /// Issues a node certificate, as the swarm would.
    pub fn member(&self, role: PeerRole) -> Member {
        let key = rcgen::KeyPair::generate().unwrap();
        let request = rcgen::CertificateParams::default()
            .serialize_request(&key)
            .unwrap();
        let csr = Csr::parse(request.pem().unwrap().as_bytes()).unwrap();
        let subject = Subject {
            name: random_id().unwrap(),
            role,
            cluster_id: self.cluster_id.clone(),
        };
        let now_ns = now_ns();
        let cert_pem = self
            .authority
            .sign(&csr, &subject, now_ns, now_ns + DAY_NS)
            .unwrap();
        Member {
            node_id: subject.name,
            role,
            files: CertificateFiles {
                cert_pem,
                key_pem: key.serialize_pem().into_bytes(),
                root_pem: self.root.cert_pem.clone(),
            },
        }
    }

    /// Registers the nodes with the managers.
    pub async fn register(&self, members: impl IntoIterator<Item = &Member>) {
        let client = self.client(0).await;
        let writes: Vec<WriteRequest> = members.into_iter().map(|m| self.registration(m)).collect();
        let calls = futures_util::stream::iter(writes).map(|request| {
            let mut client = client.clone();
            async move { client.write(request).await.unwrap() }
        });
        calls
            .buffer_unordered(REGISTRATIONS)
            .for_each(|_| async {})
            .await;
    }

    /// Lets workers join with the token, all at once and from one address.
    pub async fn join(&self, count: usize) -> Vec<Member> {
        join_all(&self.addrs(), &self.token, count).await
    }

    fn registration(&self, member: &Member) -> WriteRequest {
        let role = match member.role {
            PeerRole::Manager => Role::Manager,
            _ => Role::Worker,
        };
        let node = Node {
            meta: Some(Meta {
                id: member.node_id.clone(),
                ..Meta::default()
            }),
            spec: Some(NodeSpec {
                role: role.into(),
                ..NodeSpec::default()
            }),
            status: Some(NodeStatus::default()),
            role: role.into(),
            cert_not_after_ns: now_ns() + DAY_NS,
            cert_trust: self.root.trust_digest(),
            ..Node::default()
        };
        WriteRequest {
            verb: Some(Verb::RegisterNode(RegisterNode { node: Some(node) })),
            ..WriteRequest::default()
        }
    }

    /// Returns a client of the given manager, with the first manager's credentials.
    pub async fn client(&self, manager: usize) -> ControlClient<Channel> {
        let trust = ClientTlsMode::Credentials(self.managers[0].1.files.credentials().unwrap());
        let options = DialOptions::default();
        let addr = &self.managers[manager].0;
        ControlClient::new(dial(addr, &trust, &options).await.unwrap())
    }

    /// Creates a service with a placeholder image.
    pub async fn create_service(&self, name: &str, replicas: u64) {
        let task = TaskSpec {
            container: Some(ContainerSpec {
                image: "web:1".to_owned(),
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        };
        let spec = ServiceSpec {
            name: name.to_owned(),
            task: Some(task),
            mode: Some(service_spec::Mode::Replicated(Replicated { replicas })),
            ..ServiceSpec::default()
        };
        let request = WriteRequest {
            verb: Some(Verb::CreateService(CreateService { spec: Some(spec) })),
            ..WriteRequest::default()
        };
        self.client(0).await.write(request).await.unwrap();
    }
}

/// Lets workers join a swarm, all at once.
pub async fn join_all(addrs: &[String], token: &str, count: usize) -> Vec<Member> {
    let mut joins = JoinSet::new();
    for _ in 0..count {
        let (addrs, token) = (addrs.to_vec(), token.to_owned());
        joins.spawn(async move {
            let described = NodeDescription::default();
            let deadline = Instant::now() + JOIN_LIMIT;
            join(&addrs, &token, Availability::Active, described, deadline).await
        });
    }
    let joined = joins.join_all().await.into_iter().map(|joined| {
        let joined = joined.unwrap();
        Member {
            node_id: joined.node_id,
            role: PeerRole::Worker,
            files: joined.files,
        }
    });
    joined.collect()
}

/// Starts a manager in `folder`, which creates the swarm or joins it.
pub async fn start_manager(
    folder: &Path,
    raft_id: u64,
    addr: &str,
    node_id: &str,
    files: &CertificateFiles,
    found: Option<WriteRequest>,
    others: &[String],
) -> Arc<Manager> {
    let dir = folder.join("raft");
    std::fs::create_dir_all(&dir).unwrap();
    let config = Config {
        keys: ManagerKeys::create(&keys::key_file_path(&dir), false).unwrap(),
        dir,
        raft_id,
        node_id: node_id.to_owned(),
        listen: addr.parse().unwrap(),
        advertise_addr: addr.to_owned(),
        credentials: files.credentials().unwrap(),
        force_new_cluster: false,
        cert_expiry_ns: None,
        end: tokio::sync::mpsc::channel(1).0,
    };
    let manager = Manager::start(config).await.unwrap();
    let deadline = Instant::now() + LIMIT;
    match found {
        Some(request) => manager.bootstrap(request, deadline).await.unwrap(),
        None => manager.join(others, deadline).await.unwrap(),
    }
    manager
}

/// Starts a worker on a simulated engine.
pub async fn start_worker(
    folder: &Path,
    at: usize,
    credentials: Credentials,
    managers: Vec<String>,
) -> Worker {
    let engine = Arc::new(SimulatedRuntime::new(Behaviour::default()));
    let name = format!("host{at}");
    let mut config = WorkerConfig::new(folder.join(&name), name, "", credentials, managers);
    config.heartbeats = HeartbeatMode::SharedRuntime;
    Worker::start_with_runtime(config, engine).await.unwrap()
}

/// Returns free loopback addresses.
pub fn free_addrs(count: usize) -> Vec<String> {
    let held: Vec<std::net::TcpListener> = (0..count)
        .map(|_| std::net::TcpListener::bind("127.0.0.1:0").unwrap())
        .collect();
    held.iter()
        .map(|l| l.local_addr().unwrap().to_string())
        .collect()
}

fn now_ns() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(now.as_nanos()).unwrap()
}
