//! Confirms that this manager still leads, with as few calls as a majority needs.
//!
//! Each manager answers with the vote that it has promised, and answers differently as soon as it
//! votes for a newer leader. A leader was elected by a majority. So if another majority still
//! follows this manager after a read began, no newer leader had been elected before, and its
//! committed index covers all acknowledged writes.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skep_proto::Result;
use skep_proto::v1::RaftConfirmRequest;

use super::convert::vote_to_proto;
use super::core::{ConsensusCore, consensus_stopped_error, is_quorum};
use super::types::{LogId, RaftId, Vote};

/// Delay before another manager is asked as well (hedged request).
const HEDGE_DELAY: Duration = Duration::from_millis(10);

impl ConsensusCore {
    /// Returns this manager's vote: the leader that it follows, or itself.
    pub(super) async fn current_vote(&self) -> Result<Vote> {
        let vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        vote.map_err(consensus_stopped_error)
    }

    /// Returns the log index that a reader must have applied, if a majority follows this manager.
    /// `asker`: another manager and its current vote, which counts as well. `None`: not confirmed;
    /// then Raft's own check decides, which asks all managers and waits longer.
    pub(super) async fn confirmed_read_index(
        &self,
        asker: Option<(RaftId, Vote)>,
    ) -> Result<Option<LogId>> {
        let state = self.raft.with_raft_state(|state| {
            let group = state.membership_state.effective().membership().clone();
            (*state.vote_ref(), state.cluster_committed().copied(), group)
        });
        let (vote, committed, group) = state.await.map_err(consensus_stopped_error)?;
        let me = self.me.raft_id;
        let leads = vote.committed && vote.leader_id.node_id == me;
        // A leader knows all writes acknowledged before its term only once it has committed an
        // entry of its own.
        let Some(index) = committed.filter(|at| leads && at.leader_id == vote.leader_id) else {
            return Ok(None);
        };
        let asker = asker.filter(|(_, follows)| follows.leader_id == vote.leader_id);
        let mut follow: BTreeSet<RaftId> = asker.map(|(id, _)| id).into_iter().collect();
        follow.insert(me);
        let quickest = self.quickest.load(Ordering::Relaxed);
        let mut others: Vec<RaftId> = group.voter_ids().collect();
        others.retain(|id| !follow.contains(id) && self.evidence.is_up(*id));
        others.sort_by_key(|id| *id == quickest);
        let mut asked = FuturesUnordered::new();
        let mut expected = follow.clone();
        while !is_quorum(&group, |id| follow.contains(&id)) {
            while !is_quorum(&group, |id| expected.contains(&id)) {
                let Some(id) = others.pop() else {
                    return Ok(None);
                };
                expected.insert(id);
                asked.push(async move { (id, self.member_confirms_leadership(id, vote).await) });
            }
            match tokio::time::timeout(HEDGE_DELAY, asked.next()).await {
                Ok(Some((id, true))) => {
                    self.quickest.store(id, Ordering::Relaxed);
                    follow.insert(id);
                }
                Ok(Some((id, false))) => drop(expected.remove(&id)),
                // Late managers may still answer; others are asked in their place.
                Ok(None) | Err(_) => expected.clone_from(&follow),
            }
        }
        Ok(Some(index))
    }

    async fn member_confirms_leadership(&self, id: RaftId, vote: Vote) -> bool {
        let Some(member) = self.member(id) else {
            return false;
        };
        let mut client = self.peers.control_client(id, &member.addr);
        let question = RaftConfirmRequest {
            to: id,
            leader: Some(vote_to_proto(&vote)),
        };
        let answer = client.confirm(question).await;
        answer.is_ok_and(|answer| answer.into_inner().follows)
    }
}
