//! Decides which managers are healthy, that is, which ones a quorum can count on.
//!
//! A healthy manager is connected, reports no problem of its own, answers the leader, has durably
//! acknowledged what was committed a few seconds ago, and can connect to the other healthy ones.
//! Only the leader knows all of that, so followers repeat its verdict. Without one they go by their
//! own connections and by what each manager reports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};

use super::core::{ConsensusCore, is_quorum};
use super::types::{LogId, RaftGroupMembership, RaftId, TypeConfig};

/// How long a manager may take to answer or to write before it is unhealthy.
pub(super) const STALL: Duration = Duration::from_secs(4);
/// How long a running manager may take to connect to another one.
const CONNECT_GRACE: Duration = Duration::from_secs(2);
/// Minimum interval between two samples of the commit index.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

/// Reason why a manager is not healthy. The texts have no figures, because metrics use them as
/// labels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthProblem {
    Unreachable,
    NoInboundConnections,
    Silent,
    Behind,
    Learner,
    LostWrites,
    StoreFailed,
    DiskFull,
    DiskReadOnly,
    DiskHangs,
    DiskFails,
}

impl fmt::Display for HealthProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unreachable => "it cannot be reached",
            Self::NoInboundConnections => "the other managers cannot connect to it",
            Self::Silent => "it is not responding in time; its disk may be hung",
            Self::Behind => "it has not written the latest changes to its disk",
            Self::Learner => "it is joining and does not vote yet",
            Self::LostWrites => {
                "it has lost writes that it acknowledged, and does not vote until it has caught up"
            }
            Self::StoreFailed => "its store has failed",
            Self::DiskFull => "its disk is full",
            Self::DiskReadOnly => "its disk is read-only",
            Self::DiskHangs => "its disk hangs",
            Self::DiskFails => "writes to its disk fail",
        })
    }
}

/// Unhealthy members, each with the reason.
pub(crate) type UnhealthyMembers = BTreeMap<RaftId, String>;

/// Missing connections between running managers, as (from, to), and since when they are missing.
type MissingPeerConnections = BTreeMap<(RaftId, RaftId), Instant>;

/// Observations that only count once they have lasted.
#[derive(Debug, Default)]
pub(super) struct HealthHistory {
    gaps: MissingPeerConnections,
    tenure: Option<LeaderTermStats>,
}

/// Observations of a leader in one term.
#[derive(Debug)]
struct LeaderTermStats {
    term: u64,
    /// Samples of the commit index that are younger than [`STALL`], oldest first.
    commits: VecDeque<(Instant, Option<LogId>)>,
    /// Entry that every member has to have by now.
    due: Option<LogId>,
    /// Time at which each connected member connected, and the commit index that it then had to
    /// catch up with.
    connected: BTreeMap<RaftId, (Instant, Option<LogId>)>,
}

impl LeaderTermStats {
    fn new(term: u64, connected: &BTreeSet<RaftId>, now: Instant) -> Self {
        Self {
            term,
            commits: VecDeque::new(),
            due: None,
            connected: connected.iter().map(|id| (*id, (now, None))).collect(),
        }
    }

    fn observe(&mut self, committed: Option<LogId>, connected: &BTreeSet<RaftId>, now: Instant) {
        while let Some((at, sample)) = self.commits.front()
            && now.duration_since(*at) >= STALL
        {
            self.due = *sample;
            self.commits.pop_front();
        }
        let newest = self.commits.back();
        if newest.is_none_or(|(at, _)| now.duration_since(*at) >= SAMPLE_INTERVAL) {
            self.commits.push_back((now, committed));
        }
        self.connected.retain(|id, _| connected.contains(id));
        for id in connected {
            self.connected.entry(*id).or_insert((now, committed));
        }
    }

    /// `matched`: the last entry on the member's disk. `silence`: the time since it last answered.
    fn member_problem(
        &self,
        id: RaftId,
        matched: Option<LogId>,
        silence: Option<Duration>,
        now: Instant,
    ) -> Option<HealthProblem> {
        let (since, missed) = self.connected.get(&id)?;
        if now.duration_since(*since) > STALL && silence.is_none_or(|silence| silence > STALL) {
            return Some(HealthProblem::Silent);
        }
        (matched < self.due.max(*missed)).then_some(HealthProblem::Behind)
    }
}

/// This manager's own assessment of the group.
#[derive(Debug, Default)]
pub(super) struct HealthAssessment {
    pub problems: UnhealthyMembers,
    /// Term in which this manager leads, if it does.
    pub leads_in: Option<u64>,
    /// Whether a quorum of the others is healthy but cannot connect to this manager.
    pub is_unreachable: bool,
    /// Whether time alone may change the assessment soon.
    pub is_unsettled: bool,
}

