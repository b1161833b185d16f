//! This host's state: in no swarm, joining one, or a node of it, which it resumes at a start.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use skep_manager::keys::LockedKeys;
use skep_manager::manager::Manager;
use skep_proto::unlock::UnlockKey;
use skep_proto::v1::{InfoResponse, NodeDescription, SwarmState};
use skep_proto::{Error, Result};
use skep_worker::identity::{CertificateFiles, CertificateStore};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use super::active::{ActiveNode, StartMode};
use super::data_dir::{DataDir, NodeFile};
use super::host_description;
use super::keys::{self, KeyCache};
use super::local::not_a_manager_error;
use super::{Settings, addr};

/// Timeout for joining a swarm. Shorter than the command line's, so that the client receives the
/// reason for a failure.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum and minimum backoff between attempts to start this node.
const RESUME_PAUSE_MAX: Duration = Duration::from_secs(10);
const RESUME_PAUSE_MIN: Duration = Duration::from_millis(200);

/// This host's state in the swarm.
#[derive(Clone, Default)]
pub(super) enum MembershipState {
    #[default]
    Inactive,
    Pending,
    Active(Arc<ActiveNode>),
    /// A manager that waits for the unlock key.
    Locked(LockedKeys),
    Error(String),
}

/// This host's daemon, whether or not the host is in a swarm.
pub struct Host {
    pub(super) settings: Settings,
    pub(super) data: DataDir,
    pub(super) keys: KeyCache,
    pub(super) certificates: Arc<CertificateStore>,
    state: RwLock<MembershipState>,
    /// Serializes changes of the state (init, join, leave).
    pub(super) changing: Mutex<()>,
    pub(super) end: mpsc::Sender<()>,
    /// Docker's and Kubernetes' APIs, which hold this host. Set before a manager starts.
    pub(super) api_router: OnceLock<Weak<skep_docker::Router>>,
    shutdown: CancellationToken,
}

