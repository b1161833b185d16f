//! State shared by all modules of a running consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use skep_proto::v1::{RaftLinkBeat, RaftReport};
use skep_proto::{Error, LEVEL, Result};
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

use super::abstain::VotingEligibility;
use super::disk::DiskHealth;
use super::failure_detector::PeerFailureDetector;
use super::health::HealthHistory;
use super::metrics::CommitLatencyHistogram;
use super::network::PeerConnections;
use super::store::{PublishedState, StoreLocation, WeakStore};
use super::types::{LogId, Member, Raft, RaftGroupMembership, RaftId, TypeConfig, Vote};
use crate::seam::Leadership;

/// This manager's identity in the Raft group.
#[derive(Debug, Clone)]
pub(super) struct LocalMember {
    pub raft_id: RaftId,
    pub member: Member,
    /// Random number of this process, drawn at its start; tells a restart from a reconnect.
    pub boot: u64,
}

/// State of consensus, shared by its Tokio tasks, the gRPC service and every handle.
pub(super) struct ConsensusCore {
    pub me: LocalMember,
    pub raft: Raft,
    pub place: StoreLocation,
    /// Weak reference, so that the store closes once Raft drops it.
    pub store: WeakStore,
    pub published: Arc<PublishedState>,
    pub peers: Arc<PeerConnections>,
    pub evidence: Arc<PeerFailureDetector>,
    pub eligibility: Arc<VotingEligibility>,
    pub disk: DiskHealth,
    pub history: parking_lot::Mutex<HealthHistory>,
    /// This manager's report, which its links carry.
    pub report: watch::Sender<RaftReport>,
    /// Last report of each other member; kept when its link ends.
    pub reports: watch::Sender<BTreeMap<RaftId, RaftReport>>,
    pub leadership: watch::Sender<Leadership>,
    pub fatal: watch::Sender<Option<Error>>,
    /// Members of the Raft group as this manager knows them.
    pub members: watch::Sender<BTreeMap<RaftId, Member>>,
    /// Manager that last confirmed this one's leadership; asked first the next time.
    pub quickest: AtomicU64,
    /// Durations of the commits that this manager proposed.
    pub commits: Arc<CommitLatencyHistogram>,
    /// Serializes membership changes.
    pub changing: Mutex<()>,
    pub stop: CancellationToken,
}

impl ConsensusCore {
    pub(super) fn metrics(&self) -> WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>> {
        self.raft.metrics()
    }

    pub(super) fn build_peer_heartbeat(&self) -> RaftLinkBeat {
        RaftLinkBeat {
            raft_id: self.me.raft_id,
            boot: self.me.boot,
            level: LEVEL,
            has_report: true,
        }
    }

    pub(super) fn member(&self, id: RaftId) -> Option<Member> {
        self.members.borrow().get(&id).cloned()
    }

    /// Returns the newest level of the state that each member knows; 0: it has not been reached.
    pub(super) fn member_schema_levels(&self) -> BTreeMap<RaftId, u32> {
        let members = self.members.borrow();
        let level = |id: &RaftId| {
            if *id == self.me.raft_id {
                LEVEL
            } else {
                self.evidence.schema_level(*id).unwrap_or(0)
            }
        };
        members.keys().map(|id| (*id, level(id))).collect()
    }

    /// Returns the vote and the last log id from Raft's own state. The metrics that Raft publishes
    /// lose the last log id whenever a vote is saved.
    pub(super) async fn vote_and_last_log_id(&self) -> Result<(Vote, Option<LogId>)> {
        self.raft
            .with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied()))
            .await
            .map_err(consensus_stopped_error)
    }

    /// Returns the effective membership, which counts for elections and commits.
    pub(super) async fn effective_membership(&self) -> Result<RaftGroupMembership> {
        self.raft
            .with_raft_state(|state| state.membership_state.effective().membership().clone())
            .await
            .map_err(consensus_stopped_error)
    }

    /// Whether `id` is this manager, or one with an open connection to it.
    pub(super) fn is_connected_to(&self, id: RaftId) -> bool {
        id == self.me.raft_id || self.evidence.is_up(id)
    }

    pub(super) fn is_leader(&self) -> bool {
        self.metrics().borrow_watched().state == ServerState::Leader
    }

    /// Returns the leadership once it satisfies `is`; `None` if it does not by `deadline`.
    pub(super) async fn wait_for_leadership(
        &self,
        deadline: Instant,
        is: impl FnMut(&Leadership) -> bool,
    ) -> Option<Leadership> {
        let mut leadership = self.leadership.subscribe();
        let waited = tokio::time::timeout_at(deadline.into(), leadership.wait_for(is)).await;
        waited.ok()?.ok().map(|leadership| leadership.clone())
    }
}

pub(super) fn consensus_stopped_error(error: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("consensus has stopped on this manager: {error}"))
        .hint("see the daemon's log; the other managers continue without this one")
}

/// Whether `those` are a majority in each voter set of the (joint) membership.
pub(super) fn is_quorum(group: &RaftGroupMembership, those: impl Fn(RaftId) -> bool) -> bool {
    let sets = group.get_joint_config();
    let has_majority = |voters: &BTreeSet<RaftId>| {
        voters.iter().filter(|id| those(**id)).count() > voters.len() / 2
    };
    !sets.is_empty() && sets.iter().all(has_majority)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn joint_consensus_needs_a_quorum_of_both_groups() {
        let members: BTreeMap<_, _> = (1..=5).map(|id| (id, Member::default())).collect();
        let old = BTreeSet::from([1, 2, 3]);
        let new = BTreeSet::from([3, 4, 5]);
        let group = RaftGroupMembership::new(vec![old.clone(), new], members.clone()).unwrap();
        assert!(!is_quorum(&group, |id| id <= 3));
        assert!(is_quorum(&group, |id| (2..=4).contains(&id)));
        let group = RaftGroupMembership::new(vec![old], members).unwrap();
        assert!(is_quorum(&group, |id| id <= 2));
        assert!(!is_quorum(&group, |id| id == 2));
        assert!(!is_quorum(&RaftGroupMembership::default(), |_| true));
    }
}