impl ConsensusCore {
    /// Returns the unhealthy members: as the leader sees them, or else as this manager does.
    pub(super) fn unhealthy_members(&self) -> UnhealthyMembers {
        let mut problems = self
            .unhealthy_members_reported_by_leader()
            .unwrap_or_else(|| self.assess_health().problems);
        if let Some(problem) = self.own_health_problem() {
            problems.insert(self.me.raft_id, problem);
        }
        let group = self.metrics().borrow_watched().membership_config.clone();
        let group = group.membership();
        problems.retain(|id, _| group.get_node(id).is_some());
        for id in group.learner_ids() {
            problems
                .entry(id)
                .or_insert_with(|| HealthProblem::Learner.to_string());
        }
        problems
    }

    /// Returns the assessment of the leader, if that is another manager and it sends one.
    fn unhealthy_members_reported_by_leader(&self) -> Option<UnhealthyMembers> {
        let leadership = self.leadership.borrow().clone();
        let leader = leadership.leader?.raft_id;
        let report = self.reports.borrow().get(&leader).cloned()?;
        (self.evidence.is_up(leader) && report.term == leadership.term).then_some(report.problems)
    }

    /// Returns the problem that this manager knows of itself.
    pub(super) fn own_health_problem(&self) -> Option<String> {
        let disk = *self.disk.problem.borrow();
        let has_failed = self.fatal.borrow().is_some();
        let abstains = self.eligibility.is_abstaining();
        disk.or(has_failed.then_some(HealthProblem::StoreFailed))
            .or(abstains.then_some(HealthProblem::LostWrites))
            .map(|problem| problem.to_string())
    }

    /// Assesses all members from this manager's own observations.
    pub(super) fn assess_health(&self) -> HealthAssessment {
        let mut history = self.history.lock();
        let (me, now) = (self.me.raft_id, Instant::now());
        let metrics = self.metrics().borrow_watched().clone();
        let group = metrics.membership_config.membership();
        let reports = self.reports.borrow().clone();
        let members = || group.nodes().map(|(id, _)| *id);
        let connected: BTreeSet<RaftId> =
            members().filter(|id| self.is_connected_to(*id)).collect();
        let HealthHistory { gaps, tenure } = &mut *history;
        let tenure = update_term_stats(tenure, &metrics, &connected, now);
        let mut problems = UnhealthyMembers::new();
        for id in members() {
            let reported = match reports.get(&id) {
                _ if id == me => self.own_health_problem(),
                Some(report) if !report.problem.is_empty() => Some(report.problem.clone()),
                _ => None,
            };
            let problem = match (connected.contains(&id), reported) {
                (false, None) => Some(HealthProblem::Unreachable.to_string()),
                (false, Some(last)) => Some(format!("it is offline, and last reported: {last}")),
                (true, Some(problem)) => Some(problem),
                (true, None) => tenure.and_then(|tenure| {
                    let silence = time_since_response(&metrics, id);
                    let problem =
                        tenure.member_problem(id, matched_log_id(&metrics, id), silence, now)?;
                    Some(problem.to_string())
                }),
            };
            problems.extend(problem.map(|problem| (id, problem)));
        }
        let voters = || group.voter_ids().filter(|id| connected.contains(id));
        let before = std::mem::take(gaps);
        for (from, report) in voters().filter_map(|id| Some((id, reports.get(&id)?))) {
            for to in voters().filter(|to| *to != from && !report.linked.contains(to)) {
                gaps.insert((from, to), *before.get(&(from, to)).unwrap_or(&now));
            }
        }
        let is_unreachable =
            mark_partitioned_members_unhealthy(&mut problems, gaps, group, me, now);
        HealthAssessment {
            leads_in: tenure.map(|tenure| tenure.term),
            is_unreachable,
            is_unsettled: !gaps.is_empty() || problems.keys().any(|id| connected.contains(id)),
            problems,
        }
    }
}

/// Updates and returns the observations of this term, if this manager leads.
fn update_term_stats<'a>(
    tenure: &'a mut Option<LeaderTermStats>,
    metrics: &RaftMetrics<TypeConfig>,
    connected: &BTreeSet<RaftId>,
    now: Instant,
) -> Option<&'a LeaderTermStats> {
    let (leads, term) = (metrics.state == ServerState::Leader, metrics.current_term);
    tenure.take_if(|tenure| !leads || tenure.term != term);
    if leads {
        tenure
            .get_or_insert_with(|| LeaderTermStats::new(term, connected, now))
            .observe(metrics.cluster_committed, connected, now);
    }
    tenure.as_ref()
}

/// Returns the last entry that a member has durably acknowledged to this leader.
pub(super) fn matched_log_id(metrics: &RaftMetrics<TypeConfig>, id: RaftId) -> Option<LogId> {
    *metrics.replication.as_ref()?.get(&id)?
}

