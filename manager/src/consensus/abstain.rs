//! Keeps a manager that lost acknowledged entries out of elections until it has caught up. Its vote
//! could otherwise elect a leader that lacks committed entries.
//!
//! The store detects a log that lost its tail. An old copy of a whole disk is consistent in itself,
//! so only the other managers can tell: they remember how far each log has reached, and say so on
//! their links and in every request for a vote and its answer. No election waits for anything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_proto::v1::RaftLogId;
use skep_proto::{Result, host};
use tokio::sync::{Notify, watch};

use super::convert::{log_id_from_proto, log_id_to_proto};
use super::core::{ConsensusCore, consensus_stopped_error};
use super::reads;
use super::store::Store;
use super::types::{LogId, RaftId, Vote};

/// Timeout of one attempt to catch up with the leader's commit index.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Decides whether this manager may vote and campaign.
#[derive(Debug)]
pub(super) struct VotingEligibility {
    me: RaftId,
    /// Highest committed entry that each member is known to have had on its disk. Only in memory.
    acknowledged: Mutex<BTreeMap<RaftId, LogId>>,
    abstains: watch::Sender<bool>,
    /// Asks for a comparison of the present log with what this manager has acknowledged.
    doubt: Notify,
    /// Whether a quorum of the other managers cannot connect to this one.
    unreachable: AtomicBool,
}

impl VotingEligibility {
    pub(super) fn new(me: RaftId, lost_writes: bool) -> Self {
        Self {
            me,
            acknowledged: Mutex::default(),
            abstains: watch::Sender::new(lost_writes),
            doubt: Notify::new(),
            unreachable: AtomicBool::new(false),
        }
    }

    /// Whether this manager has lost acknowledged writes and not caught up yet.
    pub(super) fn is_abstaining(&self) -> bool {
        *self.abstains.borrow()
    }

    pub(super) fn subscribe_to_abstention(&self) -> watch::Receiver<bool> {
        self.abstains.subscribe()
    }

    pub(super) fn may_campaign(&self) -> bool {
        !self.is_abstaining() && !self.unreachable.load(Ordering::Relaxed)
    }

    pub(super) fn set_unreachable_by_peers(&self, unreachable: bool) {
        self.unreachable.store(unreachable, Ordering::Relaxed);
    }

    /// Returns the highest committed entry that a member is known to have had.
    pub(super) fn acknowledged_log_id(&self, id: RaftId) -> Option<RaftLogId> {
        self.acknowledged.lock().get(&id).map(log_id_to_proto)
    }

    /// Returns the same for all members, and forgets former ones.
    pub(super) fn acknowledged_log_ids(
        &self,
        is_member: impl Fn(&RaftId) -> bool,
    ) -> BTreeMap<RaftId, RaftLogId> {
        let mut positions = self.acknowledged.lock();
        positions.retain(|id, _| *id == self.me || is_member(id));
        let all = positions.iter();
        all.map(|(id, at)| (*id, log_id_to_proto(at))).collect()
    }

    /// Records that a member had the committed entry `at` on its disk.
    pub(super) fn record_acknowledged(&self, id: RaftId, at: LogId) {
        let mut positions = self.acknowledged.lock();
        let known = positions.entry(id).or_insert(at);
        *known = at.max(*known);
    }

    /// Abstains if this manager's log ends at `last`, before an entry that it has `acknowledged`.
    fn abstain_if_entries_lost(&self, acknowledged: LogId, last: Option<LogId>) {
        self.record_acknowledged(self.me, acknowledged);
        if Some(acknowledged) > last {
            self.abstains
                .send_if_modified(|abstains| !std::mem::replace(abstains, true));
        }
    }

    /// Takes in what a voter knows this manager to have `acknowledged`. Returns whether votes count for
    /// a request that was made with a log that ended at `last`.
    ///
    /// A request that lacks the entry may just be old: its answer can arrive after this manager has
    /// won, or followed another. So only the present log shows whether writes were lost.
    pub(super) fn may_count_votes(&self, acknowledged: Option<LogId>, last: Option<LogId>) -> bool {
        if let Some(at) = acknowledged {
            self.record_acknowledged(self.me, at);
        }
        let lacks_entries = self.own_log_position() > last;
        if lacks_entries {
            self.doubt.notify_one();
        }
        !lacks_entries && !self.is_abstaining()
    }

    /// Whether `leader` is older than the lost entries. This manager has then forgotten the vote
    /// that deposed it.
    pub(super) fn is_deposed_leader(&self, leader: &Vote) -> bool {
        let lost = self.own_log_position();
        self.is_abstaining() && lost.is_some_and(|lost| leader.leader_id < lost.leader_id)
    }

    fn own_log_position(&self) -> Option<LogId> {
        self.acknowledged.lock().get(&self.me).copied()
    }
}

