//! Consensus of the managers: a replicated log of transactions, and the state that results from it.
//! openraft over a RocksDB store and gRPC.
//!
//! - [`store`]: the log, the vote and the state on disk; snapshots.
//! - `network`: Raft's calls between managers, and the links that detect a dead process.
//! - `ticker`: a leader's heartbeats, and when Raft checks its clock.
//! - `takeover`: replacing a dead leader without waiting for timeouts.
//! - `members`: membership changes and leadership transfer.
//! - `health`: which managers a quorum can count on; `disk`: the state of this one's disk;
//!   `monitor`: exchanging both with the others, and the handover of an unhealthy leader.
//! - `abstain`: no vote from a manager that lost acknowledged entries.
//! - `metrics`: metrics for monitoring.
//! - `reads`: linearizable reads; `confirm`: the check that this manager still leads, which they
//!   need.
//!
//! Invariant: transactions are opaque here, and no other module imports openraft or RocksDB, so
//! that either side can change without the other.

mod abstain;
mod config;
mod confirm;
mod convert;
mod core;
mod disk;
mod failure_detector;
mod health;
mod members;
mod metrics;
mod monitor;
mod network;
mod publish;
mod reads;
mod start;
pub mod store;
mod takeover;
#[cfg(test)]
mod tests;
mod ticker;
mod types;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::impls::ProgressResponder;
use openraft::vote::RaftLeaderId;
use skep_proto::v1::Transaction;
use skep_proto::v1::raft_server::RaftServer;
use skep_proto::{Error, Result, host};
use tokio::sync::{broadcast, mpsc, watch};

pub use config::{Config, RaftTimeouts};
pub(crate) use disk::check_free_space;
pub(crate) use health::{HealthProblem, UnhealthyMembers};
pub use members::MemberStatus;
pub use metrics::{CommitDurations, ConsensusMetrics};
pub use network::RaftService;
pub use types::{Member, PROPOSAL_BYTES_MAX, RaftId, TypeConfig};

use skep_core::state::{AppliedTransaction, World};

use self::core::{ConsensusCore, consensus_stopped_error};
use self::members::MembershipChange;
use self::network::MESSAGE_BYTES_MAX;
use self::types::{LeaderId, Proposal};
pub use crate::compat::consensus::*;
use crate::seam::{Leadership, StateReader};

/// Time that a failed manager gets to tell the others why.
const LAST_REPORT: Duration = Duration::from_millis(50);

/// Handle of this manager's consensus; clones share it. Consensus ends with
/// [`Consensus::shutdown`], or abruptly when the last clone is dropped.
#[derive(Clone)]
pub struct Consensus {
    core: Arc<ConsensusCore>,
    readers: mpsc::Sender<reads::PendingRead>,
    /// Last field, so that its threads end after everything else is dropped.
    threads: Arc<start::ConsensusRuntime>,
}

