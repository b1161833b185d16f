//! Publishes container logs to the manager that subscribed, with backpressure to the engine and
//! a rate limit per publisher. A publisher ends when nobody reads.

mod publish;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_proto::id::TaskId;
use skep_proto::transport::Credentials;
use skep_proto::v1::LogSubscription;
use tokio_util::task::AbortOnDropHandle;

use crate::runtime::Runtime;
use crate::task::TaskStatusTracker;

pub use publish::{Client, create_log_client};

/// Maximum concurrent log subscriptions per host.
const SUBSCRIPTIONS_MAX: usize = 64;

/// Tasks of one log subscription, and the Tokio tasks that send their logs.
#[derive(Debug, Default)]
struct ActiveSubscription {
    tasks: BTreeSet<TaskId>,
    publishers: Vec<AbortOnDropHandle<()>>,
}

/// Active log subscriptions of this host.
pub struct LogPublishers<R> {
    runtime: Arc<R>,
    board: Arc<TaskStatusTracker>,
    credentials: Credentials,
    open: Mutex<BTreeMap<String, ActiveSubscription>>,
}

impl<R: Runtime> LogPublishers<R> {
    /// Starts without log subscriptions; reads logs from `runtime`.
    pub fn new(runtime: Arc<R>, board: Arc<TaskStatusTracker>, credentials: Credentials) -> Self {
        Self {
            runtime,
            board,
            credentials,
            open: Mutex::default(),
        }
    }

    /// Serves a subscription of the manager at `addr`, over a separate connection, so that a
    /// slow reader delays no others. If the subscription is already served, only its new tasks
    /// are added.
    pub fn start_subscription(&self, addr: &str, mut subscription: LogSubscription) {
        let mut open = self.open.lock();
        open.retain(|_, o| o.publishers.iter().any(|p| !p.is_finished()));
        if open.len() >= SUBSCRIPTIONS_MAX && !open.contains_key(&subscription.id) {
            tracing::warn!(id = %subscription.id, "refused a log subscription: too many are open");
            tokio::spawn(publish::reject_subscription(
                publish::create_log_client(addr, &self.credentials),
                subscription.id,
                format!(
                    "this host is already serving {SUBSCRIPTIONS_MAX} log streams; close some and retry"
                ),
            ));
            return;
        }
        let served = open.entry(subscription.id.clone()).or_default();
        let is_new = served.publishers.is_empty();
        subscription
            .task_ids
            .retain(|task_id| served.tasks.insert(task_id.into()));
        if is_new || !subscription.task_ids.is_empty() {
            served.publishers.retain(|p| !p.is_finished());
            let (runtime, board) = (self.runtime.clone(), self.board.clone());
            let client = create_log_client(addr, &self.credentials);
            let publisher =
                tokio::spawn(publish::publish_logs(runtime, board, client, subscription));
            served.publishers.push(AbortOnDropHandle::new(publisher));
        }
    }

    /// Ends a log subscription.
    pub fn stop_subscription(&self, id: &str) {
        self.open.lock().remove(id);
    }

    /// Ends all log subscriptions, because the session that requested them is over.
    pub fn stop_all(&self) {
        self.open.lock().clear();
    }
}