/// Returns the time since a member last answered this leader, if it ever has.
fn time_since_response(metrics: &RaftMetrics<TypeConfig>, id: RaftId) -> Option<Duration> {
    if id == metrics.id {
        return Some(Duration::ZERO);
    }
    let answered = metrics.heartbeat.as_ref()?.get(&id)?;
    answered.map(|at| at.elapsed())
}

/// Blames one end of each lasting gap, so that the healthy managers can all connect to each other.
/// Returns whether this manager is to blame: a quorum of the others lacks only connections to it.
fn mark_partitioned_members_unhealthy(
    problems: &mut UnhealthyMembers,
    gaps: &MissingPeerConnections,
    group: &RaftGroupMembership,
    me: RaftId,
    now: Instant,
) -> bool {
    let lasts = |since: &Instant| now.duration_since(*since) >= CONNECT_GRACE;
    let lacks_only_me = |id: RaftId| {
        let mut missing = gaps.keys().filter(|(from, _)| *from == id);
        !problems.contains_key(&id)
            && gaps.get(&(id, me)).is_some_and(lasts)
            && missing.all(|(_, to)| *to == me || problems.contains_key(to))
    };
    let is_unreachable = is_quorum(group, lacks_only_me);
    if is_unreachable {
        problems.insert(me, HealthProblem::NoInboundConnections.to_string());
    }
    for ((from, to), _) in gaps.iter().filter(|(_, since)| lasts(since)) {
        if let Some(member) = group.get_node(to)
            && !problems.contains_key(from)
            && !problems.contains_key(to)
        {
            let problem = format!("it cannot connect to the manager at {}", member.addr);
            problems.insert(*from, problem);
        }
    }
    is_unreachable
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::consensus::types::{LeaderId, Member};

    const ANSWERS: Option<Duration> = Some(Duration::ZERO);

    fn entry(index: u64) -> Option<LogId> {
        Some(LogId::new(LeaderId::new(1, 1), index))
    }

    #[test]
    fn member_gets_a_grace_period_to_respond_and_write() {
        let (start, connected) = (Instant::now(), BTreeSet::from([1, 2]));
        let mut tenure = LeaderTermStats::new(1, &connected, start);
        tenure.observe(entry(10), &connected, start);
        assert_eq!(tenure.member_problem(2, None, None, start), None);
        let later = start + 2 * STALL;
        tenure.observe(entry(500), &connected, later);
        assert_eq!(tenure.member_problem(2, entry(10), ANSWERS, later), None);
        let behind = tenure.member_problem(2, entry(9), ANSWERS, later);
        assert_eq!(behind, Some(HealthProblem::Behind));
        let silent = tenure.member_problem(2, entry(500), Some(2 * STALL), later);
        assert_eq!(silent, Some(HealthProblem::Silent));
    }

    #[test]
    fn returning_member_is_unhealthy_until_caught_up() {
        let now = Instant::now();
        let mut tenure = LeaderTermStats::new(1, &BTreeSet::from([1]), now);
        tenure.observe(entry(10), &BTreeSet::from([1, 2]), now);
        let behind = tenure.member_problem(2, entry(9), None, now);
        assert_eq!(behind, Some(HealthProblem::Behind));
        assert_eq!(tenure.member_problem(2, entry(10), None, now), None);
    }

    /// Returns the members that manager 1 of three blames for gaps of this age.
    fn blamed(missing: &[(RaftId, RaftId)], age: Duration) -> Vec<RaftId> {
        let members: BTreeMap<_, _> = (1..=3).map(|id| (id, Member::default())).collect();
        let group =
            RaftGroupMembership::new(vec![members.keys().copied().collect()], members).unwrap();
        let since = Instant::now();
        let gaps = missing.iter().map(|gap| (*gap, since)).collect();
        let mut problems = UnhealthyMembers::new();
        let is_unreachable =
            mark_partitioned_members_unhealthy(&mut problems, &gaps, &group, 1, since + age);
        assert_eq!(is_unreachable, problems.contains_key(&1));
        problems.into_keys().collect()
    }

    #[test]
    fn manager_blames_itself_only_if_others_have_a_quorum() {
        let closed_port = [(2, 1), (3, 1)];
        assert_eq!(blamed(&closed_port, CONNECT_GRACE), [1]);
        assert!(blamed(&closed_port, CONNECT_GRACE / 2).is_empty());
        assert_eq!(blamed(&[(2, 1)], CONNECT_GRACE), [2]);
        assert_eq!(blamed(&[(2, 3), (3, 2)], CONNECT_GRACE), [2]);
        let only_outbound = [(2, 1), (3, 1), (2, 3), (3, 2)];
        assert_eq!(blamed(&only_outbound, CONNECT_GRACE), [2, 3]);
    }
}
