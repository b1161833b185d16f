//! A running node: its worker, its manager if it has one, certificate renewal, and promotion and
//! demotion.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use skep_manager::keys::ManagerKeys;
use skep_manager::manager::{self, Manager};
use skep_proto::seal::Key;
use skep_proto::transport::{Credentials, PeerRole};
use skep_proto::v1::{
    InfoResponse, JoinTokens, ManagerPeer, NodeDescription, Notice, Role, WriteRequest, notice,
};
use skep_proto::{Error, Result};
use skep_worker::identity::{Managers, Renewer};
use skep_worker::{Loads, Worker, WorkerConfig};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::files::NodeFile;
use super::node::{Host, new_raft_id};
use super::{addr, backups, clock, cut, renewal};

/// Longest wait for a leadership transfer before the manager stops anyway.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for the worker to close its session.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the tasks of a leaving node to end; extended if a grace period is longer.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for this manager to enter the Raft group.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between checks of this node's role.
const ROLE_LOOK: Duration = Duration::from_secs(2);
/// Retry interval after a failed change of role.
const ROLE_PAUSE: Duration = Duration::from_secs(1);

/// Parameters for starting a node.
pub(super) struct Start {
    pub host: Arc<Host>,
    pub node: NodeFile,
    pub credentials: Credentials,
    /// Write request that creates a new swarm; `None` if the swarm exists.
    pub found: Option<WriteRequest>,
    pub force_new_cluster: bool,
}

/// A running node.
pub(super) struct Active {
    host: Arc<Host>,
    node: Mutex<NodeFile>,
    credentials: Credentials,
    /// Worker of the node; `None` once the node stops or leaves.
    worker: Mutex<Option<Worker>>,
    managers: watch::Receiver<Vec<ManagerPeer>>,
    description: watch::Receiver<NodeDescription>,
    renewal: Renewer,
    manager: Arc<Mutex<Option<Arc<Manager>>>>,
    /// Cancels the Tokio tasks that follow the node's role and the leader's notices.
    token: CancellationToken,
}

impl Active {
    /// Starts the manager, if this node is one, and the worker.
    pub async fn start(start: Start) -> Result<Arc<Self>> {
        let Start {
            host,
            mut node,
            credentials,
            found,
            force_new_cluster,
        } = start;
        if let Some(warning) = clock::warning(&credentials) {
            tracing::warn!("{warning}");
        }
        let mut manager = None;
        if credentials.peer().role == PeerRole::Manager {
            let raft_id = *node.raft_id.get_or_insert_with(new_raft_id);
            let started =
                open_manager(&host, &node, raft_id, &credentials, force_new_cluster).await?;
            let entered = match &found {
                Some(request) => {
                    started
                        .found(request.clone(), Instant::now() + JOIN_TIMEOUT)
                        .await
                }
                None if force_new_cluster => {
                    started.forget_others(Instant::now() + JOIN_TIMEOUT).await
                }
                None if node.raft_member => Ok(()),
                None => {
                    let deadline = Instant::now() + JOIN_TIMEOUT;
                    started.join(&node.managers, deadline).await
                }
            };
            if let Err(error) = entered {
                started.stop().await;
                return Err(error);
            }
            if found.is_none() && !node.raft_member {
                node.raft_member = true;
                host.data().set_node(&node)?;
            }
            manager = Some(started);
        }
        let mut config = WorkerConfig::new(
            host.data().worker(),
            host.settings().hostname.clone(),
            host.settings().engine_socket.display().to_string(),
            credentials.clone(),
            with_own(
                node.managers.clone(),
                manager.as_ref().map(|_| node.advertise_addr.clone()),
            ),
        );
        config.files_dir = host.settings().files_dir();
        config.registry_config = Some(own_registry_config());
        config.remove_images_after = host.settings().remove_images_after;
        config.peer_addr = host.settings().peer_port.map(|port| {
            let listen = node.listen_addr.parse::<SocketAddr>();
            let ip = listen.map_or(Ipv4Addr::UNSPECIFIED.into(), |listen| listen.ip());
            SocketAddr::new(ip, port)
        });
        config.data_addr.clone_from(&node.data_addr);
        config.generic.clone_from(&host.settings().generic);
        let given = config.managers.clone();
        let worker = match Worker::start(config).await {
            Ok(worker) => worker,
            Err(error) => {
                if let Some(manager) = manager {
                    manager.stop().await;
                }
                return Err(error);
            }
        };
        let token = CancellationToken::new();
        let manager = Arc::new(Mutex::new(manager));
        let renewal = Renewer::start_with(
            credentials.clone(),
            host.keeper().clone(),
            Managers {
                listed: worker.managers(),
                given,
            },
            renewal::own_issuer(&manager),
            token.clone(),
        );
        let notices = worker.notices();
        let active = Arc::new(Self {
            host,
            node: Mutex::new(node),
            credentials,
            managers: worker.managers(),
            description: worker.description(),
            worker: Mutex::new(Some(worker)),
            renewal,
            manager,
            token,
        });
        active.follow_node_key()?;
        tokio::spawn(follow_roles(active.clone()));
        if let Some(notices) = notices {
            tokio::spawn(follow_notices(active.clone(), notices));
        }
        Ok(active)
    }

