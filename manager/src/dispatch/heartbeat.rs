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
    let mut open = ConnectionGuard {
        term: &term,
        member: &member,
        broken: false,
    };
    member.on_heartbeat_stream_opened();
    term.nodes.record_new_connection(term.now_ns());
    let ending = tokio::select! {
        biased;
        () = term.token.cancelled() => CloseReason::NotLeader,
        () = member.removed.cancelled() => CloseReason::Removed,
        broken = respond_to_heartbeats(&term, &member, inbound, &replies) => {
            open.broken = broken;
            CloseReason::Gone
        }
    };
    drop(open);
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

/// Guard that records the end of a heartbeat connection on drop, whatever caused it.
struct ConnectionGuard<'a> {
    term: &'a LeadershipTerm,
    member: &'a NodeEntry,
    broken: bool,
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let now_ns = self.term.now_ns();
        self.member.on_heartbeat_stream_closed(self.broken, now_ns);
        if self.broken {
            self.term.node_event.notify_one();
        }
    }
}
