//! The process of a node. It assembles a manager and a worker, and follows the node's role, as
//! `src/daemon` does on a real host.

mod backups;
mod contexts;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_manager::identity::{BootstrapOptions, bootstrap_swarm};
use skep_manager::keys::{self, LoadedKeys, ManagerKeys};
use skep_manager::manager::{Config, Manager};
use skep_proto::transport::{Credentials, DEFAULT_PORT};
use skep_proto::v1::{
    Availability, GenericResource, ManagerPeer, ManagerStatus, Notice, Role, WriteRequest, notice,
};
use skep_proto::{Error, Result};
use skep_worker::identity::{CertificateFiles, CertificateStore, ManagerAddresses, Renewer, join};
use skep_worker::{HeartbeatMode, Worker, WorkerConfig, describe_without_engine};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::engine::Engine;
use crate::registry;
use crate::shared_state::SharedHandle;
use crate::story;
use crate::system::network::ip;

const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const ROLE_INTERVAL: Duration = Duration::from_secs(2);

/// Content of a daemon's `node.json`, and its manager for the checkers.
#[derive(Debug, Default, Clone)]
pub struct Node {
    /// Role with which the host joins.
    pub joins_as: Role,
    /// Empty until the host has joined.
    pub id: String,
    pub raft_id: Option<u64>,
    pub is_member: bool,
    /// Address at which the others were told to reach its manager, if not the usual one.
    pub moved_to: Option<String>,
    /// Addresses of the managers when the host joined.
    pub seeds: Vec<String>,
    pub manager: Weak<Manager>,
}

pub struct Daemon {
    pub host: usize,
    pub folder: PathBuf,
    pub node: Arc<Mutex<Node>>,
    pub engine: Engine,
    pub board: SharedHandle,
}

/// A node that has started.
struct RunningNode {
    credentials: Credentials,
    managers: watch::Receiver<Vec<ManagerPeer>>,
    manager: Option<Arc<Manager>>,
}

pub fn cluster_addr(host: usize) -> SocketAddr {
    SocketAddr::new(ip(host), DEFAULT_PORT)
}

fn deadline() -> Instant {
    Instant::now() + JOIN_TIMEOUT
}

impl Daemon {
    pub async fn run(self, terminate: CancellationToken) {
        while let Err(error) = self.run_node(&terminate).await {
            tracing::warn!(%error, "this node cannot start");
            let pause = terminate.run_until_cancelled(sleep(RETRY_PAUSE));
            if pause.await.is_none() {
                return;
            }
        }
    }

    async fn run_node(&self, terminate: &CancellationToken) -> Result<()> {
        let keeper = CertificateStore::new(self.folder.clone());
        let mut founding = None;
        if self.node.lock().id.is_empty() {
            founding = self.join_swarm(&keeper).await?;
        }
        let files = keeper.load(&[])?;
        let files = files.ok_or_else(|| Error::internal("the node's certificates are missing"))?;
        let credentials = files.credentials()?;
        let manager = match founding {
            Some(request) => Some(self.init_swarm(&credentials, request).await?),
            None => None,
        };
        let (seeds, name) = (self.node.lock().seeds.clone(), story::host_name(self.host));
        let folder = self.folder.join("worker");
        let mut config = WorkerConfig::new(folder, name, "", credentials.clone(), seeds.clone());
        config.heartbeats = HeartbeatMode::SharedRuntime;
        if self.host.is_multiple_of(2) {
            config.generic = vec![GenericResource {
                kind: "GPU".to_owned(),
                count: 0,
                names: ["a", "b", "c"].map(str::to_owned).into(),
            }];
        }
        let (engine, description) = (Arc::new(self.engine.clone()), self.engine.description());
        let worker = Worker::start_with_description(config, engine, description).await?;
        registry::serve(self.host, credentials.clone(), self.board.clone())?;
        let managers = ManagerAddresses {
            listed: worker.managers(),
            given: seeds,
        };
        let renewer = Renewer::start(credentials.clone(), keeper, managers, terminate.clone());
        let mut active = RunningNode {
            credentials,
            managers: worker.managers(),
            manager,
        };
        tokio::select! {
            () = terminate.cancelled() => {}
            () = self.follow_role(&mut active, renewer.role()) => {}
            () = self.issue_contexts() => {}
            () = follow_notices(worker.take_notice_receiver(), &renewer) => {}
        }
        let _ = tokio::join!(active.stop_manager(), worker.stop(STOP_TIMEOUT));
        Ok(())
    }

