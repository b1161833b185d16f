//! Builds one Raft log entry from requests and the planner's decisions, and holds the responses to
//! send after its commit. Pure except for the response channels.

use prost::Message;
use skep_core::level::downgrade_changes;
use skep_core::planner::{DecisionReason, Planner};
use skep_core::state::{AppliedTransaction, Nanos, Seed, World};
use skep_core::verbs::{execute, object_for_replayed_request};
use skep_proto::v1::{Boundary, Change, Outcome, Transaction, WriteResponse, change};
use skep_proto::{Error, Result};
use tokio::sync::oneshot;

use super::{QueuedWrite, WriteOutcome};

/// Soft limit on an entry's changes, in bytes: no further request is added beyond it. One
/// request's changes are never split.
const BATCH_BYTES_SOFT_MAX: usize = 512 << 10;

/// Pause after a decision of which a part could not be recorded, because of a manager of an older
/// version.
const DOWNGRADE_PAUSE_NS: Nanos = 1_000_000_000;

/// A response to send once the log entry is committed.
type PendingResponse = (oneshot::Sender<WriteOutcome>, Result<WriteResponse>);

/// A Raft log entry being built.
pub(super) struct Batch {
    at_ns: Nanos,
    seed: Seed,
    /// The replicated state with the changes so far applied.
    world: World,
    changes: Vec<Change>,
    outcomes: Vec<Outcome>,
    answers: Vec<PendingResponse>,
    bytes: usize,
    requests: u64,
}

impl Batch {
    /// Creates an empty log entry on top of `world`.
    pub fn new(world: &World, at_ns: Nanos, seed: Seed) -> Self {
        Self {
            at_ns,
            seed,
            world: world.clone(),
            changes: Vec::new(),
            outcomes: Vec::new(),
            answers: Vec::new(),
            bytes: 0,
            requests: 0,
        }
    }

    /// Whether further requests must wait for the next log entry.
    pub fn is_full(&self) -> bool {
        self.bytes >= BATCH_BYTES_SOFT_MAX
    }

    /// Adds one request's changes, or the remembered response if it is a retry.
    pub fn add_request(&mut self, queued: QueuedWrite, planner: &mut Planner) {
        let QueuedWrite { request, answer } = queued;
        if let Some(remembered) = self.cached_response(&request.request_id) {
            self.answers.push((answer, remembered));
            return;
        }
        // A seed per request, so that no two requests in an entry generate the same ids.
        self.requests += 1;
        let seed = Seed(self.seed.0.wrapping_add(self.requests));
        match execute(&self.world, &request, self.at_ns, seed) {
            Ok(execution) => {
                let mut response = execution.response;
                // A report may have fields that a manager of an older version does not know.
                let (changes, _) = downgrade_changes(execution.changes, self.world.level());
                if let Some(applied) = self.apply_changes(changes) {
                    planner.observe(&applied);
                }
                response.version = self.world.version();
                if !request.request_id.is_empty() {
                    // The object is in the replicated state already; storing it here would double
                    // the entry's size.
                    let object = response.object.take();
                    self.outcomes.push(Outcome {
                        request_id: request.request_id,
                        response: response.encode_to_vec(),
                    });
                    response.object = object;
                }
                self.answers.push((answer, Ok(response)));
            }
            Err(error) => self.answers.push((answer, Err(error))),
        }
    }

    /// Adds the planner's decision on the current state. Returns when the planner wants to run
    /// again.
    pub fn add_planner_decision(&mut self, planner: &mut Planner) -> Option<Nanos> {
        let decision = planner.decide(&self.world, self.at_ns, self.seed);
        for reason in &decision.reasons {
            match reason {
                DecisionReason::NodeForgotten { .. } | DecisionReason::TooLarge { .. } => {
                    tracing::warn!("{reason}");
                }
                _ => tracing::debug!(%reason, "the planner made a decision"),
            }
        }
        let (changes, is_whole) = downgrade_changes(decision.changes, self.world.level());
        // The planner need not observe its own decision.
        drop(self.apply_changes(changes));
        if is_whole {
            decision.wake_at
        } else {
            // It decides the same again, until all managers know what it wants to note.
            Some(self.at_ns.saturating_add(DOWNGRADE_PAUSE_NS))
        }
    }

    /// Returns the log entry and the responses that wait for its commit.
    pub fn finish(self) -> (Transaction, Vec<PendingResponse>) {
        let transaction = Transaction {
            at_ns: self.at_ns,
            changes: self.changes,
            outcomes: self.outcomes,
        };
        (transaction, self.answers)
    }

    fn apply_changes(&mut self, changes: Vec<Change>) -> Option<AppliedTransaction> {
        if changes.is_empty() {
            return None;
        }
        self.bytes += changes.iter().map(Message::encoded_len).sum::<usize>();
        let step = Transaction {
            at_ns: self.at_ns,
            changes,
            outcomes: Vec::new(),
        };
        let applied = self.world.apply(&step);
        if !self.changes.is_empty() {
            self.changes.push(Change {
                change: Some(change::Change::Boundary(Boundary {})),
            });
        }
        self.changes.extend(step.changes);
        Some(applied)
    }

    fn cached_response(&self, request_id: &str) -> Option<Result<WriteResponse>> {
        if request_id.is_empty() {
            return None;
        }
        let in_this_entry = || self.outcomes.iter().find(|o| o.request_id == request_id);
        let bytes = match self.world.cached_response(request_id) {
            Some(outcome) => &outcome.response,
            None => &in_this_entry()?.response,
        };
        let response = WriteResponse::decode(bytes.as_slice()).map_err(|e| {
            Error::internal(format!(
                "cannot decode the stored response to a repeated request: {e}"
            ))
        });
        Some(response.map(|response| WriteResponse {
            object: object_for_replayed_request(&self.world, &response.id),
            ..response
        }))
    }
}
