//! Applies the rules of [`super::liveness`]: reads the clock and the state, and commits the
//! resulting changes.
//!
//! A control loop: it compares a node's committed state with this leader's observations again and
//! again, so the next pass corrects a write that failed or came in the wrong order.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use skep_core::state::node::{LEADER_IN_DOUBT, LEFT};
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{Node, NodeLost, NodeState};

use super::close_reason::CloseReason;
use super::isolation::LeaderIsolationDetector;
use super::leadership_term::LeadershipTerm;
use super::liveness::{HeartbeatTiming, LivenessTransition, NodeLiveness, evaluate_liveness};

/// Debounce after a sign of life or of loss, so that concurrent ones are committed together.
const DEBOUNCE: Duration = Duration::from_millis(5);
/// Minimum pause between two checks of the nodes, even if a deadline is due at once.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Pause after a pass over all nodes, as a multiple of its duration. It bounds the share of time
/// that passes take; with very many nodes, each pass covers more changes.
const PAUSE_FACTOR: u32 = 10;
/// Maximum pause between two checks of the nodes when nothing happens.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Timeout of a write; the next pass retries it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum pause after a write, which the local state may not show yet.
const PAUSE_AFTER_WRITE: Duration = Duration::from_millis(100);
/// Interval at which this process records that it runs, to tell its own stall from silent nodes.
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum nodes per write.
const NODES_MAX: usize = 1_024;

/// Watches all nodes until the leadership term ends.
pub(super) async fn monitor_node_liveness(term: Arc<LeadershipTerm>) {
    let mut isolation = LeaderIsolationDetector::default();
    loop {
        let timing = term.heartbeat_timing();
        let now_ns = term.now_ns();
        let floor_ns = term.nodes.last_stall_end_ns(now_ns, timing.grace_ns);
        let began = Instant::now();
        let (plan, next_ns) =
            evaluate_node_liveness(&term, &mut isolation, timing, floor_ns, now_ns);
        let rest = began.elapsed().saturating_mul(PAUSE_FACTOR);
        let acted = plan.commit(&term).await;
        let now_ns = term.now_ns();
        let pause = next_ns.map_or(PAUSE_MAX, |at| {
            Duration::from_nanos(at.saturating_sub(now_ns)).min(PAUSE_MAX)
        });
        let pause = if acted {
            pause.min(PAUSE_AFTER_WRITE)
        } else {
            pause
        };
        tokio::select! {
            () = tokio::time::sleep(pause.max(PAUSE_MIN).max(rest)) => {}
            () = term.node_event.notified() => tokio::time::sleep(rest.max(DEBOUNCE)).await,
        }
    }
}

/// Records regularly that this process runs, so that a stall of it is detected.
pub(super) async fn detect_process_stalls(term: Arc<LeadershipTerm>) {
    loop {
        let grace_ns = term.heartbeat_timing().grace_ns;
        term.nodes.last_stall_end_ns(term.now_ns(), grace_ns);
        tokio::time::sleep(STALL_CHECK_INTERVAL).await;
    }
}

/// Nodes whose state is to be changed, by the kind of change.
#[derive(Debug, Default)]
struct NodeStateChanges {
    seen: Vec<String>,
    suspect: Vec<String>,
    spared: Vec<String>,
    left: Vec<String>,
    silent: Vec<String>,
    sessionless: Vec<String>,
    grace: Duration,
}