    /// Joins the swarm. On the first host, returns the request that creates it instead.
    async fn join_swarm(&self, keeper: &CertificateStore) -> Result<Option<WriteRequest>> {
        let description = describe_without_engine(&story::host_name(self.host), "");
        let world = self.board.lock().world.clone();
        let Some(tokens) = world.cluster().and_then(|c| c.join_tokens.clone()) else {
            let founding = bootstrap_swarm(BootstrapOptions {
                description,
                manager: ManagerStatus {
                    raft_id: self.new_raft_id(),
                    addr: cluster_addr(self.host).to_string(),
                    ..ManagerStatus::default()
                },
                ..BootstrapOptions::default()
            })?;
            let files = CertificateFiles {
                cert_pem: founding.cert_pem,
                key_pem: founding.key_pem,
                root_pem: founding.root_pem,
            };
            keeper.save(&files)?;
            self.save_membership(founding.node_id, vec![cluster_addr(self.host).to_string()]);
            return Ok(Some(founding.request));
        };
        let managers = world.managers().filter_map(|node| node.manager.as_ref());
        let addrs: Vec<String> = managers.map(|manager| manager.addr.clone()).collect();
        let token = match self.node.lock().joins_as {
            Role::Manager => tokens.manager,
            Role::Worker => tokens.worker,
        };
        let joined = join(
            &addrs,
            &token,
            Availability::Active,
            description,
            deadline(),
        )
        .await?;
        keeper.save(&joined.files)?;
        self.save_membership(joined.node_id, addrs);
        Ok(None)
    }

    async fn init_swarm(
        &self,
        credentials: &Credentials,
        request: WriteRequest,
    ) -> Result<Arc<Manager>> {
        let manager = self.open_manager(credentials).await?;
        manager.bootstrap(request, deadline()).await?;
        self.node.lock().is_member = true;
        Ok(manager)
    }

    fn save_membership(&self, id: String, seeds: Vec<String>) {
        story::alias(&id, self.host);
        let mut node = self.node.lock();
        (node.id, node.seeds) = (id, seeds);
    }

    fn new_raft_id(&self) -> u64 {
        let raft_id = (rand::random::<u64>() >> 1) | 1;
        story::alias(raft_id, self.host);
        self.node.lock().raft_id = Some(raft_id);
        raft_id
    }

