//! Write path: from a request to a committed transaction.
//!
//! On the leader one Tokio task batches the queued requests, lets `control` turn each into changes
//! and the planner decide what follows from them, and commits it all as one Raft log entry: a new
//! service's tasks are created and placed in the same entry as the service. Any other manager
//! forwards a request to the leader, and retries through an election.
//!
//! Invariant: only this module proposes transactions, so that every entry builds on the one before
//! it. It decides nothing itself. Every answer is linearizable: it either waits for a log entry, or
//! is confirmed like a read.

mod batch;
mod clock;
mod forward;
mod lead;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use skep_core::level;
use skep_core::state::{AppliedTransaction, World};
use skep_proto::transport::Credentials;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{RaiseLevel, Transaction, WriteRequest, WriteResponse};
use skep_proto::{Error, LEVEL, Result};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::seam::{
    Leadership, StateReader, StateWriter, wait_for_new_leader, write_request_in_term,
};
use forward::Forwarder;

/// Queue length for the leader's next entry. Beyond it, writers are held back (backpressure).
const QUEUE_MAX: usize = 1024;
/// Retry interval while there is no leader; a leadership change ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(15);

/// The proposer's interface to consensus: commits transactions.
pub trait TransactionCommitter: Send + Sync + 'static {
    /// Commits and applies `transaction` if this manager still leads in `term`.
    /// Transactions proposed one after the other are applied in that order.
    fn propose(
        &self,
        transaction: Transaction,
        term: u64,
    ) -> BoxFuture<'_, Result<Arc<AppliedTransaction>>>;
}

/// Write request queued for the next log entry.
struct QueuedWrite {
    request: WriteRequest,
    answer: oneshot::Sender<WriteOutcome>,
}

/// The leader's answer to a queued request.
struct WriteOutcome {
    result: Result<WriteResponse>,
    /// Version of the state that the answer was derived from, if no log entry was committed with
    /// it. A leader that was deposed unawares gives such answers, too.
    unconfirmed_at: Option<u64>,
}

/// Handle for all writes. Clones share one queue.
#[derive(Clone)]
pub struct Proposer {
    follow: Arc<dyn StateReader>,
    queue: mpsc::Sender<QueuedWrite>,
    forward: Arc<Forwarder>,
}

impl Proposer {
    /// Starts the leader's Tokio task, which sleeps while another manager leads and ends with
    /// `shutdown`.
    pub fn start(
        follow: Arc<dyn StateReader>,
        propose: Arc<dyn TransactionCommitter>,
        credentials: Credentials,
        shutdown: CancellationToken,
    ) -> Self {
        let (queue, requests) = mpsc::channel(QUEUE_MAX);
        let task = lead::LeaderLoop {
            follow: follow.clone(),
            propose,
            requests,
            leadership: follow.leadership(),
        };
        tokio::spawn(shutdown.run_until_cancelled_owned(task.run()));
        Self {
            follow,
            queue,
            forward: Arc::new(Forwarder::new(credentials)),
        }
    }

    /// Attempts a write once: locally if this manager leads, else at the leader.
    async fn try_write_once(
        &self,
        leadership: &Leadership,
        request: &WriteRequest,
        deadline: Instant,
    ) -> Result<WriteResponse> {
        let raise = match self.check_schema_compatibility(&self.follow.world(), request) {
            Ok(raise) => raise,
            Err(_) => self
                .check_schema_compatibility(&*self.follow.fresh_world(deadline).await?, request)?,
        };
        if leadership.is_self {
            if let Some(raise) = raise {
                self.execute_as_leader(&raise, deadline).await?;
            }
            return self.execute_as_leader(request, deadline).await;
        }
        let Some(leader) = &leadership.leader else {
            return Err(Error::unavailable("the swarm currently has no leader"));
        };
        // Valid in this term only. Otherwise a stalled leader could pass the request on to its
        // successor, after that has refused the retry and the caller was told so.
        let request = WriteRequest {
            term: leadership.term,
            ..request.clone()
        };
        self.forward.write(leader, request, deadline).await
    }

