//! Failure detection rules for nodes. Pure; times are nanoseconds of the leader's monotonic clock
//! and are passed in. [`super::presence`] applies them.
//!
//! A broken connection makes a node *suspect*, silence makes it *down*, and a sign of life makes it
//! ready again. A new leader, or one that was stalled itself, gives all nodes a fresh grace period
//! before it judges them. During a mass reconnect, queued nodes are not taken for silent.

pub use crate::compat::dispatch_liveness::*;
use skep_proto::v1::{Cluster, NodeState};

/// Default heartbeat period of a worker, if the cluster's spec sets none.
pub const HEARTBEAT_PERIOD_DEFAULT_NS: u64 = 500_000_000;
/// Maximum heartbeats per second at the leader; with more nodes, each sends fewer.
const BEATS_PER_SECOND_MAX: u64 = 4_000;
/// Missed heartbeats after which a node is down.
const GRACE_PERIODS: u64 = 4;
/// Number of grace periods for the first heartbeat, in a new session or with a new leader.
const FRESH_GRACES: u64 = 2;
/// Number of grace periods for which a node may send heartbeats without opening a session.
const SESSIONLESS_GRACES: u64 = 15;

/// Heartbeat period and silence timeout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatTiming {
    /// Heartbeat period of a worker.
    pub period_ns: u64,
    /// Silence after which a node is down.
    pub grace_ns: u64,
}

impl HeartbeatTiming {
    /// Returns the spec's timing or the default, slower in a swarm of more than 2,000 nodes.
    pub fn for_cluster(cluster: Option<&Cluster>, nodes: usize) -> Self {
        let nodes = u64::try_from(nodes).unwrap_or(u64::MAX);
        let least_ns = nodes.saturating_mul(1_000_000_000) / BEATS_PER_SECOND_MAX;
        let period_ns = cluster
            .and_then(|c| c.spec.as_ref())
            .and_then(|s| s.heartbeat_period_ns)
            .and_then(|ns| u64::try_from(ns).ok())
            .filter(|ns| *ns > 0)
            .unwrap_or(HEARTBEAT_PERIOD_DEFAULT_NS)
            .max(least_ns);
        Self {
            period_ns,
            grace_ns: period_ns.saturating_mul(GRACE_PERIODS),
        }
    }
}

/// Observations of one node by this leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeLiveness {
    /// Time from which the node is expected to be heard: the start of the leader's term, the node's
    /// registration, or the end of a stall of the leader.
    pub expected_ns: u64,
    /// Time of the last sign of life; `None` if there was none in this term.
    pub heard_ns: Option<u64>,
    /// Whether the node has a session that is committed to the swarm's state.
    pub session: bool,
    /// Whether the node's session has begun but is not yet committed.
    pub opening: bool,
    /// Start of the time without a session; meaningless while the node has one.
    pub sessionless_ns: u64,
    /// When the last heartbeat connection broke; `None` if none did, or another is open.
    pub broken_ns: Option<u64>,
    /// Whether the session has had a heartbeat connection.
    pub beaten: bool,
    /// Whether the node announced that it leaves.
    pub left: bool,
}

impl NodeLiveness {
    /// Whether the node has all that its liveness is judged by: a committed session and heartbeats.
    /// A node without them may still be queued.
    pub fn is_fully_connected(&self) -> bool {
        self.session && self.beaten && self.heard_ns.is_some()
    }
}

/// Mass reconnect: many nodes arrive at once, after a change of leader or the restart of a switch.
/// Their handshakes can saturate processors and links. So while nodes keep arriving no node's
/// silence counts, as in a stall of the leader; nodes that are yet to come are queued behind them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MassReconnectDetector {
    is_on: bool,
    began_ns: u64,
    floor_ns: u64,
    /// Start of the counting window, arrivals up to then, and arrivals in the window before it.
    window_ns: u64,
    arrivals: u64,
    recent: u64,
}

impl MassReconnectDetector {
    /// Maximum missing or arriving nodes that do not count as a mass reconnect; they connect soon.
    const FEW: u64 = 50;
    /// Length of the windows in which arrivals are counted.
    const WINDOW_NS: u64 = 2_000_000_000;
    /// Maximum duration of a mass reconnect, per node of the swarm.
    const EACH_NS: u64 = 50_000_000;

