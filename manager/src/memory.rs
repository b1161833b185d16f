//! A swarm in memory, for the tests of this crate and of others: the real state and verbs, without
//! consensus or a planner.

// Compiled for tests only, where a panic is a failed test.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prost::Message;
use skep_core::state::{AppliedTransaction, Seed, World};
use skep_core::verbs::execute;
use skep_proto::clock::now_ns;
use skep_proto::v1::{Change, Outcome, Transaction, WriteRequest, WriteResponse};
use skep_proto::{Code, Error, Result};
use tokio::sync::{broadcast, watch};

use crate::seam::{Leadership, StateReader, StateWriter};

/// Replicated state of a single manager, which applies writes at once. Tests set the fields to play
/// the other managers.
pub struct InMemorySwarm {
    /// The state. A change that is made here directly is not announced.
    pub state: Mutex<Arc<World>>,
    /// Announces transactions.
    pub feed: broadcast::Sender<Arc<AppliedTransaction>>,
    /// At first this manager leads, in term 1.
    pub leadership: watch::Sender<Leadership>,
    /// Newest level of the state that each manager knows.
    pub levels: Mutex<BTreeMap<u64, u32>>,
    /// Result of linearizable reads, if it is not this manager's own state.
    pub read_result: Mutex<Option<Result<Arc<World>>>>,
}

impl InMemorySwarm {
    /// Creates a swarm whose subscribers may lag by `feed_capacity` transactions.
    pub fn new(world: World, feed_capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(Arc::new(world)),
            feed: broadcast::Sender::new(feed_capacity),
            leadership: watch::Sender::new(Leadership {
                term: 1,
                leader: None,
                is_self: true,
            }),
            levels: Mutex::default(),
            read_result: Mutex::default(),
        })
    }

    /// Applies and announces a transaction.
    pub fn apply(&self, transaction: &Transaction) -> Arc<AppliedTransaction> {
        self.apply_under_lock(&mut self.state.lock(), transaction)
    }

    /// Applies and announces changes, at the current time.
    pub fn apply_changes(&self, changes: Vec<Change>) -> Arc<AppliedTransaction> {
        self.apply(&Transaction {
            at_ns: now_ns(),
            changes,
            outcomes: Vec::new(),
        })
    }

    /// Executes a request. Like the proposer, refuses one for another term, and responds to a
    /// repeated id without executing it again.
    pub fn commit(&self, request: &WriteRequest) -> Result<WriteResponse> {
        if request.term != 0 && request.term != self.leadership.borrow().term {
            return Err(Error::unavailable(
                "the request belongs to a different leadership term",
            ));
        }
        let mut world = self.state.lock();
        if let Some(outcome) = world.cached_response(&request.request_id) {
            return Ok(WriteResponse::decode(outcome.response.as_slice()).unwrap());
        }
        let (at_ns, version) = (now_ns(), world.version() + 1);
        let execution = execute(&world, request, at_ns, Seed(version))?;
        let response = WriteResponse {
            version,
            ..execution.response
        };
        let outcome = (!request.request_id.is_empty()).then(|| Outcome {
            request_id: request.request_id.clone(),
            response: response.encode_to_vec(),
        });
        let transaction = Transaction {
            at_ns,
            changes: execution.changes,
            outcomes: outcome.into_iter().collect(),
        };
        self.apply_under_lock(&mut world, &transaction);
        Ok(response)
    }

    /// Runs under the state's lock, so that transactions are announced in order.
    fn apply_under_lock(
        &self,
        world: &mut Arc<World>,
        transaction: &Transaction,
    ) -> Arc<AppliedTransaction> {
        let applied = Arc::new(Arc::make_mut(world).apply(transaction));
        let _ = self.feed.send(applied.clone());
        applied
    }
}

impl StateReader for InMemorySwarm {
    fn world(&self) -> Arc<World> {
        self.state.lock().clone()
    }

    fn applied(&self) -> broadcast::Receiver<Arc<AppliedTransaction>> {
        self.feed.subscribe()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    fn fresh_world(&self, deadline: Instant) -> BoxFuture<'_, Result<Arc<World>>> {
        Box::pin(async move {
            let mut leadership = self.leadership();
            let elected = leadership.wait_for(|now| now.is_self || now.leader.is_some());
            let timed_out = tokio::time::timeout_at(deadline.into(), elected)
                .await
                .is_err();
            if timed_out {
                return Err(Error::new(Code::Timeout, "there is no leader"));
            }
            let result = self.read_result.lock().clone();
            result.unwrap_or_else(|| Ok(self.world()))
        })
    }

    fn levels(&self) -> BTreeMap<u64, u32> {
        self.levels.lock().clone()
    }
}

impl StateWriter for InMemorySwarm {
    fn write(&self, request: WriteRequest, _: Instant) -> BoxFuture<'_, Result<WriteResponse>> {
        Box::pin(async move { self.commit(&request) })
    }
}
