//! Configuration and status of a worker.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use skep_proto::transport::Credentials;
use skep_proto::v1::GenericResource;

use crate::runtime::ContainerOwner;

/// Thread and connection from which a worker sends heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HeartbeatMode {
    /// A dedicated thread and connection, so that load does not delay heartbeats until the node
    /// seems dead. For real hosts.
    #[default]
    OwnThread,
    /// A dedicated connection on the caller's Tokio runtime, for thousands of simulated workers in
    /// one process.
    SharedRuntime,
}

/// Configuration of a worker.
#[derive(Debug, Clone)]
pub struct WorkerConfig {
    /// The worker's own folder; created if absent. Holds assignments (without secrets), statuses
    /// and the managers' addresses.
    pub data_dir: PathBuf,
    /// Folder from which secrets and configs are mounted into containers. A tmpfs is mounted here
    /// on demand; the path has to be visible to the engine.
    pub files_dir: PathBuf,
    /// This node's id, as in its certificate.
    pub node_id: String,
    /// Host name in the swarm; empty: the system's, followed when it changes.
    pub hostname: String,
    /// Docker Engine socket: `unix:///run/docker.sock`, or a path.
    pub engine_socket: String,
    /// Address for overlay traffic from other hosts; empty: the one that managers see.
    pub data_addr: String,
    /// This node's certificate and trusted CAs; replaced in place on renewal.
    pub credentials: Credentials,
    /// Addresses of managers, `host:port`, the best one first. Those that a leader has listed, also
    /// before a restart, are tried before them.
    pub managers: Vec<String>,
    /// Docker's configuration (`config.json`) with this host's own registry credentials, used if a
    /// service's credentials are refused.
    pub registry_config: Option<PathBuf>,
    /// Listen address for other nodes, which get images and volumes. `None`: they get none.
    pub peer_addr: Option<SocketAddr>,
    /// How long images that were fetched for tasks are kept after the last service needs them.
    /// `None`: forever. Needs `peer_addr`.
    pub remove_images_after: Option<Duration>,
    /// Generic resources of the host, as declared by the operator.
    pub generic: Vec<GenericResource>,
    /// Thread and connection from which heartbeats are sent.
    pub heartbeats: HeartbeatMode,
    /// Maximum concurrent engine operations (create, start, remove).
    pub operations_max: usize,
    /// Interval of queries for the engine's version and resources.
    pub describe_interval: Duration,
    /// Interval at which the engine's containers are listed and reconciled.
    pub reconcile_interval: Duration,
}

impl WorkerConfig {
    /// Creates a configuration with defaults for all other settings.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        hostname: impl Into<String>,
        engine_socket: impl Into<String>,
        credentials: Credentials,
        managers: Vec<String>,
    ) -> Self {
        let data_dir = data_dir.into();
        Self {
            files_dir: data_dir.join("files"),
            data_dir,
            node_id: credentials.peer().node_id,
            hostname: hostname.into(),
            engine_socket: engine_socket.into(),
            data_addr: String::new(),
            credentials,
            managers,
            registry_config: None,
            peer_addr: None,
            remove_images_after: None,
            generic: Vec::new(),
            heartbeats: HeartbeatMode::default(),
            operations_max: 16,
            describe_interval: Duration::from_secs(20),
            reconcile_interval: Duration::from_secs(15),
        }
    }

    /// Returns the cluster and node that this worker's containers belong to.
    pub(crate) fn container_owner(&self) -> ContainerOwner {
        ContainerOwner {
            cluster_id: self.credentials.peer().cluster_id,
            node_id: self.node_id.clone(),
            hostname: self.hostname.clone(),
        }
    }
}

/// Status of a worker, for `info` and health checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerStatus {
    /// `host:port` of the leader whose session is open.
    pub connected_to: Option<String>,
    /// Newest known Raft term.
    pub term: u64,
    /// Error message while there is no session; empty while there is one, and before the first
    /// attempt.
    pub session_error: String,
    /// Number of known tasks, including ended ones.
    pub tasks: usize,
    /// Number of running tasks.
    pub tasks_running: usize,
    /// Error message while the engine is unavailable or out of disk space; empty otherwise.
    pub engine_error: String,
    /// Number of running tasks that the swarm does not know, because it was restored from an older
    /// backup.
    pub tasks_kept: usize,
}