/// A submitted transaction. Dropping it does not cancel the transaction.
#[must_use = "await the proposal to learn whether it was committed"]
pub struct PendingProposal(BoxFuture<'static, Result<Arc<AppliedTransaction>>>);

impl PendingProposal {
    /// Waits until the transaction is applied here, or its outcome can no longer be determined.
    pub async fn wait_until_applied(self) -> Result<Arc<AppliedTransaction>> {
        self.0.await
    }
}

impl Consensus {
    /// Opens the store in `config.dir`, or creates one, and joins the Raft group that is recorded
    /// there. Without one, it waits for [`Consensus::bootstrap`], or for the leader of another group to
    /// add this manager.
    ///
    /// Mount [`Consensus::raft_service`] on the cluster listener before either happens.
    pub async fn start(config: Config) -> Result<Self> {
        start::start(config).await
    }

    /// Founds a Raft group with this manager as the only member, and applies the first transaction.
    /// The store must not contain a group yet.
    pub async fn bootstrap(
        &self,
        initial: Transaction,
        deadline: Instant,
    ) -> Result<Arc<AppliedTransaction>> {
        let proposal = Proposal::new(&initial)?;
        let members = BTreeMap::from([(self.core.me.raft_id, self.core.me.member.clone())]);
        match self.core.raft.initialize(members).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(Error::precondition("this node is already part of a swarm")
                    .hint("run `skep swarm leave` first"));
            }
            Err(RaftError::APIError(error)) => return Err(Error::internal(error.to_string())),
            Err(RaftError::Fatal(fatal)) => return Err(consensus_stopped_error(fatal)),
        }
        let Some(led) = self.core.wait_for_leadership(deadline, |l| l.is_self).await else {
            return Err(Error::timeout(
                "timed out waiting for this manager to become the leader",
            ));
        };
        self.enqueue_proposal(proposal, led.term)
            .await?
            .wait_until_applied()
            .await
    }

    /// Creates a store with this state for a Raft group whose only member is this manager, and
    /// whose log begins after `term`. The folder must hold no store. Blocks; [`Consensus::start`]
    /// comes next.
    pub fn restore(config: &Config, term: u64, world: &World) -> Result<()> {
        store::create_store(config, term, world)
    }

    /// Whether this manager belongs to a Raft group, or is being added to one.
    pub async fn is_member(&self) -> Result<bool> {
        self.core
            .raft
            .is_initialized()
            .await
            .map_err(consensus_stopped_error)
    }

    /// Commits and applies a transaction, but only while this manager leads in `term`. After a
    /// retryable error it may have been applied all the same, unless the message says
    /// that it was not proposed.
    pub async fn propose(
        &self,
        transaction: &Transaction,
        term: u64,
    ) -> Result<Arc<AppliedTransaction>> {
        self.submit(transaction, term)
            .await?
            .wait_until_applied()
            .await
    }

    /// Submits a transaction without waiting for its commit. The log keeps the order of submission.
    pub async fn submit(&self, transaction: &Transaction, term: u64) -> Result<PendingProposal> {
        self.enqueue_proposal(Proposal::new(transaction)?, term)
            .await
    }

    async fn enqueue_proposal(&self, proposal: Proposal, term: u64) -> Result<PendingProposal> {
        let (commits, start) = (self.core.commits.clone(), Instant::now());
        let (responder, completed) = ProgressResponder::complete_only();
        self.core
            .raft
            .write(proposal)
            .with_leader(LeaderId::new(term, self.core.me.raft_id))
            .responder(responder)
            .await
            .map_err(consensus_stopped_error)?;
        Ok(PendingProposal(Box::pin(async move {
            match completed.await {
                Ok(Ok(done)) => {
                    commits.record(start.elapsed());
                    let applied = done.data.applied;
                    applied.ok_or_else(|| Error::internal("log entry has no transaction"))
                }
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(Error::unavailable(
                    "this manager is no longer the leader; nothing was proposed",
                )),
                Ok(Err(error)) => Err(Error::unavailable(format!(
                    "the leader changed before the commit was confirmed: {error}"
                ))),
                Err(_) => Err(consensus_stopped_error(
                    "the change had not been committed yet",
                )),
            }
        })))
    }

    /// Returns the gRPC service for the cluster listener. Only managers' certificates are accepted.
    pub fn raft_service(&self) -> RaftServer<RaftService> {
        RaftServer::new(RaftService(self.core.clone()))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Returns the runtime of consensus' own threads. [`Consensus::raft_service`] should be served
    /// there, so that load elsewhere cannot delay heartbeats and look like a dead manager.
    pub fn runtime(&self) -> tokio::runtime::Handle {
        self.threads.handle.clone()
    }

    /// Returns this manager's id in the Raft group.
    pub fn raft_id(&self) -> RaftId {
        self.core.me.raft_id
    }

    /// Returns all members of the Raft group, as this manager sees them.
    pub fn members(&self) -> Vec<MemberStatus> {
        self.core.member_statuses()
    }

    /// Returns the unhealthy members, each with the reason.
    pub(crate) fn unhealthy_members(&self) -> UnhealthyMembers {
        self.core.unhealthy_members()
    }

    /// Returns the same after a test write to the disk of every member. Takes seconds if one hangs.
    pub(crate) async fn probe_disks(&self) -> UnhealthyMembers {
        self.core.probe_disks().await
    }

    /// Adds a manager to the Raft group as a voter, through the leader, whichever manager that is.
    /// The new one must be started and serve at `member.addr`: the leader connects back to it,
    /// sends all missing data, and makes it a voter once it has caught up.
    pub async fn add_member(
        &self,
        raft_id: RaftId,
        member: Member,
        deadline: Instant,
    ) -> Result<()> {
        let (core, change) = (self.core.clone(), MembershipChange::Add(raft_id, member));
        self.threads
            .run(core.change_members(change, deadline))
            .await?
    }

    /// Removes a manager from the Raft group, through the leader, whichever manager that is.
    /// Refused when the remaining managers would lose their quorum.
    pub async fn remove_member(&self, raft_id: RaftId, deadline: Instant) -> Result<()> {
        let (core, change) = (self.core.clone(), MembershipChange::Remove(raft_id));
        self.threads
            .run(core.change_members(change, deadline))
            .await?
    }

    /// Transfers the leadership to the most caught-up healthy manager, if this one leads. Returns
    /// once the other one leads. For an orderly shutdown, a demotion or a leave.
    pub async fn transfer_leadership(&self, deadline: Instant) -> Result<()> {
        let core = self.core.clone();
        let transfer = async move { core.transfer_leadership(deadline).await };
        self.threads.run(transfer).await?
    }

    /// Asks the leader to transfer its leadership to another manager.
    pub async fn step_down_leader(&self, deadline: Instant) -> Result<()> {
        let core = self.core.clone();
        let leader = core.leadership.borrow().leader.clone();
        let step_down = async move {
            match leader.filter(|leader| leader.raft_id != core.me.raft_id) {
                Some(leader) => core.request_step_down(&leader, deadline).await,
                None => core.transfer_leadership(deadline).await,
            }
        };
        self.threads.run(step_down).await?
    }

    /// Re-encrypts the data on disk with the newest data key, without interrupting service, and
    /// drops the older keys.
    pub async fn reencrypt(&self) -> Result<()> {
        let core = self.core.clone();
        let sealed = host::spawn_blocking(move || {
            // The store is closed, and is re-encrypted when it is opened the next time.
            let Some(store) = core.store.upgrade() else {
                return Ok(());
            };
            store.reencrypt_all(&|| core.stop.is_cancelled())
        });
        sealed
            .await
            .map_err(consensus_stopped_error)?
            .map_err(|error| {
                Error::internal(format!("failed to re-encrypt the store: {error}"))
                    .hint("free up disk space; re-encryption is retried when the manager starts")
            })
    }

    /// Returns an error once this manager can no longer take part in consensus because its disk
    /// failed. The error says what to do. The other managers continue.
    pub fn watch_fatal_error(&self) -> watch::Receiver<Option<Error>> {
        self.core.fatal.subscribe()
    }

    /// Waits until [`Consensus::watch_fatal_error`] has an error, and returns it.
    pub(crate) async fn wait_for_failure(&self) -> Error {
        let mut fatal = self.watch_fatal_error();
        drop(fatal.wait_for(Option::is_some).await);
        let error = fatal.borrow().clone();
        let _ = tokio::time::timeout(LAST_REPORT, self.core.disk.probe()).await;
        tokio::time::sleep(LAST_REPORT).await;
        error.unwrap_or_else(|| consensus_stopped_error("shutting down"))
    }

    /// Stops consensus and closes the store. Transfer the leadership first; otherwise the others
    /// have to detect the failure.
    pub async fn shutdown(&self) -> Result<()> {
        self.threads.run(start::stop(self.core.clone())).await?
    }
}

impl StateReader for Consensus {
    fn world(&self) -> Arc<World> {
        self.core.published.world.load_full()
    }

    fn applied(&self) -> broadcast::Receiver<Arc<AppliedTransaction>> {
        self.core.published.applied.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.subscribe()
    }

    fn fresh_world(&self, deadline: Instant) -> BoxFuture<'_, Result<Arc<World>>> {
        Box::pin(reads::linearizable_read(&self.readers, deadline))
    }

    fn levels(&self) -> BTreeMap<u64, u32> {
        self.core.member_schema_levels()
    }
}
