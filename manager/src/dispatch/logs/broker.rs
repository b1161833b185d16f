//! Registry of all log subscriptions of this leadership term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_proto::id::ServiceId;
use skep_proto::v1::{LogsRequest, LogsResponse};
use skep_proto::{Code, Error, Result};
use tokio::sync::mpsc;

use super::LogTarget;
use super::subscription::{self, Subscription};
use crate::dispatch::leadership_term::LeadershipTerm;

/// Maximum concurrent log subscriptions.
const SUBSCRIPTIONS_MAX: usize = 256;
/// Maximum messages queued for the reader of one log subscription.
pub(super) const WAITING_MAX: usize = 4;

/// The leader's log subscriptions by serial.
#[derive(Debug, Default)]
pub struct LogBroker(Mutex<BTreeMap<u64, Arc<Subscription>>>);

impl LogBroker {
    /// Makes every log subscription check its state again, because a session began or ended.
    pub fn refresh_all(&self) {
        for subscription in self.0.lock().values() {
            subscription.changed.notify_one();
        }
    }

    /// Makes log subscriptions of these services, whose tasks were placed or removed, check again.
    pub fn notify_service_subscriptions(&self, services: &BTreeSet<ServiceId>) {
        if services.is_empty() {
            return;
        }
        for subscription in self.0.lock().values() {
            let service_id = subscription.target.service_id();
            // Includes subscriptions by task or labels, because this change may have placed the
            // task or given the service its labels.
            if service_id.is_none_or(|id| services.contains(id)) {
                subscription.changed.notify_one();
            }
        }
    }

    /// Returns the subscription that a node's request belongs to. Its id is `term.serial.part`.
    pub fn find_subscription(&self, part: &str) -> Option<Arc<Subscription>> {
        let serial = part.split('.').nth(1)?.parse().ok()?;
        self.0.lock().get(&serial).cloned()
    }
}

/// Starts a log subscription and relays its lines; it ends when the receiver is dropped.
pub(super) fn subscribe(
    term: &Arc<LeadershipTerm>,
    request: LogsRequest,
) -> Result<mpsc::Receiver<Result<LogsResponse>>> {
    let target = LogTarget::resolve(&term.world(), &request)?;
    let (out, responses) = mpsc::channel(WAITING_MAX);
    let serial = term.shared.next_unique_id();
    let subscription = Arc::new(Subscription::new(term.number, serial, request, target, out));
    {
        let mut subscriptions = term.logs.0.lock();
        if subscriptions.len() >= SUBSCRIPTIONS_MAX {
            let message = format!("{SUBSCRIPTIONS_MAX} log streams are already open");
            let error = Error::new(Code::Exhausted, message);
            return Err(error.hint("close one of them and try again"));
        }
        subscriptions.insert(serial, subscription.clone());
    }
    let term = term.clone();
    tokio::spawn(async move {
        subscription::run_subscription(&term, &subscription).await;
        term.logs.0.lock().remove(&serial);
    });
    Ok(responses)
}