    /// Updates the detection from the number of nodes and of those still to come, the number of
    /// arrivals so far, and the time of the last one.
    pub fn update(
        &mut self,
        (nodes, to_come): (usize, usize),
        (arrivals, arrived_ns): (u64, u64),
        now_ns: u64,
    ) {
        let count = |n: usize| u64::try_from(n).unwrap_or(u64::MAX);
        let mut since = arrivals.saturating_sub(self.arrivals);
        if now_ns.saturating_sub(self.window_ns) >= Self::WINDOW_NS {
            (self.recent, since) = (since, 0);
            (self.window_ns, self.arrivals) = (now_ns, arrivals);
        }
        if count(to_come).max(self.recent).max(since) <= Self::FEW {
            self.is_on = false;
            return;
        }
        if !self.is_on {
            self.is_on = true;
            self.began_ns = now_ns;
        }
        let most_ns = count(nodes).saturating_mul(Self::EACH_NS);
        let last_ns = self.began_ns.saturating_add(most_ns);
        self.floor_ns = self.floor_ns.max(arrived_ns.min(last_ns));
    }

    /// Returns the end of the last mass reconnect; silence before it does not count. 0: none.
    pub fn last_end_ns(&self) -> u64 {
        self.floor_ns
    }
}

/// State change of a node to be committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LivenessTransition {
    /// The node is alive, although the swarm's state says otherwise.
    Seen,
    /// The node's connection broke.
    Suspect,
    /// The node announced that it leaves.
    Left,
    /// The node was silent for longer than the grace period.
    Silent,
    /// The node sends heartbeats but opens no session.
    Sessionless,
}

/// Judges a node whose committed state is `state`. Returns the state change to commit, if any, and
/// the latest time for the next check.
pub fn evaluate_liveness(
    state: NodeState,
    vital: &NodeLiveness,
    timing: HeartbeatTiming,
    now_ns: u64,
) -> (Option<LivenessTransition>, Option<u64>) {
    let down = |step| ((state != NodeState::Down).then_some(step), None);
    if vital.left {
        return down(LivenessTransition::Left);
    }
    if vital.opening {
        return (None, None);
    }
    let Some(heard_ns) = vital.heard_ns else {
        return evaluate_unseen_node_liveness(state, vital.expected_ns, timing, now_ns);
    };
    let graces = if vital.session && !vital.beaten {
        FRESH_GRACES
    } else {
        1
    };
    let silent_at = heard_ns
        .max(vital.expected_ns)
        .saturating_add(timing.grace_ns.saturating_mul(graces));
    if now_ns >= silent_at {
        return down(LivenessTransition::Silent);
    }
    if !vital.session {
        let give_up_at = vital
            .sessionless_ns
            .max(vital.expected_ns)
            .saturating_add(timing.grace_ns.saturating_mul(SESSIONLESS_GRACES));
        if now_ns >= give_up_at {
            return down(LivenessTransition::Sessionless);
        }
        let step = (state == NodeState::Ready).then_some(LivenessTransition::Suspect);
        return (step, Some(silent_at.min(give_up_at)));
    }
    if vital.broken_ns.is_some_and(|at| heard_ns <= at) {
        let step = (state == NodeState::Ready).then_some(LivenessTransition::Suspect);
        return (step, Some(silent_at));
    }
    let step = (state != NodeState::Ready).then_some(LivenessTransition::Seen);
    (step, Some(silent_at))
}

