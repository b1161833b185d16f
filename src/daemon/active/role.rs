//! Gives a node the manager that its role calls for: promotion, demotion, and a new start after the
//! manager has failed.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use skep_docker::serve_authenticated_connection;
use skep_manager::manager::{self, Manager};
use skep_proto::transport::Credentials;
use skep_proto::v1::{ManagerPeer, Role};
use skep_proto::{Error, Result};
use tokio::sync::mpsc;

use super::{ActiveNode, JOIN_TIMEOUT, ROLE_PAUSE, TRANSFER_TIMEOUT};
use crate::daemon::data_dir::{NodeFile, remove_path};
use crate::daemon::node::{Host, new_raft_id};
use crate::daemon::{backups, fault_injection};

/// Interval between checks of this node's role.
const ROLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Longest pause between two starts of a failed manager.
const REOPEN_PAUSE_MAX: Duration = Duration::from_secs(8);
/// Time without a failure after which the pause is short again.
const REOPEN_RESET: Duration = Duration::from_secs(60);

impl ActiveNode {
    /// Promotes or demotes this node to match the role in its certificate. A manager that the Raft
    /// group has removed rejoins.
    async fn switch_role(self: &Arc<Self>, role: Role) -> Result<()> {
        let has_failed = self.manager_failure().is_some();
        match (role, self.manager()) {
            // The node is stopping, and has taken its manager away.
            (_, None) if self.token.is_cancelled() => Ok(()),
            (Role::Manager, None) if has_failed => self.restart_manager().await,
            (Role::Worker, None) if has_failed => self.demote().await,
            (Role::Manager, None) => self.promote().await,
            (Role::Worker, Some(_)) => self.demote().await,
            (Role::Manager, Some(manager)) => {
                if !self.is_removed_from_raft(&manager).await {
                    return Ok(());
                }
                tracing::info!("this manager was removed from the Raft group; rejoining");
                drop(manager);
                self.demote().await?;
                self.promote().await
            }
            (Role::Worker, None) => Ok(()),
        }
    }

    /// Whether the Raft group has removed this node's manager although its role is still manager.
    async fn is_removed_from_raft(&self, manager: &Manager) -> bool {
        let managers = self.managers.borrow().clone();
        let own = self.node_file().node_id;
        // Asks the managers only if the last leader's list lacks this node.
        if managers.is_empty() || managers.iter().any(|m| m.node_id == own) {
            return false;
        }
        let removed = manager.was_removed_from_raft(&peer_addrs(&managers)).await;
        removed.unwrap_or_else(|error| {
            tracing::debug!(%error, "cannot check whether this node is still in the Raft group");
            false
        })
    }

    async fn promote(self: &Arc<Self>) -> Result<()> {
        let raft_id = new_raft_id();
        self.update_node_file(|node| {
            node.raft_id = Some(raft_id);
            node.raft_member = false;
        })?;
        let node = self.node_file();
        remove_path(&self.host.data.raft_path())?;
        self.host.keys.delete_keys(&self.host.data)?;
        let manager = open_manager(&self.host, &node, raft_id, &self.credentials, false).await?;
        let known: Vec<String> = peer_addrs(&self.managers.borrow());
        if let Err(error) = manager.join(&known, Instant::now() + JOIN_TIMEOUT).await {
            manager.stop().await;
            return Err(error);
        }
        self.update_node_file(|node| node.raft_member = true)?;
        *self.manager.lock() = Some(manager);
        self.spawn_key_encryption_sync()?;
        tracing::info!("this node is now a manager");
        Ok(())
    }

    async fn demote(&self) -> Result<()> {
        // Decrypts the private key first, because its wrapping key is removed with the manager.
        self.host.certificates.set_wrapping_key(None)?;
        if let Some(manager) = self.take_manager() {
            manager
                .transfer_leadership(Instant::now() + TRANSFER_TIMEOUT)
                .await;
            manager.stop().await;
        }
        // Decrypts the key again, because `sync_node_key_encryption` may have encrypted it.
        self.host.certificates.set_wrapping_key(None)?;
        self.update_node_file(|node| {
            node.raft_id = None;
            node.raft_member = false;
        })?;
        remove_path(&self.host.data.raft_path())?;
        self.host.keys.delete_keys(&self.host.data)?;
        self.set_manager_failure(None);
        tracing::info!("this node is now a worker");
        Ok(())
    }

