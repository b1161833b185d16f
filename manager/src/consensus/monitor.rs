//! Exchanges health reports with the other managers, and acts on them: an unhealthy leader hands
//! over. The links announce a report when it changes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use skep_proto::v1::{RaftProbeRequest, RaftReport};
use tonic::Code;

use super::convert::log_id_from_proto;
use super::core::{ConsensusCore, is_quorum};
use super::health::{HealthAssessment, HealthProblem, STALL, UnhealthyMembers, matched_log_id};
use super::types::{Member, RaftId};

/// Interval between a leader's assessments.
const ASSESS_INTERVAL: Duration = Duration::from_secs(1);
/// Interval on any manager, while a problem may appear or end without an event.
const UNSETTLED_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for the handover of an unhealthy leader.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause after a handover before this manager considers another one.
const HANDOVER_PAUSE: Duration = Duration::from_secs(5);
/// Timeout for another manager's probe; longer than it waits for its own disk.
const PROBE_TIMEOUT: Duration = STALL.saturating_add(Duration::from_millis(500));

/// Keeps this manager's report current.
pub(super) async fn refresh_health_report(core: Arc<ConsensusCore>) {
    let mut seen = core.evidence.watch();
    let mut reports = core.reports.subscribe();
    let mut leadership = core.leadership.subscribe();
    let mut members = core.members.subscribe();
    let mut disk = core.disk.problem.subscribe();
    let mut fatal = core.fatal.subscribe();
    let mut abstains = core.eligibility.subscribe_to_abstention();
    loop {
        let assessment = core.assess_health();
        let is_timed = assessment.is_unsettled || assessment.leads_in.is_some();
        let pause = if assessment.is_unsettled {
            UNSETTLED_INTERVAL
        } else {
            ASSESS_INTERVAL
        };
        core.publish_health_report(assessment);
        // None of these channels closes, because `core` has their senders.
        tokio::select! {
            _ = seen.changed() => {}
            _ = reports.changed() => {}
            _ = leadership.changed() => {}
            _ = members.changed() => {}
            _ = disk.changed() => {}
            _ = fatal.changed() => {}
            _ = abstains.changed() => {}
            () = tokio::time::sleep(pause), if is_timed => {}
        }
    }
}

/// Transfers the leadership whenever this manager leads, is unhealthy, and the healthy others are
/// a quorum.
pub(super) async fn transfer_leadership_if_unhealthy(core: Arc<ConsensusCore>) {
    let me = core.me.raft_id;
    let mut own = core.report.subscribe();
    while own.changed().await.is_ok() {
        let problems = own.borrow_and_update().problems.clone();
        let Some(problem) = problems.get(&me) else {
            continue;
        };
        let group = core.metrics().borrow_watched().membership_config.clone();
        if !is_quorum(group.membership(), |id| !problems.contains_key(&id)) {
            continue;
        }
        tracing::warn!(problem, "this leader is unhealthy: transferring leadership");
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        if let Err(error) = core.transfer_leadership(deadline).await {
            tracing::info!(%error, "leadership transfer was not confirmed");
        }
        tokio::time::sleep(HANDOVER_PAUSE).await;
        own.mark_changed();
    }
}

impl ConsensusCore {
    /// Updates the report that the links announce.
    pub(super) fn publish_health_report(&self, assessment: HealthAssessment) {
        self.eligibility
            .set_unreachable_by_peers(assessment.is_unreachable);
        let metrics = self.metrics().borrow_watched().clone();
        let group = metrics.membership_config.membership();
        let members = || group.nodes().map(|(id, _)| *id);
        for id in members() {
            if let Some(at) = matched_log_id(&metrics, id).min(metrics.cluster_committed) {
                self.eligibility.record_acknowledged(id, at);
            }
        }
        let is_member = |id: &RaftId| group.get_node(id).is_some();
        let mut new = RaftReport {
            problem: self.own_health_problem().unwrap_or_default(),
            linked: members().filter(|id| self.evidence.is_up(*id)).collect(),
            acknowledged: self.eligibility.acknowledged_log_ids(is_member),
            ..RaftReport::default()
        };
        if let Some(term) = assessment.leads_in {
            (new.term, new.problems) = (term, assessment.problems);
        }
        self.report.send_if_modified(|old| {
            // A follower passes the positions on when a link opens, but does not echo the leader.
            if assessment.leads_in.is_none() {
                old.acknowledged.clone_from(&new.acknowledged);
            }
            let differs = *old != new;
            *old = new;
            differs
        });
    }

    /// Takes in a manager's report; `None` from a version that sends none.
    pub(super) async fn receive_health_report(&self, from: RaftId, report: Option<RaftReport>) {
        let Some(mut report) = report else {
            self.forget_health_report(from);
            return;
        };
        let mut acknowledged = std::mem::take(&mut report.acknowledged);
        let own = acknowledged.remove(&self.me.raft_id);
        for (id, at) in &acknowledged {
            self.eligibility
                .record_acknowledged(*id, log_id_from_proto(at));
        }
        self.reports.send_modify(|reports| {
            reports.insert(from, report);
        });
        // Fails only if consensus has stopped, and then nothing votes.
        let _ = self.check_for_lost_entries(own.as_ref()).await;
    }

    pub(super) fn forget_health_report(&self, id: RaftId) {
        self.reports
            .send_if_modified(|reports| reports.remove(&id).is_some());
    }

    /// Returns the unhealthy members after a test write on all others, because a disk that hangs or
    /// fails goes unnoticed while the swarm is idle.
    pub(super) async fn probe_disks(&self) -> UnhealthyMembers {
        let known = self.unhealthy_members();
        let members = self.members.borrow().clone();
        let untested = members.iter().filter(|(id, _)| !known.contains_key(*id));
        let probes = untested.map(|(id, member)| async move {
            Some((*id, self.probe_member_disk(*id, member).await?))
        });
        let found = join_all(probes).await;
        let mut problems = self.unhealthy_members();
        problems.extend(found.into_iter().flatten());
        problems
    }

    /// Returns this manager's own problem after a test write.
    pub(super) async fn probe_local_disk(&self) -> Option<String> {
        self.disk.probe().await;
        self.own_health_problem()
    }

    async fn probe_member_disk(&self, id: RaftId, member: &Member) -> Option<String> {
        if id == self.me.raft_id {
            return self.probe_local_disk().await;
        }
        let mut client = self.peers.control_client(id, &member.addr);
        let answer = client.probe(RaftProbeRequest { to: id });
        match tokio::time::timeout(PROBE_TIMEOUT, answer).await {
            Ok(Ok(answer)) => Some(answer.into_inner().problem).filter(|text| !text.is_empty()),
            // An older version answers, and only the leader's view tells more about it.
            Ok(Err(status)) if status.code() == Code::Unimplemented => None,
            Ok(Err(_)) => Some(HealthProblem::Unreachable.to_string()),
            Err(_) => Some(HealthProblem::Silent.to_string()),
        }
    }
}