    async fn follow_role(&self, active: &mut RunningNode, mut role: watch::Receiver<Role>) {
        loop {
            let wanted = *role.borrow_and_update();
            self.follow_addr(active);
            if let Err(error) = self.take_role(active, wanted).await {
                tracing::warn!(%error, ?wanted, "cannot take this node's role yet");
                sleep(RETRY_PAUSE).await;
                continue;
            }
            let manager = active.manager.clone();
            let failed = async {
                match manager {
                    Some(manager) => manager.wait_for_failure().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = role.changed() => {}
                () = sleep(ROLE_INTERVAL) => {}
                _ = failed => {
                    active.stop_manager().await;
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    fn follow_addr(&self, active: &RunningNode) {
        let Some(world) = active.manager.as_ref().map(|manager| manager.world()) else {
            return;
        };
        let mut node = self.node.lock();
        let listed = world.node(&node.id).and_then(|own| own.manager.as_ref());
        if let Some(own) = listed.filter(|own| Some(own.raft_id) == node.raft_id) {
            node.moved_to = Some(own.addr.clone());
        }
    }

    async fn take_role(&self, active: &mut RunningNode, role: Role) -> Result<()> {
        let node = self.node.lock().clone();
        let listed = active.managers.borrow().clone();
        let mut addrs: Vec<String> = listed.iter().map(|m| m.addr.clone()).collect();
        let is_unlisted = !listed.is_empty() && listed.iter().all(|m| m.node_id != node.id);
        let is_let_go = match &active.manager {
            Some(manager) if is_unlisted && role == Role::Manager => {
                manager.was_removed_from_raft(&addrs).await.unwrap_or(false)
            }
            _ => false,
        };
        if (role == Role::Worker || is_let_go) && node.raft_id.is_some() {
            active.stop_manager().await;
            self.forget_manager()?;
            tracing::info!("this node is now a worker");
        }
        if role == Role::Worker || active.manager.is_some() {
            return Ok(());
        }
        if self.node.lock().is_member {
            active.manager = Some(self.open_manager(&active.credentials).await?);
            return Ok(());
        }
        if self.node.lock().raft_id.is_none() {
            self.forget_manager()?;
            self.new_raft_id();
        }
        let manager = self.open_manager(&active.credentials).await?;
        addrs.extend(node.seeds.into_iter().filter(|_| listed.is_empty()));
        if let Err(error) = manager.join(&addrs, deadline()).await {
            manager.stop().await;
            self.forget_manager()?;
            return Err(error);
        }
        self.node.lock().is_member = true;
        active.manager = Some(manager);
        tracing::info!("this node is now a manager");
        Ok(())
    }

    fn forget_manager(&self) -> Result<()> {
        {
            let mut node = self.node.lock();
            (node.raft_id, node.is_member) = (None, false);
        }
        let raft = std::fs::remove_dir_all(self.folder.join("raft"));
        let keys = std::fs::remove_file(keys::key_file_path(&self.folder));
        let mut errors = [raft, keys].into_iter().filter_map(Result::err);
        match errors.find(|error| error.kind() != ErrorKind::NotFound) {
            Some(error) => Err(Error::internal(error.to_string())),
            None => Ok(()),
        }
    }

    async fn open_manager(&self, credentials: &Credentials) -> Result<Arc<Manager>> {
        let node = self.node.lock().clone();
        let path = keys::key_file_path(&self.folder);
        let keys = match ManagerKeys::load(&path)? {
            Some(LoadedKeys::Open(keys)) => keys,
            Some(LoadedKeys::Locked(_)) => {
                return Err(Error::internal(
                    "autolock is not supported in the simulator",
                ));
            }
            None => ManagerKeys::create(&path, false)?,
        };
        let manager = Manager::start(Config {
            dir: self.folder.join("raft"),
            keys,
            raft_id: node.raft_id.unwrap_or_default(),
            node_id: node.id,
            listen: cluster_addr(self.host),
            advertise_addr: node
                .moved_to
                .unwrap_or_else(|| cluster_addr(self.host).to_string()),
            credentials: credentials.clone(),
            force_new_cluster: false,
            cert_expiry_ns: None,
            end: mpsc::channel(1).0,
        })
        .await?;
        manager.start_swarm_backups(Arc::new(backups::BackupDestination(self.board.clone())));
        self.node.lock().manager = Arc::downgrade(&manager);
        Ok(manager)
    }
}

impl RunningNode {
    async fn stop_manager(&mut self) {
        if let Some(manager) = self.manager.take() {
            manager
                .transfer_leadership(Instant::now() + STOP_TIMEOUT)
                .await;
            manager.stop().await;
        }
    }
}

async fn follow_notices(notices: Option<mpsc::Receiver<Notice>>, renewer: &Renewer) {
    if let Some(mut notices) = notices {
        while let Some(notice) = notices.recv().await {
            match notice.kind() {
                notice::Kind::RenewCertificate => renewer.renew_now(Some(notice.role())),
                notice::Kind::Removed => story::fail("no node is evicted", notice.why),
            }
        }
    }
    std::future::pending().await
}