impl ConsensusCore {
    /// Compares the log with the entry that another manager knows this one to have had.
    pub(super) async fn check_for_lost_entries(
        &self,
        acknowledged: Option<&RaftLogId>,
    ) -> Result<()> {
        let applied = *self.published.reached.borrow();
        let Some(at) = acknowledged
            .map(log_id_from_proto)
            .filter(|at| Some(*at) > applied)
        else {
            return Ok(());
        };
        // A sole voter has nobody to catch up with. The caller is one that a forced new cluster
        // has dropped.
        if !self
            .effective_membership()
            .await?
            .voter_ids()
            .eq([self.me.raft_id])
        {
            self.eligibility
                .abstain_if_entries_lost(at, self.vote_and_last_log_id().await?.1);
        }
        Ok(())
    }

    /// Waits until this manager has everything that is committed now.
    async fn catch_up(&self) {
        loop {
            let deadline = Instant::now() + CATCH_UP_TIMEOUT;
            if self.leadership.borrow().leader.is_none() {
                self.wait_for_leadership(deadline, |now| now.leader.is_some())
                    .await;
            } else if reads::quorum_confirmed_state(self, deadline).await.is_ok()
                && *self.published.reached.borrow() >= self.eligibility.own_log_position()
            {
                return;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Runs `work` on the store, and repeats it until it succeeds.
    async fn persist_with_retry(&self, work: fn(&Store) -> std::io::Result<()>) {
        let mut is_first = true;
        while let Some(store) = self.store.upgrade() {
            let error = match host::spawn_blocking(move || work(&store)).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(error) => consensus_stopped_error(error).message,
            };
            if std::mem::take(&mut is_first) {
                tracing::warn!(error, "cannot persist this manager's voting eligibility");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

/// Begins abstentions that voters' answers call for, and ends all of them.
pub(super) async fn run_lost_write_recovery(core: Arc<ConsensusCore>) {
    tokio::select! {
        () = check_suspected_lost_writes(&core) => {}
        () = resume_voting_when_caught_up(&core) => {}
    }
}

async fn check_suspected_lost_writes(core: &ConsensusCore) {
    loop {
        core.eligibility.doubt.notified().await;
        let own = core.eligibility.acknowledged_log_id(core.me.raft_id);
        // Fails only if consensus has stopped, and then nothing votes.
        let _ = core.check_for_lost_entries(own.as_ref()).await;
    }
}

/// Stores each abstention, so that it outlasts a restart, and ends it once this manager has caught
/// up.
async fn resume_voting_when_caught_up(core: &ConsensusCore) {
    let mut abstains = core.eligibility.subscribe_to_abstention();
    while abstains.wait_for(|abstains| *abstains).await.is_ok() {
        tracing::warn!(
            "this manager has lost acknowledged writes (damaged log or restored disk?): it will \
             not vote until it has caught up with the leader"
        );
        core.persist_with_retry(Store::record_lost_writes).await;
        core.catch_up().await;
        core.persist_with_retry(Store::flush_and_clear_lost_writes)
            .await;
        core.eligibility.abstains.send_replace(false);
        tracing::info!("this manager has caught up and is voting again");
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::consensus::types::LeaderId;

    fn entry(term: u64, index: u64) -> LogId {
        LogId::new(LeaderId::new(term, 1), index)
    }

    #[test]
    fn only_a_log_that_ends_before_an_acknowledged_entry_abstains() {
        let eligibility = VotingEligibility::new(2, false);
        eligibility.abstain_if_entries_lost(entry(3, 10), Some(entry(3, 10)));
        assert!(eligibility.may_campaign());
        assert!(!eligibility.is_deposed_leader(&Vote::new_committed(2, 1)));
        // A longer log of an older term lacks the entry too.
        eligibility.abstain_if_entries_lost(entry(3, 10), Some(entry(2, 50)));
        assert!(eligibility.is_abstaining() && !eligibility.may_campaign());
        assert!(eligibility.is_deposed_leader(&Vote::new_committed(2, 1)));
        assert!(!eligibility.is_deposed_leader(&Vote::new_committed(3, 1)));
    }

    #[test]
    fn stale_vote_response_does_not_trigger_abstention() {
        let eligibility = VotingEligibility::new(2, false);
        let (asked_with, since) = (Some(entry(1, 10)), Some(entry(2, 11)));
        assert!(eligibility.may_count_votes(asked_with, asked_with));

        assert!(!eligibility.may_count_votes(since, asked_with));
        assert!(!eligibility.may_count_votes(None, asked_with));

        assert!(eligibility.may_campaign());
        assert!(eligibility.may_count_votes(since, since));
    }

    #[test]
    fn positions_only_rise_and_are_removed_with_member() {
        let eligibility = VotingEligibility::new(2, false);
        eligibility.record_acknowledged(3, entry(3, 10));
        eligibility.record_acknowledged(3, entry(3, 4));
        assert_eq!(
            eligibility.acknowledged_log_id(3).map(|at| at.index),
            Some(10)
        );
        assert!(eligibility.acknowledged_log_ids(|id| *id != 3).is_empty());
    }
}