    /// Waits until this node's manager fails.
    async fn wait_for_manager_failure(&self) -> Error {
        match self.manager() {
            Some(manager) => manager.wait_for_failure().await,
            None => std::future::pending().await,
        }
    }

    /// Stops a failed manager. The worker and its tasks go on.
    async fn stop_failed_manager(&self, error: Error) {
        let _restarting = self.restarting.lock().await;
        self.set_manager_failure(Some(error));
        if let Some(manager) = self.take_manager() {
            manager.stop().await;
        }
    }

    /// Starts a failed manager again, from its disk.
    async fn restart_manager(&self) -> Result<()> {
        let _restarting = self.restarting.lock().await;
        let node = self.node_file();
        let Some(raft_id) = node.raft_id.filter(|_| !self.token.is_cancelled()) else {
            return Ok(());
        };
        let opened = open_manager(&self.host, &node, raft_id, &self.credentials, false).await;
        let manager = opened.inspect_err(|error| self.set_manager_failure(Some(error.clone())))?;
        *self.manager.lock() = Some(manager);
        self.set_manager_failure(None);
        tracing::info!("this node's manager is running again");
        Ok(())
    }
}

/// Reconciles the node with its certificate's role on each change, and periodically, because a
/// demotion that is reverted at once does not change the certificate.
pub(super) async fn reconcile_role(active: Arc<ActiveNode>) {
    let mut role = active.renewal.role();
    let (mut backoff, mut failed_at) = (ROLE_PAUSE, Instant::now());
    loop {
        let wanted = *role.borrow_and_update();
        if let Err(error) = active.sync_advertise_addr() {
            tracing::warn!(%error, "cannot save this manager's new address yet");
        }
        match active.switch_role(wanted).await {
            Ok(()) => tokio::select! {
                () = active.token.cancelled() => return,
                changed = role.changed() => if changed.is_err() { return } else { continue },
                () = tokio::time::sleep(ROLE_CHECK_INTERVAL) => continue,
                error = active.wait_for_manager_failure() => active.stop_failed_manager(error).await,
            },
            Err(error) => {
                tracing::warn!(%error, ?wanted, "cannot switch this node's role yet; retrying");
            }
        }
        let mut pause = ROLE_PAUSE;
        if active.manager_failure().is_some() {
            if failed_at.elapsed() < REOPEN_RESET {
                pause = backoff;
            }
            (backoff, failed_at) = ((2 * pause).min(REOPEN_PAUSE_MAX), Instant::now());
        }
        tokio::select! {
            () = active.token.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

pub(super) async fn open_manager(
    host: &Arc<Host>,
    node: &NodeFile,
    raft_id: u64,
    credentials: &Credentials,
    force_new_cluster: bool,
) -> Result<Arc<Manager>> {
    let addr = &node.listen_addr;
    let invalid = |_| Error::precondition(format!("{addr} is not a valid listen address"));
    let listen: SocketAddr = addr.parse().map_err(invalid)?;
    let (end, ends) = mpsc::channel(1);
    let manager = Manager::start(manager::Config {
        dir: host.data.raft_path(),
        keys: host.keys.load_or_create(&host.data)?,
        raft_id,
        node_id: node.node_id.clone(),
        listen,
        advertise_addr: node.advertise_addr.clone(),
        credentials: credentials.clone(),
        force_new_cluster,
        cert_expiry_ns: host.settings.cert_expiry_ns,
        end,
    })
    .await?;
    if let Some(router) = host.api_router.get().and_then(Weak::upgrade) {
        manager.serve_http(Box::new(move |connection, context, remote| {
            Box::pin(serve_authenticated_connection(
                connection,
                context,
                remote,
                router.clone(),
            ))
        }));
    }
    manager.start_swarm_backups(Arc::new(backups::ScheduledBackupWriter::default()));
    manager.start_volume_backups(Arc::new(backups::VolumeBackupWriter::for_manager(&manager)));
    fault_injection::register_drill_handlers(&manager, ends, host.end.clone(), listen.port());
    Ok(manager)
}

fn peer_addrs(managers: &[ManagerPeer]) -> Vec<String> {
    managers.iter().map(|m| m.addr.clone()).collect()
}