/// Judges a node that this leader has not heard from yet.
fn evaluate_unseen_node_liveness(
    state: NodeState,
    expected_ns: u64,
    timing: HeartbeatTiming,
    now_ns: u64,
) -> (Option<LivenessTransition>, Option<u64>) {
    if state == NodeState::Down {
        return (None, None);
    }
    let suspect_at = expected_ns.saturating_add(timing.grace_ns);
    let down_at = expected_ns.saturating_add(timing.grace_ns.saturating_mul(FRESH_GRACES));
    if now_ns >= down_at {
        (Some(LivenessTransition::Silent), None)
    } else if now_ns < suspect_at {
        (None, Some(suspect_at))
    } else {
        let step = (state == NodeState::Ready).then_some(LivenessTransition::Suspect);
        (step, Some(down_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMING: HeartbeatTiming = HeartbeatTiming {
        period_ns: 500,
        grace_ns: 2_000,
    };

    fn connected(heard_ns: u64) -> NodeLiveness {
        NodeLiveness {
            heard_ns: Some(heard_ns),
            session: true,
            beaten: true,
            ..NodeLiveness::default()
        }
    }

    fn lost(heard_ns: u64, lost_ns: u64) -> NodeLiveness {
        NodeLiveness {
            heard_ns: Some(heard_ns),
            sessionless_ns: lost_ns,
            ..NodeLiveness::default()
        }
    }

    fn say(state: NodeState, vital: NodeLiveness, now_ns: u64) -> Option<LivenessTransition> {
        evaluate_liveness(state, &vital, TIMING, now_ns).0
    }

    #[test]
    fn live_node_is_marked_ready_only_once() {
        assert_eq!(say(NodeState::Ready, connected(1_000), 2_999), None);
        assert_eq!(
            say(NodeState::Down, connected(1_000), 1_001),
            Some(LivenessTransition::Seen)
        );
        assert_eq!(
            say(NodeState::Suspect, connected(1_000), 1_001),
            Some(LivenessTransition::Seen)
        );
    }

    #[test]
    fn a_broken_session_is_suspect_at_once_and_down_after_the_grace() {
        let vital = lost(1_000, 1_100);
        assert_eq!(
            say(NodeState::Ready, vital, 1_100),
            Some(LivenessTransition::Suspect)
        );
        assert_eq!(say(NodeState::Suspect, vital, 2_999), None);
        assert_eq!(
            say(NodeState::Suspect, vital, 3_000),
            Some(LivenessTransition::Silent)
        );
        assert_eq!(say(NodeState::Down, vital, 9_000), None);
        assert_eq!(
            evaluate_liveness(NodeState::Ready, &vital, TIMING, 1_100).1,
            Some(3_000)
        );
    }

    #[test]
    fn silence_on_an_open_connection_is_down_after_the_grace() {
        assert_eq!(
            say(NodeState::Ready, connected(1_000), 3_000),
            Some(LivenessTransition::Silent)
        );
    }

    #[test]
    fn broken_heartbeat_is_suspect_until_next_contact() {
        let mut vital = connected(1_000);
        vital.broken_ns = Some(1_200);
        assert_eq!(
            say(NodeState::Ready, vital, 1_200),
            Some(LivenessTransition::Suspect)
        );
        vital.heard_ns = Some(1_201);
        assert_eq!(
            say(NodeState::Suspect, vital, 1_202),
            Some(LivenessTransition::Seen)
        );
    }

    #[test]
    fn new_leader_restarts_the_grace_period() {
        let vital = NodeLiveness {
            expected_ns: 10_000,
            ..NodeLiveness::default()
        };
        assert_eq!(say(NodeState::Ready, vital, 11_999), None);
        assert_eq!(
            say(NodeState::Ready, vital, 12_000),
            Some(LivenessTransition::Suspect)
        );
        for state in [NodeState::Ready, NodeState::Unknown, NodeState::Suspect] {
            assert_eq!(say(state, vital, 14_000), Some(LivenessTransition::Silent));
        }
        assert_eq!(say(NodeState::Down, vital, 14_000), None);
    }

    #[test]
    fn leader_stall_does_not_count_against_nodes() {
        let mut vital = connected(1_000);
        vital.expected_ns = 60_000;
        assert_eq!(say(NodeState::Ready, vital, 60_001), None);
        assert_eq!(
            say(NodeState::Ready, vital, 62_000),
            Some(LivenessTransition::Silent)
        );
    }

    #[test]
    fn heartbeats_alone_do_not_keep_a_node_for_ever() {
        let vital = lost(40_000, 10_000);
        assert_eq!(say(NodeState::Suspect, vital, 39_999), None);
        assert_eq!(
            say(NodeState::Suspect, vital, 40_000),
            Some(LivenessTransition::Sessionless)
        );
    }

    #[test]
    fn a_node_that_leaves_is_down_without_a_grace() {
        let mut vital = lost(1_000, 1_000);
        vital.left = true;
        assert_eq!(
            say(NodeState::Ready, vital, 1_000),
            Some(LivenessTransition::Left)
        );
        assert_eq!(say(NodeState::Down, vital, 1_000), None);
    }

    #[test]
    fn opening_session_gets_no_state_change() {
        let mut vital = lost(1_000, 1_000);
        vital.opening = true;
        assert_eq!(say(NodeState::Down, vital, 1_000), None);
        assert_eq!(say(NodeState::Ready, vital, 9_000), None);
    }

    #[test]
    fn cluster_spec_sets_the_heartbeat_period() {
        let cluster = Cluster {
            spec: Some(skep_proto::v1::ClusterSpec {
                heartbeat_period_ns: Some(1_000),
                ..Default::default()
            }),
            ..Default::default()
        };
        assert_eq!(
            HeartbeatTiming::for_cluster(Some(&cluster), 0).grace_ns,
            4_000
        );
        let default = HeartbeatTiming::for_cluster(None, 2_000);
        assert_eq!(default.period_ns, HEARTBEAT_PERIOD_DEFAULT_NS);
        assert_eq!(default.grace_ns, 2_000_000_000);
    }

    #[test]
    fn large_swarm_uses_longer_heartbeat_and_grace_periods() {
        let large = HeartbeatTiming::for_cluster(None, 10_000);
        assert_eq!(large.period_ns, 2_500_000_000);
        assert_eq!(large.grace_ns, 10_000_000_000);
        let mut last = 0;
        for nodes in (0..20_000).step_by(500) {
            let timing = HeartbeatTiming::for_cluster(None, nodes);
            assert!(timing.period_ns >= last.max(HEARTBEAT_PERIOD_DEFAULT_NS));
            last = timing.period_ns;
        }
    }

    #[test]
    fn first_heartbeat_gets_a_fresh_grace_period() {
        let mut vital = connected(1_000);
        vital.beaten = false;
        assert_eq!(say(NodeState::Ready, vital, 4_999), None);
        assert_eq!(
            say(NodeState::Ready, vital, 5_000),
            Some(LivenessTransition::Silent)
        );
    }

    #[test]
    fn silence_is_ignored_during_a_connection_surge() {
        let second = MassReconnectDetector::WINDOW_NS;
        let mut rush = MassReconnectDetector::default();
        rush.update((3_000, 50), (50, 9), 10);
        assert_eq!(rush.last_end_ns(), 0, "a few are no rush");
        rush.update((3_000, 2_000), (60, 900), 1_000);
        rush.update((3_000, 1_000), (900, second), second);
        assert_eq!(rush.last_end_ns(), second);
        // Arrivals have stopped, so each node has the grace period from the last arrival.
        rush.update((3_000, 900), (900, second), 9 * second);
        assert_eq!(rush.last_end_ns(), second);
        let vital = NodeLiveness {
            expected_ns: rush.last_end_ns(),
            ..NodeLiveness::default()
        };
        assert_eq!(say(NodeState::Suspect, vital, second + 3_999), None);
        let silent = say(NodeState::Suspect, vital, second + 4_000);
        assert_eq!(silent, Some(LivenessTransition::Silent));
        // Only occasional arrivals: the mass reconnect is over.
        rush.update((3_000, 3), (910, 20 * second), 20 * second);
        rush.update((3_000, 3), (920, 21 * second), 21 * second);
        assert_eq!(rush.last_end_ns(), second);
    }

    #[test]
    fn returning_down_nodes_count_as_a_surge() {
        let mut rush = MassReconnectDetector::default();
        let second = MassReconnectDetector::WINDOW_NS;
        rush.update((3_000, 0), (0, 0), second);
        rush.update((3_000, 0), (51, second + 5), second + 6);
        assert_eq!(rush.last_end_ns(), second + 5);
    }

    #[test]
    fn sustained_surge_still_times_out() {
        let mut rush = MassReconnectDetector::default();
        for n in 1..10_000 {
            let now_ns = n * MassReconnectDetector::WINDOW_NS / 10;
            rush.update((1_000, 0), (n * 60, now_ns), now_ns);
        }
        let began_ns = MassReconnectDetector::WINDOW_NS / 10;
        assert_eq!(
            rush.last_end_ns(),
            began_ns + 1_000 * MassReconnectDetector::EACH_NS
        );
    }
}