    /// Executes a write as the leader. An answer without a log entry, such as a refusal, stands only
    /// if its state had every write that was acknowledged before the request.
    async fn execute_as_leader(
        &self,
        request: &WriteRequest,
        deadline: Instant,
    ) -> Result<WriteResponse> {
        let mut answer = self.enqueue(request.clone()).await?;
        if let Some(version) = answer.unconfirmed_at {
            let newest = self.follow.fresh_world(deadline).await?.version();
            if version < newest {
                // Nothing was changed, so it can be executed again.
                answer = self.enqueue(request.clone()).await?;
            }
            if answer.unconfirmed_at.is_some_and(|at| at < newest) {
                return Err(Error::unavailable("the leader changed"));
            }
        }
        answer.result
    }

    async fn enqueue(&self, request: WriteRequest) -> Result<WriteOutcome> {
        let (answer, answered) = oneshot::channel();
        self.queue
            .send(QueuedWrite { request, answer })
            .await
            .map_err(|_| Error::unavailable("this manager is shutting down"))?;
        answered
            .await
            .map_err(|_| Error::unavailable("the leader changed"))
    }

    /// Refuses what a manager of an older version could not apply. Returns the write that has to
    /// precede this one on the leader, if the state's level is to be raised for it. Checked by each
    /// manager, because a leader of an older version would drop the newer fields unseen.
    fn check_schema_compatibility(
        &self,
        world: &World,
        request: &WriteRequest,
    ) -> Result<Option<WriteRequest>> {
        if world.level() >= LEVEL {
            return Ok(None);
        }
        let Some(newer) = level::newest_unsupported_field(request, world.level()) else {
            return Ok(None);
        };
        let behind = level::outdated_managers(world, &self.follow.levels(), newer.level);
        if !behind.is_empty() {
            return Err(level::outdated_managers_error(&newer, &behind));
        }
        let verb = Verb::RaiseLevel(RaiseLevel { level: newer.level });
        Ok(Some(write_request_in_term(request.term, verb)))
    }

    async fn write_with_retry(
        &self,
        request: WriteRequest,
        deadline: Instant,
    ) -> Result<WriteResponse> {
        let mut leadership = self.follow.leadership();
        let mut last = Error::unavailable("the swarm currently has no leader");
        loop {
            let now = leadership.borrow_and_update().clone();
            if request.term != 0 && !now.is_leader_in_term(request.term) {
                return Err(Error::unavailable(format!(
                    "this manager is not the leader in term {}",
                    request.term
                )));
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(leader_timeout_error(&last));
            }
            // A leader that died silently never answers, so a new leader ends the attempt.
            // The request id makes the retry idempotent.
            let mut watched = leadership.clone();
            let attempt = tokio::time::timeout(left, self.try_write_once(&now, &request, deadline));
            let answer = tokio::select! {
                answer = attempt => answer,
                () = wait_for_new_leader(&mut watched, &now), if !now.is_self => continue,
            };
            match answer {
                Ok(Err(error)) if error.is_retryable() => last = error,
                Ok(answer) => return answer,
                Err(_) => return Err(leader_timeout_error(&last)),
            }
            // Retries once leadership changes or the pause is over, because the same leader may be
            // reachable again.
            let pause = RETRY_PAUSE.min(deadline.saturating_duration_since(Instant::now()));
            let _ = tokio::time::timeout(pause, leadership.changed()).await;
        }
    }
}

impl StateWriter for Proposer {
    fn write(
        &self,
        request: WriteRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<WriteResponse>> {
        Box::pin(self.write_with_retry(request, deadline))
    }
}

/// Timeout error. Whether the last attempt was applied is unknown.
fn leader_timeout_error(last: &Error) -> Error {
    let text = format!("timed out waiting for the swarm's leader: {}", last.message);
    Error::timeout(text).hint(
        "more than half of the managers must be online; check with `skep node ls` on any manager. \
         It is safe to retry: the same request is applied only once",
    )
}

impl TransactionCommitter for crate::consensus::Consensus {
    fn propose(
        &self,
        transaction: Transaction,
        term: u64,
    ) -> BoxFuture<'_, Result<Arc<AppliedTransaction>>> {
        Box::pin(async move { Self::propose(self, &transaction, term).await })
    }
}
