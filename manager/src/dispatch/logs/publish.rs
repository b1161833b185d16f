//! Receives a node's stream of log lines and relays it to the reader.

use std::sync::Arc;
use std::time::Duration;

use skep_proto::v1::LogsPublished;
use skep_proto::{Error, Result};
use tonic::{Status, Streaming};

use super::subscription::Subscription;
use super::tracker::StreamOutcome;
use crate::dispatch::close_reason::not_leader_status;
use crate::dispatch::leadership_term::LeadershipTerm;
use crate::dispatch::node_registry::Clock;

/// Timeout for the first message, which names the log request.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
/// Silence after which a node that does not follow logs is reported missing.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Relays a node's lines at the reader's pace. Returns `Ok` when the reader is gone.
pub async fn relay_node_logs(
    term: &Arc<LeadershipTerm>,
    node_id: &str,
    mut inbound: Streaming<LogsPublished>,
) -> Result<(), Status> {
    let first = tokio::time::timeout(FIRST_TIMEOUT, inbound.message()).await;
    let late = format!("the node's log stream sent no initial message within {FIRST_TIMEOUT:?}");
    let first = first.map_err(|_| Error::invalid("subscription_id", late))?;
    let Some(mut message) = first? else {
        return Ok(());
    };
    let part = message.subscription_id.clone();
    let Some(subscription) = term.logs.find_subscription(&part) else {
        return Ok(());
    };
    if !subscription.tracker().mark_streaming(&part, node_id) {
        return Ok(());
    }
    let mut stream = LogRequestGuard {
        subscription: &subscription,
        part: &part,
        outcome: StreamOutcome::Broken,
        clock: term.shared.clock,
    };
    let relay = async {
        while !relay_message(term, &subscription, &part, message).await {
            message = match next_message(&mut inbound, subscription.follow).await {
                Ok(Some(next)) => next,
                Ok(None) => return StreamOutcome::Broken,
                Err(why) => return StreamOutcome::Missing(why),
            };
        }
        StreamOutcome::Complete
    };
    tokio::select! {
        biased;
        () = term.token.cancelled() => return Err(not_leader_status(&term.shared.leadership())),
        () = subscription.done.cancelled() => {}
        outcome = relay => stream.outcome = outcome,
    }
    Ok(())
}

/// Relays one message with log lines. Returns whether it was the last one that is wanted.
async fn relay_message(
    term: &LeadershipTerm,
    subscription: &Subscription,
    part: &str,
    message: LogsPublished,
) -> bool {
    if !message.error.is_empty() {
        subscription
            .tracker()
            .record_node_error(part, &message.error);
        subscription.changed.notify_one();
    }
    let world = term.world();
    let read = subscription
        .relay_lines_in_order(&world, part, message.lines)
        .await;
    !read || message.end || !subscription.tracker().is_active(part)
}

/// Returns the next message; `None` when the stream broke before it announced its end, and an error
/// when it stays open but silent.
async fn next_message(
    inbound: &mut Streaming<LogsPublished>,
    follow: bool,
) -> Result<Option<LogsPublished>, String> {
    let message = if follow {
        inbound.message().await
    } else {
        let message = tokio::time::timeout(SILENCE_MAX, inbound.message()).await;
        message.map_err(|_| format!("the node sent no log data for {SILENCE_MAX:?}"))?
    };
    Ok(message.unwrap_or_default())
}

/// Guard that marks the log request as ended on drop, whatever ended the stream.
struct LogRequestGuard<'a> {
    subscription: &'a Subscription,
    part: &'a str,
    outcome: StreamOutcome,
    clock: Clock,
}

impl Drop for LogRequestGuard<'_> {
    fn drop(&mut self) {
        let outcome = std::mem::replace(&mut self.outcome, StreamOutcome::Broken);
        self.subscription
            .tracker()
            .mark_ended(self.part, outcome, self.clock.now_ns());
        self.subscription.changed.notify_one();
    }
}