impl Host {
    /// Creates a host that has not read its data directory yet. A message on `end` stops the
    /// daemon.
    pub fn new(
        settings: Settings,
        data: DataDir,
        end: mpsc::Sender<()>,
        shutdown: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            settings,
            certificates: CertificateStore::new(data.path().to_owned()),
            data,
            keys: KeyCache::default(),
            state: RwLock::default(),
            changing: Mutex::new(()),
            end,
            api_router: OnceLock::new(),
            shutdown,
        })
    }

    /// Restarts the node that the data directory describes.
    pub async fn resume_saved_node(self: &Arc<Self>) {
        if let Some(node) = self.load_saved_node() {
            self.start_saved_node(node).await;
        }
    }

    /// Sets this host's state from the data directory. Returns the saved node if it can be started.
    pub(super) fn load_saved_node(&self) -> Option<NodeFile> {
        let failed = |error: &Error| self.record_start_failure(error);
        let node = self.data.read_node_file().inspect_err(failed).ok()??;
        if let Some(locked) = self.keys.locked_keys(&self.data).inspect_err(failed).ok()? {
            let error = keys::locked_error(&locked);
            tracing::warn!(hint = error.hint, "{}", error.message);
            self.set_state(MembershipState::Locked(locked));
            return None;
        }
        self.set_state(MembershipState::Pending);
        Some(node)
    }

    /// Starts the saved node. If that fails, retries in the background, because a port may be in
    /// use or a disk read-only.
    pub(super) async fn start_saved_node(self: &Arc<Self>, node: NodeFile) {
        if self.try_start_saved_node(&node).await.is_ok() {
            return;
        }
        let host = self.clone();
        tokio::spawn(async move {
            let mut pause = RESUME_PAUSE_MIN;
            loop {
                tokio::select! {
                    () = host.shutdown.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
                pause = (pause * 2).min(RESUME_PAUSE_MAX);
                if host.try_start_saved_node(&node).await.is_ok() {
                    return;
                }
            }
        });
    }

    /// Logs why the node does not start, and keeps the reason and the remedy for clients.
    fn record_start_failure(&self, error: &Error) {
        tracing::error!(%error, hint = error.hint, "this node cannot start");
        self.set_state(MembershipState::Error(match error.hint.as_str() {
            "" => error.to_string(),
            hint => format!("{error}; {hint}"),
        }));
    }

    async fn try_start_saved_node(self: &Arc<Self>, node: &NodeFile) -> Result<()> {
        let _changing = self.changing.lock().await;
        // In the meantime the host may have left, joined another swarm or forced a new cluster.
        if self.active_node().is_some()
            || !matches!(self.data.read_node_file(), Ok(Some(now)) if now == *node)
        {
            return Ok(());
        }
        self.start_from_disk(node, StartMode::Normal)
            .await
            .map(drop)
    }

    /// Starts a saved node once: sets the new state, or keeps the reason for the failure.
    pub(super) async fn start_from_disk(
        self: &Arc<Self>,
        node: &NodeFile,
        mode: StartMode,
    ) -> Result<Arc<ActiveNode>> {
        let start = async {
            let files = self.load_certificates()?;
            // The host may have moved to another address since the node was saved.
            let setting = self.settings.listen_setting.as_deref();
            let interfaces = addr::list_interfaces()?;
            let listen = addr::current_listen_addr(&node.listen_addr, setting, &interfaces)?;
            let mut node = node.clone();
            node.listen_addr = listen.to_string();
            ActiveNode::start(self.clone(), node, files.credentials()?, mode).await
        };
        let started = start.await;
        match &started {
            Ok(active) => self.set_state(MembershipState::Active(active.clone())),
            Err(error) => self.record_start_failure(error),
        }
        started
    }

    /// Unlocks and starts a locked manager, if the key is right. A start that then fails is retried
    /// as usual.
    pub async fn unlock(self: &Arc<Self>, key: &str) -> Result<()> {
        {
            let _changing = self.changing.lock().await;
            match self.current_state() {
                MembershipState::Locked(_) => {}
                MembershipState::Inactive => {
                    return Err(Error::precondition("This node is not part of a swarm"));
                }
                _ => return Err(Error::precondition("swarm is not locked")),
            }
            self.keys.unlock(&self.data, &UnlockKey::parse(key)?)?;
            self.set_state(MembershipState::Pending);
        }
        self.resume_saved_node().await;
        match self.current_state() {
            MembershipState::Error(why) => Err(Error::unavailable(format!(
                "this node was unlocked but cannot start: {why}"
            ))
            .hint("the daemon retries automatically; check its state with skep info")),
            _ => Ok(()),
        }
    }

    /// Transfers leadership and stops the node; containers keep running.
    pub async fn stop(&self) {
        if let Some(active) = self.active_node() {
            active.stop().await;
        }
    }

    /// Returns this host's manager, or an error with the reason why there is none.
    pub fn require_manager(&self) -> Result<Arc<Manager>> {
        match self.current_state() {
            MembershipState::Active(active) => active.require_manager(),
            MembershipState::Error(why) => {
                Err(Error::unavailable(format!("this node cannot start: {why}")))
            }
            MembershipState::Pending => Err(Error::unavailable(
                "This node is not a swarm manager. Manager is being prepared or has trouble \
                 connecting to the cluster.",
            )),
            MembershipState::Locked(keys) => Err(keys::locked_error(&keys)),
            MembershipState::Inactive => Err(not_a_manager_error(false)),
        }
    }

    /// Returns the root certificates of this host's swarm, PEM; `None` while it is in none.
    pub fn trusted_roots(&self) -> Option<Vec<u8>> {
        self.active_node().map(|active| active.root_ca_pem())
    }

    /// Returns this host's status.
    pub async fn info(&self) -> InfoResponse {
        let mut info = InfoResponse {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            hostname: skep_worker::hostname(&self.settings.hostname),
            data_dir: self.settings.data_dir.display().to_string(),
            engine: format!("unix://{}", self.settings.engine_socket.display()),
            ..InfoResponse::default()
        };
        match self.current_state() {
            MembershipState::Inactive => info.set_state(SwarmState::Inactive),
            MembershipState::Pending => info.set_state(SwarmState::Pending),
            MembershipState::Error(why) => {
                info.set_state(SwarmState::Error);
                info.error = why;
            }
            MembershipState::Locked(keys) => {
                let error = keys::locked_error(&keys);
                info.set_state(SwarmState::Locked);
                info.error = format!("{} ({})", error.message, error.hint);
                if let Ok(Some(node)) = self.data.read_node_file() {
                    info.node_id = node.node_id;
                    info.cluster_id = node.cluster_id;
                }
            }
            MembershipState::Active(active) => {
                info.set_state(SwarmState::Active);
                active.populate_info_response(&mut info);
            }
        }
        if info.description.is_none() {
            let (description, error) =
                host_description::describe_host(&info.hostname, &info.engine).await;
            info.description = Some(description);
            info.engine_error = error;
        }
        info
    }

    /// Completes a change: sets the new state, or after a failure removes all data of the swarm.
    pub(super) fn finish_membership_change(
        &self,
        outcome: Result<Arc<ActiveNode>>,
    ) -> Result<Arc<ActiveNode>> {
        match &outcome {
            Ok(active) => self.set_state(MembershipState::Active(active.clone())),
            Err(_) => {
                if let Err(error) = self.remove_swarm_data() {
                    tracing::warn!(%error, "cannot clean up all swarm files after a failed join");
                }
                self.set_state(MembershipState::Inactive);
            }
        }
        outcome
    }

    /// Removes all data of the swarm from this host.
    pub(super) fn remove_swarm_data(&self) -> Result<()> {
        self.keys.clear();
        self.certificates.clear_wrapping_keys();
        self.data.remove_swarm_data()
    }

    /// Loads this node's certificate, with its private key decrypted.
    pub(super) fn load_certificates(&self) -> Result<CertificateFiles> {
        let keys = self.keys.key_encryption_keys(&self.data)?;
        self.certificates.load(&keys)?.ok_or_else(|| {
            Error::precondition("this node's certificates are missing").hint(
                "restore the certificates directory in the data directory, or leave the swarm \
                 with --force and join again",
            )
        })
    }

    pub(super) fn require_unlocked(&self) -> Result<()> {
        match self.current_state() {
            MembershipState::Locked(keys) => Err(keys::locked_error(&keys)),
            _ => Ok(()),
        }
    }

    pub(super) fn require_not_in_swarm(&self) -> Result<()> {
        self.require_unlocked()?;
        if matches!(self.current_state(), MembershipState::Inactive)
            && self.data.read_node_file()?.is_none()
        {
            return Ok(());
        }
        Err(Error::precondition("This node is already part of a swarm.")
            .hint("use skep swarm leave to leave this swarm, then join another one"))
    }

    /// Describes this host without its engine's details, which the worker reports in its first
    /// session.
    pub(super) fn node_description(&self) -> NodeDescription {
        skep_worker::describe_without_engine(&skep_worker::hostname(&self.settings.hostname), "")
    }

    pub(super) fn active_node(&self) -> Option<Arc<ActiveNode>> {
        match self.current_state() {
            MembershipState::Active(active) => Some(active),
            _ => None,
        }
    }

    pub(super) fn current_state(&self) -> MembershipState {
        self.state.read().clone()
    }

    pub(super) fn set_state(&self, state: MembershipState) {
        *self.state.write() = state;
    }
}

/// Generates a Raft id of 63 random bits: never 0, and in practice never reused.
pub(super) fn new_raft_id() -> u64 {
    (rand::random::<u64>() >> 1) | 1
}