fn evaluate_node_liveness(
    term: &LeadershipTerm,
    isolation: &mut LeaderIsolationDetector,
    timing: HeartbeatTiming,
    floor_ns: u64,
    now_ns: u64,
) -> (NodeStateChanges, Option<u64>) {
    let world = term.world();
    let is_member = term.members.active_node_filter(&world);
    term.nodes.retain(&is_member);
    let mut plan = NodeStateChanges {
        grace: Duration::from_nanos(timing.grace_ns),
        ..NodeStateChanges::default()
    };
    let mut next_ns: Option<u64> = None;
    let entry = |node: &Node| term.nodes.get_or_insert(node.id(), now_ns);
    let mut vitals: Vec<(&Arc<Node>, NodeLiveness)> = world
        .nodes()
        .filter(|node| is_member(node.id()))
        .map(|node| (node, entry(node).liveness(floor_ns)))
        .collect();
    // A down node is not expected to connect; one awaited after a restore may take any time.
    let to_come = |(node, vital): &&(&Arc<Node>, NodeLiveness)| {
        !vital.is_fully_connected()
            && node.state() != NodeState::Down
            && !node.is_awaiting_reconnect()
    };
    let to_come = vitals.iter().filter(to_come).count();
    let reconnect_ns = term
        .nodes
        .last_mass_reconnect_end_ns((vitals.len(), to_come), now_ns);
    vitals.retain(|(node, vital)| !node.is_awaiting_reconnect() || vital.session);
    for (_, vital) in &mut vitals {
        vital.expected_ns = vital.expected_ns.max(reconnect_ns);
    }
    let is_due = |(node, vital): &(&Arc<Node>, NodeLiveness)| {
        evaluate_liveness(node.state(), vital, timing, now_ns).0 == Some(LivenessTransition::Silent)
    };
    if vitals.iter().any(is_due) {
        let expected = vitals.iter().filter(|(n, _)| n.state() != NodeState::Down);
        isolation.update(expected.map(|(_, vital)| vital), floor_ns, timing, now_ns);
    }
    for (node, vital) in vitals {
        let (step, at) = evaluate_liveness(node.state(), &vital, timing, now_ns);
        next_ns = next_ns.into_iter().chain(at).min();
        let message = node.status_message();
        let has_news = || {
            let is_ready = node.state() == NodeState::Ready && vital.session;
            is_ready && message != entry(node).status_warning(now_ns)
        };
        let list = match step {
            None if has_news() => &mut plan.seen,
            None => continue,
            Some(LivenessTransition::Silent)
                if isolation.should_delay_marking_down(&vital, timing, now_ns) =>
            {
                let again_ns = now_ns.saturating_add(timing.period_ns);
                next_ns = Some(next_ns.map_or(again_ns, |at| at.min(again_ns)));
                if message == LEADER_IN_DOUBT {
                    continue;
                }
                &mut plan.spared
            }
            Some(LivenessTransition::Seen) => &mut plan.seen,
            Some(LivenessTransition::Suspect) => &mut plan.suspect,
            Some(LivenessTransition::Left) => &mut plan.left,
            Some(LivenessTransition::Silent) => &mut plan.silent,
            Some(LivenessTransition::Sessionless) => &mut plan.sessionless,
        };
        list.push(node.id().to_owned());
    }
    (plan, next_ns)
}

impl NodeStateChanges {
    /// Commits the changes. Returns false if there was nothing to commit.
    async fn commit(self, term: &LeadershipTerm) -> bool {
        let silent = format!("no heartbeat for {:?}", self.grace);
        let sessionless = "the node sends heartbeats but has not opened a session";
        let lists = [
            (self.suspect, NodeState::Suspect, "connection lost"),
            (self.spared, NodeState::Suspect, LEADER_IN_DOUBT),
            (self.left, NodeState::Down, LEFT),
            (self.silent, NodeState::Down, silent.as_str()),
            (self.sessionless, NodeState::Down, sessionless),
        ];
        let mut acted = !self.seen.is_empty();
        for (node_ids, state, message) in lists {
            for chunk in node_ids.chunks(NODES_MAX) {
                acted = true;
                mark_nodes_lost(term, chunk, state, message).await;
            }
        }
        for chunk in self.seen.chunks(NODES_MAX) {
            join_all(chunk.iter().map(|node_id| mark_node_ready(term, node_id))).await;
        }
        acted
    }
}

async fn mark_nodes_lost(
    term: &LeadershipTerm,
    node_ids: &[String],
    state: NodeState,
    message: &str,
) {
    tracing::info!(?node_ids, ?state, message, "lost contact with nodes");
    let verb = Verb::NodeLost(NodeLost {
        node_ids: node_ids.to_vec(),
        state: state.into(),
        message: message.to_owned(),
        awaited: false,
    });
    if let Err(error) = term.write(verb, WRITE_TIMEOUT).await {
        tracing::warn!(%error, ?state, "cannot mark nodes as lost");
        return;
    }
    if state == NodeState::Down {
        // The node's tasks are being replaced, so it must open a new session and report what it
        // runs.
        for session in node_ids.iter().filter_map(|id| term.nodes.session(id)) {
            session.end(CloseReason::Silent);
        }
    }
}

/// Commits that a node is ready, because it has a session and its heartbeats arrive.
async fn mark_node_ready(term: &LeadershipTerm, node_id: &str) {
    let Some(session) = term.nodes.session(node_id) else {
        return;
    };
    let verb = term.build_node_ready_write(node_id, &session, Vec::new());
    if let Err(error) = term.write(verb, WRITE_TIMEOUT).await {
        tracing::warn!(%error, node_id, "cannot mark a node as ready again");
    }
}
