//! Linearizable reads: the leader confirms with a quorum that it still leads (ReadIndex), and the
//! reader waits until it has applied up to that index. No leases, because a takeover does not wait
//! for one to expire.
//!
//! Concurrent reads share one such check, called a round.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use skep_core::state::World;
use skep_proto::v1::RaftReadIndexRequest;
use skep_proto::{Code, Error, Result};
use tokio::sync::{mpsc, oneshot};

use super::convert::{log_id_from_proto, vote_to_proto};
use super::core::{ConsensusCore, consensus_stopped_error};
use super::types::{LogId, RaftId, Vote};
use crate::seam::wait_for_new_leader;

/// Maximum linearizable reads waiting for the next leadership check.
pub(super) const READERS_MAX: usize = 4096;
/// Timeout of one attempt, after which the leader is looked up again.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two attempts of a read, unless the leader changes before that.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Linearizable read waiting for the next leadership check.
pub(super) struct PendingRead {
    deadline: Instant,
    answer: oneshot::Sender<Result<Arc<World>>>,
}

/// Waits for the next leadership check and returns the state that it confirmed.
pub(super) async fn linearizable_read(
    queue: &mpsc::Sender<PendingRead>,
    deadline: Instant,
) -> Result<Arc<World>> {
    let (answer, answered) = oneshot::channel();
    let reader = PendingRead { deadline, answer };
    let exchange = async {
        queue.send(reader).await.ok()?;
        answered.await.ok()
    };
    let waited = tokio::time::timeout_at(deadline.into(), exchange).await;
    let answer = waited.map_err(|_| read_timeout_error())?;
    answer.unwrap_or_else(|| Err(consensus_stopped_error("shutting down")))
}

fn read_timeout_error() -> Error {
    Error::unavailable("timed out waiting for a leader to confirm the latest state").hint(
        "a majority of the managers must be reachable; `skep node ls` on any manager shows which \
         are",
    )
}

/// Runs one leadership check at a time for the queued reads, until consensus stops.
pub(super) async fn serve_reads(
    core: Arc<ConsensusCore>,
    mut readers: mpsc::Receiver<PendingRead>,
) {
    let mut round = Vec::new();
    loop {
        tokio::select! {
            received = readers.recv_many(&mut round, READERS_MAX) => if received == 0 { return },
            () = core.stop.cancelled() => return,
        }
        let latest = round.iter().map(|reader| reader.deadline).max();
        let result = tokio::select! {
            result = quorum_confirmed_state(&core, latest.unwrap_or_else(Instant::now)) => result,
            () = core.stop.cancelled() => Err(consensus_stopped_error("shutting down")),
        };
        for reader in round.drain(..) {
            let _ = reader.answer.send(result.clone());
        }
    }
}

/// Returns the state once it has everything that a quorum confirms as committed now.
pub(super) async fn quorum_confirmed_state(
    core: &ConsensusCore,
    deadline: Instant,
) -> Result<Arc<World>> {
    let mut leadership = core.leadership.subscribe();
    loop {
        let asked = leadership.borrow_and_update().clone();
        let mut watched = leadership.clone();
        let mut reached = core.published.reached.subscribe();
        let attempt = tokio::select! {
            attempt = tokio::time::timeout(ATTEMPT_TIMEOUT, core.read_index()) => attempt,
            // A leader that failed silently never answers; its successor does.
            () = wait_for_new_leader(&mut watched, &asked), if !asked.is_self => continue,
        };
        match attempt {
            Ok(Ok(index)) => {
                let applied = reached.wait_for(|at| at.is_some_and(|at| at.index >= index.index));
                return match tokio::time::timeout_at(deadline.into(), applied).await {
                    Ok(Ok(_)) => Ok(core.published.world.load_full()),
                    Ok(Err(_)) => Err(consensus_stopped_error("shutting down")),
                    Err(_) => Err(read_timeout_error()),
                };
            }
            Ok(Err(error)) if !error.is_retryable() => return Err(error),
            Ok(Err(_)) | Err(_) => {}
        }
        if Instant::now() >= deadline {
            return Err(read_timeout_error());
        }
        let pause = RETRY_PAUSE.min(deadline.saturating_duration_since(Instant::now()));
        let _ = tokio::time::timeout(pause, leadership.changed()).await;
    }
}

impl ConsensusCore {
    /// Returns the log index that a reader must have applied, as confirmed by a quorum.
    async fn read_index(&self) -> Result<LogId> {
        let leader = self.leadership.borrow().leader.clone();
        let Some(leader) = leader else {
            return Err(Error::unavailable("the swarm currently has no leader"));
        };
        if leader.raft_id == self.me.raft_id {
            return self.read_index_as_leader(None).await;
        }
        let mut client = self.peers.control_client(leader.raft_id, &leader.addr);
        // The leader counts a caller that names itself towards its quorum.
        let confirms = !self.eligibility.is_abstaining();
        let question = RaftReadIndexRequest {
            to: leader.raft_id,
            from: if confirms { self.me.raft_id } else { 0 },
            leader: Some(vote_to_proto(&self.current_vote().await?)),
        };
        let answer = client.read_index(question).await;
        let log_id = answer.map_err(to_retryable_error)?.into_inner().log_id;
        log_id
            .as_ref()
            .map(log_id_from_proto)
            .ok_or_else(|| Error::internal("the leader's read index response has no log position"))
    }

    /// Returns the read index as the leader. `asker`: another manager and the vote that it follows.
    pub(super) async fn read_index_as_leader(
        &self,
        asker: Option<(RaftId, Vote)>,
    ) -> Result<LogId> {
        if let Some(index) = self.confirmed_read_index(asker).await? {
            return Ok(index);
        }
        match self.raft.get_read_log_id(ReadPolicy::ReadIndex).await {
            Ok((read, _)) => Ok(*read.log_id()),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                Err(Error::unavailable("this manager is no longer the leader"))
            }
            Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Err(
                Error::unavailable("the leader cannot reach a majority of the managers"),
            ),
            Err(RaftError::Fatal(fatal)) => Err(consensus_stopped_error(fatal)),
        }
    }
}

/// Turns another manager's refusal into a retryable error, because the leader may just have
/// changed. A missing permission stays final.
fn to_retryable_error(status: tonic::Status) -> Error {
    let error = Error::from(status);
    match error.code() {
        Code::Permission => error,
        _ => Error::unavailable(format!("the leader is not responding: {error}")),
    }
}
