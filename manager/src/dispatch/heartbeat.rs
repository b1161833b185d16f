//! Heartbeats: each one costs a single atomic store, so that a loaded leader does not mistake live
//! nodes for dead ones.

use std::sync::Arc;
use std::time::Duration;

use skep_proto::v1::{Heartbeat, HeartbeatReply};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::close_reason::CloseReason;
use super::leadership_term::{CLOSE_TIMEOUT, LeadershipTerm};
use super::node_registry::NodeEntry;

/// Maximum queued replies per stream; a worker that reads none gets no more.
pub(super) const REPLIES_MAX: usize = 4;
/// Heartbeat periods of silence after which a connection is closed.
const SILENT_PERIODS: u32 = 60;

/// Answers one node's heartbeats until either side closes the stream.
pub(super) async fn serve_heartbeats(
    term: Arc<LeadershipTerm>,
    member: Arc<NodeEntry>,
    inbound: Streaming<Heartbeat>,
    replies: mpsc::Sender<Result<HeartbeatReply, Status>>,
) {
    member.on_heartbeat_stream_opened();
    term.nodes.record_new_connection(term.now_ns());
    let (ending, broken) = tokio::select! {
        biased;
        () = term.token.cancelled() => (CloseReason::NotLeader, false),
        () = member.removed.cancelled() => (CloseReason::Removed, false),
        broken = respond_to_heartbeats(&term, &member, inbound, &replies) => (CloseReason::Gone, broken),
    };
    member.on_heartbeat_stream_closed(broken, term.now_ns());
    if broken {
        term.node_event.notify_one();
    }
    if let Some(status) = ending.to_status(&term.shared.leadership()) {
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, replies.send(Err(status))).await;
    }
}

/// Answers heartbeats. Returns whether the connection broke, rather than being closed.
async fn respond_to_heartbeats(
    term: &LeadershipTerm,
    member: &NodeEntry,
    mut inbound: Streaming<Heartbeat>,
    replies: &mpsc::Sender<Result<HeartbeatReply, Status>>,
) -> bool {
    loop {
        let period = Duration::from_nanos(term.heartbeat_period_ns());
        let timeout = period.saturating_mul(SILENT_PERIODS);
        let heartbeat = match tokio::time::timeout(timeout, inbound.message()).await {
            Ok(Ok(Some(heartbeat))) => heartbeat,
            Ok(Ok(None)) => return false,
            Ok(Err(_)) | Err(_) => return true,
        };
        member.record_activity(term.now_ns());
        let _ = replies.try_send(Ok(HeartbeatReply {
            sequence: heartbeat.sequence,
            term: term.number,
            period_ns: i64::try_from(term.heartbeat_period_ns()).unwrap_or(i64::MAX),
        }));
    }
}
