//! Publishes Raft's state for the rest of the manager.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant as _, ServerState};
use skep_proto::Error;

use super::config::RaftTimeouts;
use super::core::ConsensusCore;
use super::types::{TypeConfig, Vote};
use crate::seam::{Leader, Leadership};

type ServerMetrics = RaftServerMetrics<TypeConfig>;

/// Publishes the leadership, the members and disk failures until consensus stops.
///
/// Raft publishes all its metrics at every step, and takes some tens of steps per second even when
/// idle. So only the few metrics that change with the leadership are followed here, together with a
/// timer.
pub(super) async fn publish_raft_state(core: Arc<ConsensusCore>, timers: RaftTimeouts) {
    let mut server = core.raft.server_metrics();
    let mut metrics = core.metrics();
    let mut reached = core.published.reached.subscribe();
    let mut seen = core.evidence.watch();
    let mut elected = Vote::new(0, 0);
    let lease = 2 * timers.election_max;
    loop {
        let now = server.borrow_watched().clone();
        if now.vote.committed && now.vote != elected {
            elected = now.vote;
            core.evidence.record_alive(elected.leader_id.node_id);
        }
        publish_members(&core, &now);
        let lease_left = publish_leadership(&core, &now, lease);
        // The log since the last snapshot may have few entries but many bytes.
        if core.place.reset_log_size_if_snapshot_due() {
            let _ = core.raft.trigger().snapshot().await;
        }
        if let Err(fatal) = &metrics.borrow_watched().running_state {
            publish_fatal_error(&core, fatal);
        }
        let lease_expired = lease_left.is_zero();
        let pause = if lease_expired { lease } else { lease_left };
        tokio::select! {
            changed = server.changed() => if changed.is_err() { break },
            changed = reached.changed() => if changed.is_err() { break },
            changed = seen.changed() => if changed.is_err() { break },
            changed = metrics.changed(), if lease_expired => if changed.is_err() { break },
            // Polls, because Raft reports no event when a leader's followers stop answering.
            () = tokio::time::sleep(pause) => {}
            () = core.stop.cancelled() => break,
        }
    }
    match &metrics.borrow_watched().running_state {
        Err(fatal) => publish_fatal_error(&core, fatal),
        // Raft has ended without a word.
        Ok(()) if !core.stop.is_cancelled() => publish_fatal_error(&core, &Fatal::Panicked),
        Ok(()) => {}
    }
    core.leadership.send_replace(Leadership::default());
}

/// Returns how long this manager may still claim to lead if no majority answers, because a new
/// leader may have been elected without its knowledge.
fn remaining_lease(core: &ConsensusCore, server: &ServerMetrics, lease: Duration) -> Duration {
    if server.state != ServerState::Leader || server.membership_config.voter_ids().count() <= 1 {
        return lease;
    }
    match core.metrics().borrow_watched().last_quorum_acked {
        Some(at) => lease.saturating_sub(at.elapsed()),
        None => lease,
    }
}

/// Publishes the leadership. Returns how long the result stays valid if nothing changes.
fn publish_leadership(core: &ConsensusCore, server: &ServerMetrics, lease: Duration) -> Duration {
    let me = core.me.raft_id;
    let running = core.metrics().borrow_watched().running_state.is_ok();
    let leads = running && server.state == ServerState::Leader;
    let leader = server
        .current_leader
        .filter(|id| running && (*id == me) == leads)
        // A leader whose process is gone is not published, even if it was elected.
        .filter(|id| *id == me || !core.evidence.is_confirmed_dead(*id))
        .and_then(|raft_id| {
            let member = server.membership_config.get_node(&raft_id)?;
            Some(Leader {
                raft_id,
                node_id: member.node_id.clone(),
                addr: member.addr.clone(),
            })
        });
    // Once a leader has applied its own first entry, it has applied all of earlier terms.
    let term = server.vote.leader_id;
    let reached = *core.published.reached.borrow();
    let caught_up = term.node_id == me && reached.is_some_and(|id| id.leader_id == term);
    let lease_left = remaining_lease(core, server, lease);
    let is_self = leads && caught_up && !lease_left.is_zero() && leader.is_some();
    let new = Leadership {
        term: term.term,
        is_self,
        // A leader that is not ready is not published, so that no caller is sent to it.
        leader: leader.filter(|leader| is_self || leader.raft_id != me),
    };
    core.leadership.send_if_modified(|old| {
        let differs = *old != new;
        if differs {
            tracing::info!(
                term = new.term,
                leader = new.leader.as_ref().map_or("", |l| l.node_id.as_str()),
                is_self = new.is_self,
                "leadership changed"
            );
            *old = new;
        }
        differs
    });
    lease_left
}

fn publish_members(core: &ConsensusCore, server: &ServerMetrics) {
    let nodes = server.membership_config.nodes();
    let new: BTreeMap<_, _> = nodes.map(|(id, member)| (*id, member.clone())).collect();
    core.members.send_if_modified(|old| {
        let differs = *old != new;
        if differs {
            core.peers.update_addresses(&new);
        }
        *old = new;
        differs
    });
}

fn publish_fatal_error(core: &ConsensusCore, fatal: &Fatal<TypeConfig>) {
    let error = match fatal {
        Fatal::Stopped => return,
        Fatal::Panicked => Error::internal("consensus failed on this manager"),
        Fatal::StorageError(error) => Error::internal(format!(
            "this manager cannot write {}: {error}",
            core.place.dir().display()
        )),
    };
    let error =
        error.hint("free up disk space or repair the disk; the manager then resumes automatically");
    core.fatal.send_if_modified(|old| {
        let first = old.is_none();
        if first {
            tracing::error!(%error, "consensus stopped");
            *old = Some(error);
        }
        first
    });
}
