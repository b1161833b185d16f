//! This host's membership: in no swarm, joining one, or a node of it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::RwLock;
use skep_manager::control::ControlService;
use skep_manager::identity::{FoundOptions, found};
use skep_manager::images::ImagesService;
use skep_manager::keys::LockedKeys;
use skep_manager::manager::Manager;
use skep_proto::transport::Origin;
use skep_proto::unlock::UnlockKey;
use skep_proto::v1::{
    InfoResponse, InitRequest, InitResponse, IssueOperatorRequest, IssueOperatorResponse,
    JoinRequest, JoinResponse, ManagerStatus, NodeDescription, Role, SwarmState,
};
use skep_proto::{Error, Result};
use skep_worker::identity::{CertificateFiles, Keeper, join};
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use super::active::{ActiveNode, StartParams};
use super::data_dir::{DataDir, NodeFile};
use super::host_description;
use super::keys::{self, KeyCache};
use super::local::not_a_manager;
use super::{Settings, addr};

/// Timeout for joining a swarm. Shorter than the command line's, so that the client receives the
/// reason for a failure.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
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
    settings: Settings,
    data: DataDir,
    keys: KeyCache,
    keeper: Arc<Keeper>,
    state: RwLock<MembershipState>,
    /// Serializes changes of the state (init, join, leave).
    pub(super) changing: Mutex<()>,
    end: mpsc::Sender<()>,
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
            keeper: Keeper::new(data.path().to_owned()),
            data,
            keys: KeyCache::default(),
            state: RwLock::default(),
            changing: Mutex::new(()),
            end,
            shutdown,
        })
    }

    /// Restarts the node that the data directory describes. If that fails, retries in the
    /// background, because a port may be in use or a disk read-only.
    pub async fn resume(self: &Arc<Self>) {
        let node = match self.data.read_node() {
            Ok(None) => return,
            Ok(Some(node)) => node,
            Err(error) => return self.record_start_failure(&error),
        };
        match self.keys.locked_keys(&self.data) {
            Ok(Some(locked)) => {
                let error = keys::locked_error(&locked);
                tracing::warn!(hint = error.hint, "{}", error.message);
                return self.set_state(MembershipState::Locked(locked));
            }
            Ok(None) => {}
            Err(error) => return self.record_start_failure(&error),
        }
        self.set_state(MembershipState::Pending);
        if self.try_resume(&node).await.is_ok() {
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
                if host.try_resume(&node).await.is_ok() {
                    return;
                }
            }
        });
    }

    /// Returns the saved node with the address to listen on now, because the host may have moved.
    fn with_current_addr(&self, node: &NodeFile) -> Result<NodeFile> {
        let setting = self.settings.listen_setting.as_deref();
        let listen = addr::current_listen_addr(&node.listen_addr, setting, &addr::interfaces()?)?;
        Ok(NodeFile {
            listen_addr: listen.to_string(),
            ..node.clone()
        })
    }

    /// Logs why the node does not start, and keeps the reason and the remedy for clients.
    fn record_start_failure(&self, error: &Error) {
        tracing::error!(%error, hint = error.hint, "this node cannot start");
        self.set_state(MembershipState::Error(match error.hint.as_str() {
            "" => error.to_string(),
            hint => format!("{error}; {hint}"),
        }));
    }

    async fn try_resume(self: &Arc<Self>, node: &NodeFile) -> Result<()> {
        let _changing = self.changing.lock().await;
        // In the meantime the host may have left, joined another swarm or forced a new cluster.
        if self.active().is_some()
            || !matches!(self.data.read_node(), Ok(Some(now)) if now == *node)
        {
            return Ok(());
        }
        let started = async {
            let files = self.load_certificates()?.ok_or_else(|| {
                Error::precondition("this node's certificates are missing").hint(
                    "restore the certificates folder in the data directory, or leave the swarm \
                     with --force and join again",
                )
            })?;
            ActiveNode::start(
                self.start_params(self.with_current_addr(node)?, files.credentials()?),
            )
            .await
        };
        match started.await {
            Ok(active) => {
                self.set_state(MembershipState::Active(active));
                Ok(())
            }
            Err(error) => {
                self.record_start_failure(&error);
                Err(error)
            }
        }
    }

    /// Creates a swarm, or with `force_new_cluster` restores one from this manager's disk.
    pub async fn init(self: &Arc<Self>, request: InitRequest) -> Result<InitResponse> {
        let _changing = self.changing.lock().await;
        if request.force_new_cluster {
            return self.force_new_cluster().await;
        }
        self.require_inactive()?;
        let Addresses {
            listen,
            advertise,
            data,
        } = self.resolve_addresses(
            &request.listen_addr,
            &request.advertise_addr,
            &request.data_path_addr,
        )?;
        let raft_id = new_raft_id();
        let founding = found(FoundOptions {
            spec: request.spec.clone().unwrap_or_default(),
            availability: request.availability(),
            description: self.describe(),
            manager: ManagerStatus {
                raft_id,
                addr: advertise.clone(),
                ..ManagerStatus::default()
            },
            cert_expiry_ns: self.settings.cert_expiry_ns,
        })?;
        let files = CertificateFiles {
            cert_pem: founding.cert_pem,
            key_pem: founding.key_pem,
            root_pem: founding.root_pem,
        };
        let node = NodeFile {
            node_id: founding.node_id.clone(),
            cluster_id: founding.cluster_id,
            listen_addr: listen,
            advertise_addr: advertise.clone(),
            raft_id: Some(raft_id),
            raft_member: true,
            managers: Vec::new(),
            data_addr: data,
        };
        self.set_state(MembershipState::Pending);
        let started = async {
            let mut start = self.start_params(node.clone(), files.credentials()?);
            start.found = Some(founding.request);
            let active = ActiveNode::start(start).await?;
            // The node is saved only after a complete start, so that a crash in between leaves a
            // host that is in no swarm and says so.
            self.keeper.save(&files)?;
            self.data.write_node(&node)?;
            Ok(active)
        };
        let active = self.finish_change(started.await)?;
        let token = active.join_tokens().map(|t| t.worker);
        Ok(InitResponse {
            node_id: founding.node_id,
            addr: advertise,
            worker_token: token.unwrap_or_default(),
        })
    }

    async fn force_new_cluster(self: &Arc<Self>) -> Result<InitResponse> {
        self.require_unlocked()?;
        let node = self
            .data
            .read_node()?
            .filter(|node| node.raft_member)
            .ok_or_else(|| not_a_manager(true))?;
        if let Some(active) = self.active() {
            active.stop().await;
        }
        self.set_state(MembershipState::Pending);
        let started = async {
            let files = self
                .load_certificates()?
                .ok_or_else(|| Error::precondition("this node's certificates are missing"))?;
            let mut start = self.start_params(self.with_current_addr(&node)?, files.credentials()?);
            start.force_new_cluster = true;
            ActiveNode::start(start).await
        };
        match started.await {
            Ok(active) => {
                let token = active.join_tokens().map(|t| t.worker);
                self.set_state(MembershipState::Active(active));
                Ok(InitResponse {
                    node_id: node.node_id,
                    addr: node.advertise_addr,
                    worker_token: token.unwrap_or_default(),
                })
            }
            Err(error) => {
                self.record_start_failure(&error);
                Err(error)
            }
        }
    }

    /// Joins the swarm that the token belongs to.
    pub async fn join(self: &Arc<Self>, request: JoinRequest) -> Result<JoinResponse> {
        let _changing = self.changing.lock().await;
        self.require_inactive()?;
        let deadline = Instant::now() + JOIN_TIMEOUT;
        // Resolves addresses before the swarm gets a request, so that errors leave no trace there.
        let addresses = self.resolve_addresses(
            &request.listen_addr,
            &request.advertise_addr,
            &request.data_path_addr,
        )?;
        self.set_state(MembershipState::Pending);
        let joined = self.join_as(&request, addresses, deadline).await;
        self.finish_change(joined.map(|(active, _)| active))?;
        let active = self.active().ok_or_else(|| not_a_manager(false))?;
        let role = active.role();
        Ok(JoinResponse {
            node_id: active.node_file().node_id,
            role: role.into(),
        })
    }

    async fn join_as(
        self: &Arc<Self>,
        request: &JoinRequest,
        addresses: Addresses,
        deadline: Instant,
    ) -> Result<(Arc<ActiveNode>, Role)> {
        let joined = join(
            &request.remote_addrs,
            &request.token,
            request.availability(),
            self.describe(),
            deadline,
        )
        .await?;
        let is_manager = joined.role == Role::Manager;
        let node = NodeFile {
            node_id: joined.node_id.clone(),
            cluster_id: joined.cluster_id.clone(),
            listen_addr: addresses.listen,
            advertise_addr: addresses.advertise,
            raft_id: is_manager.then(new_raft_id),
            raft_member: false,
            managers: addr::manager_addrs(&joined.managers, &request.remote_addrs),
            data_addr: addresses.data,
        };
        self.keeper.save(&joined.files)?;
        self.data.write_node(&node)?;
        let start = self.start_params(node, joined.files.credentials()?);
        let active = ActiveNode::start(start).await?;
        Ok((active, joined.role))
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
                MembershipState::Pending
                | MembershipState::Active(_)
                | MembershipState::Error(_) => {
                    return Err(Error::precondition("swarm is not locked"));
                }
            }
            self.keys.unlock(&self.data, &UnlockKey::parse(key)?)?;
            self.set_state(MembershipState::Pending);
        }
        self.resume().await;
        match self.current_state() {
            MembershipState::Error(why) => Err(Error::unavailable(format!(
                "unlocked, but this node cannot start: {why}"
            ))
            .hint("the daemon retries automatically; skep info shows its state")),
            _ => Ok(()),
        }
    }

    /// Leaves the swarm: stops its tasks and removes all its data from this host.
    pub async fn leave(self: &Arc<Self>, force: bool) -> Result<()> {
        let _changing = self.changing.lock().await;
        if let Some(active) = self.active() {
            active.leave(force).await?;
        } else if self.data.read_node()?.is_none() {
            return Err(Error::precondition("This node is not part of a swarm"));
        } else if !force && matches!(self.current_state(), MembershipState::Locked(_)) {
            return Err(Error::precondition(
                "Swarm is encrypted and locked. Please unlock it first or use `--force` to \
                 ignore this message.",
            ));
        } else if !force {
            return Err(Error::precondition(
                "this node failed to start, so it cannot leave the swarm cleanly",
            )
            .hint(
                "use --force to discard its swarm state, then remove it on a manager: skep node rm",
            ));
        }
        self.remove_swarm_data()?;
        self.set_state(MembershipState::Inactive);
        Ok(())
    }

    /// Transfers leadership and stops the node; containers keep running.
    pub async fn stop(&self) {
        if let Some(active) = self.active() {
            active.stop().await;
        }
    }

    /// Returns the gRPC control service of this host's manager.
    pub async fn control(&self) -> Result<ControlService> {
        self.require_manager().map(|manager| manager.control())
    }

    /// Returns the gRPC images service of this host's manager.
    pub async fn images(&self) -> Result<ImagesService> {
        self.require_manager().map(|manager| manager.images())
    }

    /// Returns this host's manager, or an error with the reason why there is none.
    fn require_manager(&self) -> Result<Arc<Manager>> {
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
            MembershipState::Inactive => Err(not_a_manager(false)),
        }
    }

    /// Issues a client certificate for a context, on behalf of `origin`.
    pub async fn issue_operator(
        &self,
        request: &IssueOperatorRequest,
        origin: &Origin,
    ) -> Result<IssueOperatorResponse> {
        let control = self.control().await?;
        let deadline = Instant::now() + JOIN_TIMEOUT;
        control.issue_context(request, origin, deadline).await
    }

    /// Returns the root certificates of this host's swarm, PEM; `None` while it is in none.
    pub fn trusted_roots(&self) -> Option<Vec<u8>> {
        self.active().map(|active| active.root_pem())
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
                if let Ok(Some(node)) = self.data.read_node() {
                    info.node_id = node.node_id;
                    info.cluster_id = node.cluster_id;
                }
            }
            MembershipState::Active(active) => {
                info.set_state(SwarmState::Active);
                active.fill_info(&mut info);
            }
        }
        if info.description.is_none() {
            let (said, error) = host_description::describe_host(&info.hostname, &info.engine).await;
            info.description = Some(said);
            info.engine_error = error;
        }
        info
    }

    pub(super) fn start_params(
        self: &Arc<Self>,
        node: NodeFile,
        credentials: skep_proto::transport::Credentials,
    ) -> StartParams {
        StartParams {
            host: self.clone(),
            node,
            credentials,
            found: None,
            force_new_cluster: false,
        }
    }

    /// Completes a change: sets the new state, or after a failure removes all data of the swarm.
    pub(super) fn finish_change(
        &self,
        outcome: Result<Arc<ActiveNode>>,
    ) -> Result<Arc<ActiveNode>> {
        match outcome {
            Ok(active) => {
                self.set_state(MembershipState::Active(active.clone()));
                Ok(active)
            }
            Err(error) => {
                if let Err(left) = self.remove_swarm_data() {
                    tracing::warn!(
                        error = %left,
                        "cannot clean up all swarm files after a failed join"
                    );
                }
                self.set_state(MembershipState::Inactive);
                Err(error)
            }
        }
    }

    /// Removes all data of the swarm from this host.
    pub(super) fn remove_swarm_data(&self) -> Result<()> {
        self.keys.clear();
        self.keeper.forget();
        self.data.remove_swarm_data()
    }

    /// Loads this node's certificate, with its private key decrypted.
    pub(super) fn load_certificates(&self) -> Result<Option<CertificateFiles>> {
        self.keeper.load(&self.keys.node_wrapping_keys(&self.data)?)
    }

    pub(super) fn require_unlocked(&self) -> Result<()> {
        match self.current_state() {
            MembershipState::Locked(keys) => Err(keys::locked_error(&keys)),
            _ => Ok(()),
        }
    }

    pub(super) fn require_inactive(&self) -> Result<()> {
        self.require_unlocked()?;
        if matches!(self.current_state(), MembershipState::Inactive)
            && self.data.read_node()?.is_none()
        {
            return Ok(());
        }
        Err(Error::precondition("This node is already part of a swarm.")
            .hint("use skep swarm leave to leave this swarm, then join another one"))
    }

    pub(super) fn resolve_addresses(
        &self,
        listen: &str,
        advertise: &str,
        data: &str,
    ) -> Result<Addresses> {
        let listen = if listen.is_empty() {
            &self.settings.listen_addr
        } else {
            listen
        };
        let said = (!advertise.is_empty())
            .then_some(advertise)
            .or(self.settings.advertise_addr.as_deref());
        let interfaces = addr::interfaces()?;
        let listen = addr::listen(listen, &interfaces)?;
        let advertise = addr::advertise(said, listen, &interfaces)?;
        Ok(Addresses {
            listen: listen.to_string(),
            advertise,
            data: addr::data_path(data, &interfaces)?,
        })
    }

    /// Describes this host without its engine's details, which the worker reports in its first
    /// session.
    pub(super) fn describe(&self) -> NodeDescription {
        skep_worker::without_engine(&skep_worker::hostname(&self.settings.hostname), "")
    }

    pub(super) fn active(&self) -> Option<Arc<ActiveNode>> {
        match self.current_state() {
            MembershipState::Active(active) => Some(active),
            _ => None,
        }
    }

    fn current_state(&self) -> MembershipState {
        self.state.read().clone()
    }

    pub(super) fn set_state(&self, state: MembershipState) {
        *self.state.write() = state;
    }

    pub(super) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(super) fn data_dir(&self) -> &DataDir {
        &self.data
    }

    pub(super) fn keeper(&self) -> &Arc<Keeper> {
        &self.keeper
    }

    pub(super) fn keys(&self) -> &KeyCache {
        &self.keys
    }

    pub(super) fn stop_sender(&self) -> mpsc::Sender<()> {
        self.end.clone()
    }

    /// Marks this node as removed from the swarm or unable to be in it.
    pub(super) fn mark_removed(&self, why: &str) {
        self.set_state(MembershipState::Error(why.to_owned()));
    }
}

/// Addresses of this node.
pub(super) struct Addresses {
    pub listen: String,
    pub advertise: String,
    /// Address for overlay traffic; if empty, the one from which managers see this node connect.
    pub data: String,
}

/// Generates a Raft id of 63 random bits: never 0, and in practice never reused.
pub(super) fn new_raft_id() -> u64 {
    (rand::random::<u64>() >> 1) | 1
}