    /// Returns this node's manager, if it has one.
    pub fn manager(&self) -> Option<Arc<Manager>> {
        self.manager
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Returns the load of this host and its tasks; `None` unless the worker runs.
    pub fn loads(&self) -> Option<Arc<Loads>> {
        let worker = self.worker.lock().unwrap_or_else(PoisonError::into_inner);
        worker.as_ref().map(Worker::loads)
    }

    /// Returns the node's persisted settings.
    pub fn file(&self) -> NodeFile {
        self.node
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Returns the role in this node's certificate.
    pub fn role(&self) -> Role {
        role_of(self.credentials.peer().role)
    }

    /// Returns the swarm's root certificates, PEM.
    pub fn root_pem(&self) -> Vec<u8> {
        self.credentials.root_pem()
    }

    /// Returns the swarm's join tokens; `None` if this node is not a manager.
    pub fn join_tokens(&self) -> Option<JoinTokens> {
        let world = self.manager()?.world();
        world.cluster()?.join_tokens.clone()
    }

    /// Fills in the status of this node and its swarm.
    pub fn describe(&self, info: &mut InfoResponse) {
        let node = self.file();
        let status = self
            .worker
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .as_ref()
            .map(Worker::status)
            .unwrap_or_default();
        info.node_id = node.node_id;
        info.cluster_id = node.cluster_id;
        info.node_addr = node
            .advertise_addr
            .rsplit_once(':')
            .map_or(node.advertise_addr.clone(), |(host, _)| host.to_owned());
        info.managers = self.managers.borrow().clone();
        info.tasks_here = u64::try_from(status.tasks_running).unwrap_or(0);
        info.term = status.term;
        info.engine_error = status.engine_error;
        info.cert_not_after_ns = self.credentials.peer().not_after_ns;
        info.description = Some(self.description.borrow().clone());
        if !status.session_error.is_empty() {
            info.warnings.push(format!(
                "no session with the leader: {}",
                status.session_error
            ));
        }
        if status.tasks_kept > 0 {
            info.warnings.push(format!(
                "{} containers here are newer than the backup that the swarm was restored from: \
                 they run on, unknown to it, until `docker rm --force` removes them",
                status.tasks_kept
            ));
        }
        info.warnings.extend(clock::warning(&self.credentials));
        info.warnings
            .extend(renewal::warning(&self.credentials, &self.renewal));
        if let Some(manager) = self.manager() {
            manager.describe(info);
        }
    }

    /// Returns why there is no session with the leader; `None` if there is one.
    pub fn without_session(&self) -> Option<String> {
        let worker = self.worker.lock().unwrap_or_else(PoisonError::into_inner);
        let status = worker.as_ref().map(Worker::status).unwrap_or_default();
        let why = || renewal::warning(&self.credentials, &self.renewal);
        let is_without = status.connected_to.is_none();
        is_without.then(|| why().unwrap_or(status.session_error))
    }

    /// Transfers leadership and stops everything; containers keep running.
    pub async fn stop(&self) {
        self.token.cancel();
        let manager = async {
            if let Some(manager) = self.take_manager() {
                manager.hand_over(Instant::now() + HAND_OVER_TIMEOUT).await;
                manager.stop().await;
            }
        };
        // Concurrently, because a worker that outlived the manager would open a session with the
        // next leader, only to close it.
        let worker = async {
            if let Some(worker) = self.take_worker()
                && let Err(error) = worker.stop(STOP_TIMEOUT).await
            {
                tracing::warn!(%error, "the worker did not stop in time");
            }
        };
        tokio::join!(manager, worker);
    }

    /// Ends this node's tasks and its membership in the swarm.
    pub async fn leave(&self, force: bool) -> Result<()> {
        if let Some(manager) = self.manager() {
            manager.leave(force, Instant::now() + JOIN_TIMEOUT).await?;
        }
        self.token.cancel();
        // Ends the tasks first, because the session that reports their end needs a manager.
        self.end_tasks().await;
        if let Some(manager) = self.take_manager() {
            manager.stop().await;
        }
        Ok(())
    }

    /// Stops and removes every container of this node.
    async fn end_tasks(&self) {
        if let Some(worker) = self.take_worker()
            && let Err(error) = worker.leave(LEAVE_TIMEOUT).await
        {
            tracing::warn!(%error, "cannot remove every container of this node");
        }
    }

    fn take_worker(&self) -> Option<Worker> {
        self.worker
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    fn take_manager(&self) -> Option<Arc<Manager>> {
        self.manager
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take()
    }

    fn set_manager(&self, manager: Option<Arc<Manager>>) {
        *self.manager.lock().unwrap_or_else(PoisonError::into_inner) = manager;
    }

    fn remember(&self, change: impl FnOnce(&mut NodeFile)) -> Result<()> {
        let mut node = self.file();
        change(&mut node);
        self.host.data().set_node(&node)?;
        *self.node.lock().unwrap_or_else(PoisonError::into_inner) = node;
        Ok(())
    }

    /// Takes over the address at which the other managers reach this one, after they were told a new
    /// one.
    fn follow_addr(&self) -> Result<()> {
        let Some(manager) = self.manager() else {
            return Ok(());
        };
        let Some(addr) = addr::told(&manager.world(), &self.file()) else {
            return Ok(());
        };
        tracing::info!(addr, "this manager has another address now");
        self.remember(|node| node.advertise_addr = addr)
    }

    /// Promotes or demotes this node to match the role in its certificate. A manager that the Raft
    /// group has removed rejoins.
    async fn become_role(self: &Arc<Self>, role: Role) -> Result<()> {
        match (role, self.manager()) {
            (Role::Manager, None) => self.promote().await,
            (Role::Worker, Some(_)) => self.demote().await,
            (Role::Manager, Some(manager)) => {
                if !self.is_let_go(&manager).await {
                    return Ok(());
                }
                tracing::info!("the Raft group has removed this manager: joining it again");
                drop(manager);
                self.demote().await?;
                self.promote().await
            }
            (Role::Worker, None) => Ok(()),
        }
    }

    /// Whether the Raft group has removed this node's manager although its role is still manager.
    async fn is_let_go(&self, manager: &Manager) -> bool {
        let managers = self.managers.borrow().clone();
        let own = self.file().node_id;
        // Asks the managers only if the last leader's list lacks this node.
        if managers.is_empty() || managers.iter().any(|m| m.node_id == own) {
            return false;
        }
        match manager.is_let_go(&peers(&managers)).await {
            Ok(let_go) => let_go,
            Err(error) => {
                tracing::debug!(%error, "cannot ask whether this node is still in the Raft group");
                false
            }
        }
    }

    async fn promote(self: &Arc<Self>) -> Result<()> {
        let raft_id = new_raft_id();
        self.remember(|node| {
            node.raft_id = Some(raft_id);
            node.raft_member = false;
        })?;
        let node = self.file();
        remove_raft(&self.host)?;
        self.host.keys().remove(self.host.data())?;
        let manager = open_manager(&self.host, &node, raft_id, &self.credentials, false).await?;
        let known: Vec<String> = peers(&self.managers.borrow());
        if let Err(error) = manager.join(&known, Instant::now() + JOIN_TIMEOUT).await {
            manager.stop().await;
            return Err(error);
        }
        self.remember(|node| node.raft_member = true)?;
        self.set_manager(Some(manager));
        self.follow_node_key()?;
        tracing::info!("this node is a manager now");
        Ok(())
    }

    /// Keeps this node's private key encrypted on disk while autolock is enabled.
    fn follow_node_key(self: &Arc<Self>) -> Result<()> {
        if self.manager().is_some() {
            let keys = self.host.keys().open(self.host.data())?;
            tokio::spawn(wrap_node_key(
                self.clone(),
                Arc::downgrade(&keys),
                keys.node_key(),
            ));
        }
        Ok(())
    }

    async fn demote(&self) -> Result<()> {
        // Decrypts the private key first, because its wrapping key is removed with the manager.
        self.host.keeper().wrap_with(None)?;
        if let Some(manager) = self.take_manager() {
            manager.hand_over(Instant::now() + HAND_OVER_TIMEOUT).await;
            manager.stop().await;
        }
        // Decrypts the key again, because `wrap_node_key` may have encrypted it in the meantime.
        self.host.keeper().wrap_with(None)?;
        self.remember(|node| {
            node.raft_id = None;
            node.raft_member = false;
        })?;
        remove_raft(&self.host)?;
        self.host.keys().remove(self.host.data())?;
        tracing::info!("this node is a worker now");
        Ok(())
    }
}

/// Reconciles the node with its certificate's role on each change, and periodically, because a
/// demotion that is reverted at once does not change the certificate.
async fn follow_roles(active: Arc<Active>) {
    let mut role = active.renewal.role();
    loop {
        let wanted = *role.borrow_and_update();
        if let Err(error) = active.follow_addr() {
            tracing::warn!(%error, "cannot save this manager's new address yet");
        }
        if let Err(error) = active.become_role(wanted).await {
            tracing::warn!(%error, ?wanted, "cannot change this node's role yet; trying again");
            tokio::select! {
                () = active.token.cancelled() => return,
                () = tokio::time::sleep(ROLE_PAUSE) => continue,
            }
        }
        tokio::select! {
            () = active.token.cancelled() => return,
            changed = role.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(ROLE_LOOK) => {}
        }
    }
}

/// Rewrites the manager's private key on disk whenever its wrapping key changes: encrypted with
/// autolock, plain without.
async fn wrap_node_key(
    active: Arc<Active>,
    keys: Weak<ManagerKeys>,
    mut wanted: watch::Receiver<Option<Key>>,
) {
    loop {
        let wrap = wanted.borrow_and_update().clone();
        let (host, keys) = (active.clone(), keys.clone());
        let wrapped = tokio::task::spawn_blocking(move || -> Result<bool> {
            let (Some(keys), Some(_)) = (keys.upgrade(), host.manager()) else {
                return Ok(false);
            };
            let lay_open = host.host.keeper().wrap_with(wrap.as_ref())?;
            keys.wrapped_with(wrap.as_ref())?;
            Ok(lay_open)
        });
        let failed = match wrapped.await {
            Ok(Ok(lay_open)) => {
                if lay_open {
                    active.renewal.renew_now(None);
                }
                false
            }
            Ok(Err(error)) => {
                tracing::error!(%error, hint = error.hint, "this node's private key is not on \
                    disk as it should be yet");
                true
            }
            Err(_) => return,
        };
        tokio::select! {
            () = active.token.cancelled() => return,
            changed = wanted.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(ROLE_PAUSE), if failed => {}
        }
    }
}

/// Handles the leader's notices to this node.
async fn follow_notices(active: Arc<Active>, mut notices: mpsc::Receiver<Notice>) {
    let mut trouble = active.renewal.trouble();
    let node_id = active.file().node_id;
    loop {
        let notice = tokio::select! {
            () = active.token.cancelled() => return,
            // Without a valid certificate there is no session that could bring the notice.
            notice = renewal::removed(&mut trouble, &node_id) => notice,
            notice = notices.recv() => match notice {
                Some(notice) => notice,
                None => return,
            },
        };
        match notice.kind() {
            notice::Kind::RenewCertificate => active.renewal.renew_now(Some(notice.role())),
            notice::Kind::Removed => {
                let what = match notice.why.as_str() {
                    "" => "this node was removed from the swarm",
                    why => why,
                };
                tracing::error!("{what}");
                active.host.cast_out(&format!(
                    "{what}; skep swarm leave --force makes it forget, then it can join again"
                ));
                active.end_tasks().await;
                if let Some(manager) = active.take_manager() {
                    manager.stop().await;
                }
                active.token.cancel();
                return;
            }
        }
    }
}

async fn open_manager(
    host: &Arc<Host>,
    node: &NodeFile,
    raft_id: u64,
    credentials: &Credentials,
    force_new_cluster: bool,
) -> Result<Arc<Manager>> {
    let listen = node.listen_addr.parse().map_err(|_| {
        Error::precondition(format!("{} is no address to listen on", node.listen_addr))
    })?;
    let (end, ends) = mpsc::channel(1);
    let manager = Manager::start(manager::Config {
        dir: host.data().raft(),
        keys: host.keys().open(host.data())?,
        raft_id,
        node_id: node.node_id.clone(),
        listen,
        advertise_addr: node.advertise_addr.clone(),
        credentials: credentials.clone(),
        force_new_cluster,
        cert_expiry_ns: host.settings().cert_expiry_ns,
        end,
    })
    .await?;
    manager.back_up_to(Arc::new(backups::Scheduled::default()));
    manager.back_up_volumes_to(Arc::new(backups::ScheduledVolumes::of(&manager)));
    cut::serve(&manager, ends, host.end(), listen.port());
    Ok(manager)
}

/// Returns the path of the registry credentials; root's without `HOME`, as in a systemd service.
fn own_registry_config() -> PathBuf {
    skep_proto::registry::config_path()
        .unwrap_or_else(|| Path::new("/root").join(".docker/config.json"))
}

fn remove_raft(host: &Host) -> Result<()> {
    let path = host.data().raft();
    match std::fs::remove_dir_all(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::precondition(
            format!("cannot remove {}: {error}", path.display()),
        )),
        _ => Ok(()),
    }
}

fn with_own(mut managers: Vec<String>, own: Option<String>) -> Vec<String> {
    if let Some(own) = own
        && !managers.contains(&own)
    {
        managers.push(own);
    }
    managers
}

fn peers(managers: &[ManagerPeer]) -> Vec<String> {
    managers.iter().map(|m| m.addr.clone()).collect()
}

fn role_of(role: PeerRole) -> Role {
    match role {
        PeerRole::Manager => Role::Manager,
        _ => Role::Worker,
    }
}
