//! The leader's Tokio task: commits log entries one at a time while this manager leads.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use skep_core::planner::Planner;
use skep_core::state::{Nanos, Seed, World};
use skep_proto::clock::to_duration;
use skep_proto::v1::{Change, TimeShift, Transaction, change};
use skep_proto::{Error, Result};
use tokio::sync::{mpsc, oneshot, watch};

use super::batch::Batch;
use super::clock::Clock;
use super::{QueuedWrite, TransactionCommitter, WriteOutcome};
use crate::seam::{Leadership, StateReader};

/// Maximum size of one entry's changes, in bytes; below the limit of consensus. A larger decision
/// is split into several entries, each of which leaves a valid state.
const ENTRY_BYTES_MAX: usize = 5 << 18;
/// Maximum requests per log entry.
const REQUESTS_MAX: usize = 256;
/// Retry interval after a failed commit.
const SETTLE_PAUSE: Duration = Duration::from_millis(100);
/// Minimum pause after a planner's decision that changed nothing.
const IDLE_PAUSE_NS: Nanos = 5_000_000;
/// Maximum time between two runs of the planner, in case a timer was missed.
const WAKE_MAX: Duration = Duration::from_secs(30);

pub(super) struct LeaderLoop {
    pub follow: Arc<dyn StateReader>,
    pub propose: Arc<dyn TransactionCommitter>,
    pub requests: mpsc::Receiver<QueuedWrite>,
    pub leadership: watch::Receiver<Leadership>,
}

impl LeaderLoop {
    /// Waits for leadership, leads until it is lost, and starts over.
    pub async fn run(mut self) {
        let mut failed_in = None;
        loop {
            let now = self.leadership.borrow_and_update().clone();
            if now.is_self {
                if failed_in == Some(now.term) && !self.commit_barrier(now.term).await {
                    continue;
                }
                failed_in = Some(now.term);
                tracing::info!(term = now.term, "this manager is now the leader");
                let why = self.run_term(now.term).await;
                tracing::info!(term = now.term, why, "this manager is no longer the leader");
                self.reject_queued_writes();
                continue;
            }
            tokio::select! {
                changed = self.leadership.changed() => if changed.is_err() { return },
                queued = self.requests.recv() => match queued {
                    Some(queued) => reject_not_leader(queued.answer),
                    None => return,
                },
            }
        }
    }

    /// Leads in `term` until the leadership is lost or a commit fails. Returns the reason.
    async fn run_term(&mut self, term: u64) -> &'static str {
        let mut world = (*self.follow.world()).clone();
        let mut planner = Planner::new(&world);
        let mut clock = Clock::resume_from(&world);
        let mut wake_at = Some(0);
        loop {
            let now = clock.now();
            let first = match wake_at {
                Some(at) if at <= now => self.requests.try_recv().ok(),
                _ => {
                    let left = wake_at.map(|at| to_duration(at.saturating_sub(now)));
                    let pause = left.unwrap_or(WAKE_MAX).min(WAKE_MAX);
                    tokio::select! {
                        biased;
                        changed = self.leadership.changed() => {
                            if changed.is_err() || !self.is_still_leader(term) {
                                return "another manager is the leader";
                            }
                            continue;
                        }
                        queued = self.requests.recv() => match queued {
                            Some(queued) => Some(queued),
                            None => return "shutting down",
                        },
                        () = tokio::time::sleep(pause) => None,
                    }
                }
            };
            if !self.is_still_leader(term) {
                if let Some(queued) = first {
                    reject_not_leader(queued.answer);
                }
                return "another manager is the leader";
            }
            let applied = self.follow.world();
            if applied.version() != world.version() {
                // Only the swarm's founding entry is committed by someone else, so this starts over
                // from its state.
                world = (*applied).clone();
                planner = Planner::new(&world);
            }
            if let Some(by_ns) = clock.take_skew_correction() {
                let at_ns = clock.now();
                if let Err(error) = self.shift_timestamps(&mut world, by_ns, at_ns, term).await {
                    tracing::warn!(%error, term, "cannot adjust the swarm's timestamps for clock skew");
                    first
                        .into_iter()
                        .for_each(|queued| reject_not_leader(queued.answer));
                    return "failed to commit a log entry";
                }
                planner = Planner::new(&world);
            }
            let mut batch = Batch::new(&world, clock.now(), Seed(rand::random()));
            let mut count = 0;
            let mut next = first;
            while let Some(queued) = next {
                if queued.request.term != 0 && queued.request.term != term {
                    reject_not_leader(queued.answer);
                } else {
                    batch.add_request(queued, &mut planner);
                }
                count += 1;
                let has_room = count < REQUESTS_MAX && !batch.is_full();
                next = has_room.then(|| self.requests.try_recv().ok()).flatten();
            }
            wake_at = batch.add_planner_decision(&mut planner);
            let (transaction, answers) = batch.finish();
            if transaction.changes.is_empty() {
                // Keeps a planner that decided nothing from running again at once.
                wake_at = wake_at.map(|at| at.max(now.saturating_add(IDLE_PAUSE_NS)));
            }
            let version = world.version();
            match self.commit(&mut world, transaction, term).await {
                Ok(()) => {
                    let unconfirmed_at = (world.version() == version).then_some(version);
                    for (answer, result) in answers {
                        let _ = answer.send(WriteOutcome {
                            result,
                            unconfirmed_at,
                        });
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, term, "failed to commit a log entry");
                    for (answer, _) in answers {
                        reject_not_leader(answer);
                    }
                    return "failed to commit a log entry";
                }
            }
        }
    }

    /// Commits an empty entry after one with an unknown outcome in the same term. Once the
    /// empty entry is applied, the unknown one either was applied before it or never will be.
    async fn commit_barrier(&mut self, term: u64) -> bool {
        self.reject_queued_writes();
        match self.propose.propose(Transaction::default(), term).await {
            Ok(_) => true,
            Err(error) => {
                tracing::warn!(%error, term, "cannot commit to the Raft log; waiting for a new leader or a quorum");
                let _ = tokio::time::timeout(SETTLE_PAUSE, self.leadership.changed()).await;
                false
            }
        }
    }

    /// Shifts all timestamps of the replicated state, which were written by a wrong clock.
    async fn shift_timestamps(
        &self,
        world: &mut World,
        by_ns: Nanos,
        at_ns: Nanos,
        term: u64,
    ) -> Result<()> {
        tracing::warn!(
            seconds = by_ns / 1_000_000_000,
            "clock skew detected: adjusting the swarm's timestamps to this host's clock"
        );
        let shift = Change {
            change: Some(change::Change::Shift(TimeShift { by_ns })),
        };
        let transaction = Transaction {
            at_ns,
            changes: vec![shift],
            ..Transaction::default()
        };
        self.commit(world, transaction, term).await
    }

    /// Commits the transaction and applies it to the local `world`.
    async fn commit(&self, world: &mut World, transaction: Transaction, term: u64) -> Result<()> {
        if transaction.changes.is_empty() && transaction.outcomes.is_empty() {
            return Ok(());
        }
        for part in split_transaction(transaction, ENTRY_BYTES_MAX) {
            let expected = world.apply(&part).version;
            let applied = self.propose.propose(part, term).await?;
            if applied.version != expected {
                return Err(Error::internal(format!(
                    "the state is at version {} after the commit, expected {expected}",
                    applied.version
                )));
            }
        }
        Ok(())
    }

    fn is_still_leader(&self, term: u64) -> bool {
        self.leadership.borrow().is_leader_in_term(term)
    }

    fn reject_queued_writes(&mut self) {
        while let Ok(queued) = self.requests.try_recv() {
            reject_not_leader(queued.answer);
        }
    }
}

