//! Detects that the state is older than what a worker has seen, as after the restore of a manager's
//! disk from a snapshot.
//!
//! Invariant: what a worker claims changes only its own node. The leader never raises its term for it,
//! because a manager with the newer state may be alive elsewhere; the operator decides that.

use std::sync::atomic::Ordering;
use std::time::Duration;

use skep_core::state::node::{NEWER_TERM, reported_newer_term};
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Hello, NodeLost, NodeState};
use skep_proto::{Error, Result};

use super::close_reason::CloseReason;
use super::leadership_term::LeadershipTerm;

/// Timeout for committing that a node is awaited.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Marks a node that has seen a newer state as awaited, so that its tasks are treated as after a restore
/// from a backup. Refuses its session if it would reject this leader's term.
pub(super) async fn handle_node_ahead_of_leader(
    term: &LeadershipTerm,
    node_id: &str,
    hello: &Hello,
) -> Result<(), CloseReason> {
    let world = term.world();
    if hello.term > term.number {
        let node = world.node(node_id);
        if node.and_then(|node| reported_newer_term(node)) != Some(hello.term) {
            // Fails on a leader that was deposed, which is the usual cause of a newer term.
            let message = format!("{NEWER_TERM}{}", hello.term);
            mark_node_awaiting_reconnect(term, node_id, message).await?;
        }
        if !term.is_outdated.swap(true, Ordering::Relaxed) {
            tracing::error!(
                node_id,
                seen = hello.term,
                term = term.number,
                "a node has seen a newer Raft term than this leader: if this manager was restored \
                 from a disk or VM snapshot, run `skep swarm init --force-new-cluster` to \
                 continue from its state"
            );
        }
        return Err(CloseReason::Denied(Error::precondition(format!(
            "the leader has outdated term {} (this node has seen term {}): run `skep explain` on a \
             manager to see how to recover",
            term.number, hello.term
        ))));
    }
    let newest = if hello.term < term.number {
        term.first_version
    } else {
        world.version()
    };
    if hello.revision > newest {
        let message = "the node has seen a newer swarm state than the managers have";
        mark_node_awaiting_reconnect(term, node_id, message.to_owned()).await?;
        tracing::warn!(
            node_id,
            seen = hello.revision,
            version = newest,
            "a node is ahead of the managers: changes were lost (restored disk or VM snapshot?); \
             its newer containers keep running"
        );
    }
    Ok(())
}

async fn mark_node_awaiting_reconnect(
    term: &LeadershipTerm,
    node_id: &str,
    message: String,
) -> Result<(), CloseReason> {
    let verb = Verb::NodeLost(NodeLost {
        node_ids: vec![node_id.to_owned()],
        state: NodeState::Unknown.into(),
        message,
        awaited: true,
    });
    let written = term.write(verb, WRITE_TIMEOUT).await;
    written.map(|_| ()).map_err(CloseReason::Refused)
}