/// Splits a transaction into parts of at most `bytes_max` bytes of changes; a single larger
/// change is a part of its own. The last part has the outcomes.
fn split_transaction(transaction: Transaction, bytes_max: usize) -> Vec<Transaction> {
    let new_part = || Transaction {
        at_ns: transaction.at_ns,
        ..Transaction::default()
    };
    let (mut parts, mut part, mut bytes) = (Vec::new(), new_part(), 0);
    for change in transaction.changes {
        let more = change.encoded_len();
        if bytes > 0 && bytes + more > bytes_max {
            parts.push(std::mem::replace(&mut part, new_part()));
            bytes = 0;
        }
        bytes += more;
        part.changes.push(change);
    }
    // A large config and its remembered response may not fit into one log entry.
    let more: usize = transaction.outcomes.iter().map(Message::encoded_len).sum();
    if bytes > 0 && bytes + more > bytes_max {
        parts.push(std::mem::replace(&mut part, new_part()));
    }
    part.outcomes = transaction.outcomes;
    parts.push(part);
    parts
}

/// Tells the caller to retry at the new leader; the request id makes that idempotent.
fn reject_not_leader(answer: oneshot::Sender<WriteOutcome>) {
    let _ = answer.send(WriteOutcome {
        result: Err(Error::unavailable("the leader changed")),
        unconfirmed_at: None,
    });
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Outcome, TaskPatch};

    use super::*;

    #[test]
    fn a_large_decision_becomes_several_entries_in_order() {
        let patch = |n: usize| Change {
            change: Some(change::Change::Task(Box::new(TaskPatch {
                id: format!("{n:025}"),
                ..TaskPatch::default()
            }))),
        };
        let changes: Vec<Change> = (0..100).map(patch).collect();
        let whole = Transaction {
            at_ns: 5,
            changes: changes.clone(),
            outcomes: vec![Outcome::default()],
        };
        let parts = split_transaction(whole, 500);
        assert!(parts.len() > 5);
        for part in &parts {
            let bytes: usize = part.changes.iter().map(Message::encoded_len).sum();
            assert!(bytes <= 500);
            assert_eq!(part.at_ns, 5);
        }
        let joined: Vec<Change> = parts.iter().flat_map(|p| p.changes.clone()).collect();
        assert_eq!(joined, changes);
        let told: Vec<usize> = parts.iter().map(|p| p.outcomes.len()).collect();
        assert_eq!(told.iter().sum::<usize>(), 1);
        assert_eq!(told.last(), Some(&1));
    }

    #[test]
    fn a_small_decision_stays_one_entry() {
        assert_eq!(split_transaction(Transaction::default(), 500).len(), 1);
    }
}
