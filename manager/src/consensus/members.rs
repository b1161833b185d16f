//! Membership of the Raft group. The leader adds or removes one manager at a time, and refuses a
//! change that would lose the quorum.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::raft::VoteRequest;
use skep_proto::clock::to_nanos;
use skep_proto::v1::{
    RaftAddMemberRequest, RaftHelloRequest, RaftRemoveMemberRequest, RaftStepDownRequest,
};
use skep_proto::{Code, Error, Result};

use super::convert::member_to_proto;
use super::core::{ConsensusCore, consensus_stopped_error};
use super::health::matched_log_id;
use super::network::TrafficClass;
use super::types::{LogId, Member, RaftGroupMembership, RaftId, TypeConfig, Vote};
use crate::seam::Leader;

/// Timeout for connecting back to a joining manager at its own address.
const DIAL_BACK_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause before retrying a change that collided with another one or an election.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Timeout for storing the vote with which a leader resigns.
const RESIGN_TIMEOUT: Duration = Duration::from_millis(200);
/// Timeout for one attempt to finish an interrupted change.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum lag, in log entries, at which a learner is made a voter.
const LAG_MAX: u64 = 100;

/// State of a group member, as one manager sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id of the member in the Raft group.
    pub raft_id: RaftId,
    /// Id of the member's node.
    pub node_id: String,
    /// `host:port` of the member's cluster listener.
    pub addr: String,
    /// Whether the member votes; otherwise it is a learner that is still catching up.
    pub voter: bool,
    /// Whether the member is the leader.
    pub leader: bool,
    /// Whether the manager that was asked has a connection to the member.
    pub reachable: bool,
    /// Number of log entries that the member lags behind; known only to the leader.
    pub lag: Option<u64>,
}

/// Membership change.
#[derive(Debug, Clone)]
pub(super) enum MembershipChange {
    /// Adds a voter. It must already serve at its address, because the leader connects back to it.
    Add(RaftId, Member),
    /// Removes a member.
    Remove(RaftId),
}

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

impl ConsensusCore {
    /// Returns all members, ordered by Raft id.
    pub(super) fn member_statuses(&self) -> Vec<MemberStatus> {
        let metrics = self.metrics().borrow_watched().clone();
        let leader = self.leadership.borrow().leader.clone();
        let group = metrics.membership_config.membership();
        let voters: BTreeSet<RaftId> = group.voter_ids().collect();
        group
            .nodes()
            .map(|(id, member)| MemberStatus {
                raft_id: *id,
                node_id: member.node_id.clone(),
                addr: member.addr.clone(),
                voter: voters.contains(id),
                leader: leader.as_ref().is_some_and(|leader| leader.raft_id == *id),
                reachable: self.is_connected_to(*id),
                lag: metrics
                    .replication
                    .as_ref()
                    .and_then(|all| all.get(id))
                    .map(|matched| replication_lag(metrics.last_log_index, matched.as_ref())),
            })
            .collect()
    }

    /// Changes the membership, here or through the leader. Retries for as long as the only failure
    /// is a change of leader.
    pub(super) async fn change_members(
        self: Arc<Self>,
        change: MembershipChange,
        deadline: Instant,
    ) -> Result<()> {
        let mut last = Error::unavailable("the swarm currently has no leader");
        loop {
            let led = self.wait_for_leadership(deadline, |l| l.is_self || l.leader.is_some());
            let Some(now) = led.await else {
                return Err(last);
            };
            let attempt = async {
                match &now.leader {
                    Some(leader) if !now.is_self => {
                        self.forward_membership_change(leader, &change, deadline)
                            .await
                    }
                    _ => self.change_members_as_leader(&change, deadline).await,
                }
            };
            match tokio::time::timeout_at(deadline.into(), attempt).await {
                Ok(Err(error)) if error.is_retryable() => last = error,
                Ok(answer) => return answer,
                Err(_) => return Err(last),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn forward_membership_change(
        &self,
        leader: &Leader,
        change: &MembershipChange,
        deadline: Instant,
    ) -> Result<()> {
        let (to, deadline_ns) = (leader.raft_id, remaining_ns(deadline));
        let mut client = self.peers.control_client(to, &leader.addr);
        match change {
            MembershipChange::Add(raft_id, member) => {
                let request = RaftAddMemberRequest {
                    to,
                    member: Some(member_to_proto(*raft_id, member)),
                    deadline_ns,
                };
                client.add_member(request).await?;
            }
            MembershipChange::Remove(raft_id) => {
                let request = RaftRemoveMemberRequest {
                    to,
                    raft_id: *raft_id,
                    deadline_ns,
                };
                client.remove_member(request).await?;
            }
        }
        Ok(())
    }

    /// Changes the membership as the leader, one change at a time.
    pub(super) async fn change_members_as_leader(
        &self,
        change: &MembershipChange,
        deadline: Instant,
    ) -> Result<()> {
        match change {
            MembershipChange::Add(raft_id, member) => {
                self.check_new_member_reachable(*raft_id, member).await?
            }
            MembershipChange::Remove(raft_id) if *raft_id == self.me.raft_id => {
                // This manager transfers its leadership first; the successor then removes it.
                self.check_quorum_after_removal(&self.effective_membership().await?, *raft_id)?;
                self.transfer_leadership(deadline).await?;
                return Err(Error::unavailable(
                    "only the leader can change the Raft membership",
                ));
            }
            MembershipChange::Remove(_) => {}
        }
        let busy = || {
            Error::timeout("timed out waiting for another membership change")
                .hint("a majority of the managers must be reachable: see `skep node ls`")
        };
        let turn = tokio::time::timeout_at(deadline.into(), self.changing.lock());
        let _turn = turn.await.map_err(|_| busy())?;
        loop {
            let step = async {
                match change {
                    MembershipChange::Add(raft_id, member) => {
                        self.add_voter(*raft_id, member, deadline).await
                    }
                    MembershipChange::Remove(raft_id) => self.remove_voter(*raft_id).await,
                }
            };
            match tokio::time::timeout_at(deadline.into(), step).await {
                Ok(Err(error)) if error.code() == Code::OutOfSequence => {}
                Ok(answer) => return answer,
                Err(_) => return Err(busy()),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Adds a learner, sends it all missing data, and makes it a voter once it has caught up.
    async fn add_voter(&self, raft_id: RaftId, member: &Member, deadline: Instant) -> Result<()> {
        let group = self.effective_membership().await?;
        if group.get_node(&raft_id) != Some(member) {
            let set = ChangeMembers::SetNodes([(raft_id, member.clone())].into());
            map_membership_result(self.raft.change_membership(set, true).await)?;
        }
        if group.voter_ids().any(|id| id == raft_id) {
            return Ok(());
        }
        self.wait_until_caught_up(raft_id, member, deadline).await?;
        let promote = ChangeMembers::AddVoterIds([raft_id].into());
        map_membership_result(self.raft.change_membership(promote, true).await)
    }

    async fn remove_voter(&self, raft_id: RaftId) -> Result<()> {
        let group = self.effective_membership().await?;
        if group.get_node(&raft_id).is_none() {
            return Ok(());
        }
        self.check_quorum_after_removal(&group, raft_id)?;
        let change = if group.voter_ids().any(|id| id == raft_id) {
            ChangeMembers::RemoveVoters([raft_id].into())
        } else {
            ChangeMembers::RemoveNodes([raft_id].into())
        };
        map_membership_result(self.raft.change_membership(change, false).await)
    }

    /// Returns the voters that end joint consensus, if this manager leads in it: the new ones, or the
    /// old ones if the change removes this manager, since only a successor does that.
    fn voters_after_joint_consensus(&self) -> Option<BTreeSet<RaftId>> {
        let metrics = self.metrics();
        let metrics = metrics.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config();
        if sets.len() < 2 || !metrics.state.is_leader() {
            return None;
        }
        sets.iter()
            .rfind(|voters| voters.contains(&self.me.raft_id))
            .cloned()
    }

    async fn check_new_member_reachable(&self, raft_id: RaftId, member: &Member) -> Result<()> {
        if raft_id == self.me.raft_id {
            return Ok(());
        }
        let addr = &member.addr;
        let unreachable = |why: String| {
            Error::precondition(format!(
                "the leader cannot reach the new manager at {addr}: {why}"
            ))
            .at("advertise_addr")
            .hint("use an --advertise-addr that the other managers can reach, and open its port")
        };
        let mut client = self.peers.dial(TrafficClass::Control, addr);
        let hello = tokio::time::timeout(DIAL_BACK_TIMEOUT, client.hello(RaftHelloRequest {}));
        let answer = hello
            .await
            .map_err(|_| unreachable(format!("no response within {DIAL_BACK_TIMEOUT:?}")))?
            .map_err(|status| unreachable(status.message().to_owned()))?
            .into_inner();
        if answer.raft_id != raft_id || answer.node_id != member.node_id {
            let why = format!("that address belongs to node {}", answer.node_id);
            return Err(unreachable(why));
        }
        let needed = self.published.world.load().level();
        if answer.level.max(1) < needed {
            return Err(Error::precondition(format!(
                "the new manager at {addr} runs an older version of Skep that does not support \
                 state level {needed}"
            ))
            .hint("install the same version as on the other managers, then try again"));
        }
        Ok(())
    }

    async fn wait_until_caught_up(
        &self,
        id: RaftId,
        member: &Member,
        deadline: Instant,
    ) -> Result<()> {
        let mut metrics = self.metrics();
        let caught_up = async {
            loop {
                {
                    let now = metrics.borrow_watched();
                    if now.replication.is_none() {
                        return Err(Error::unavailable("this manager is no longer the leader"));
                    }
                    if let Some(at) = matched_log_id(&now, id)
                        && replication_lag(now.last_log_index, Some(&at)) <= LAG_MAX
                    {
                        return Ok(());
                    }
                }
                if metrics.changed().await.is_err() {
                    return Err(consensus_stopped_error("shutting down"));
                }
            }
        };
        let waited = tokio::time::timeout_at(deadline.into(), caught_up).await;
        waited.unwrap_or_else(|_| {
            let addr = &member.addr;
            let text = format!("the new manager at {addr} did not catch up in time");
            Err(Error::timeout(text).hint("the manager is still catching up: try again later"))
        })
    }

    fn check_quorum_after_removal(
        &self,
        group: &RaftGroupMembership,
        leaving: RaftId,
    ) -> Result<()> {
        let mut stay: BTreeSet<RaftId> = group.voter_ids().collect();
        if !stay.remove(&leaving) {
            return Ok(());
        }
        if stay.is_empty() {
            return Err(
                Error::precondition("the last manager cannot leave the swarm")
                    .hint("`skep swarm leave --force` dissolves the swarm"),
            );
        }
        let problems = self.unhealthy_members();
        let healthy = stay.iter().filter(|id| !problems.contains_key(id)).count();
        if healthy > stay.len() / 2 {
            return Ok(());
        }
        Err(Error::precondition(format!(
            "removing this manager would break the quorum: of the {} remaining managers, \
             {healthy} are reachable and healthy",
            stay.len(),
        ))
        .hint(
            "bring the other managers back (`skep explain` shows what is wrong with them), or \
             promote others with `skep node promote`, and try again",
        ))
    }

    /// Transfers the leadership to the healthy voter with the longest log. Returns once this
    /// manager has applied the successor's first entry, because the new majority may need its vote
    /// and disk until then; at once if this manager does not lead, or is alone.
    pub(super) async fn transfer_leadership(&self, deadline: Instant) -> Result<()> {
        if !self.is_leader() {
            return Ok(());
        }
        let Some(successor) = self.choose_successor() else {
            return match self.effective_membership().await?.voter_ids().count() {
                0 | 1 => Ok(()),
                _ => Err(Error::precondition(
                    "cannot transfer leadership: no other manager is reachable and healthy",
                )),
            };
        };
        let (me, vote) = (self.me.raft_id, self.current_vote().await?);
        tracing::info!(successor, "transferring leadership");
        let triggered = self.raft.trigger().transfer_leader(successor).await;
        triggered.map_err(consensus_stopped_error)?;
        let elsewhere = self.wait_for_leadership(deadline, |now| {
            !now.is_self && now.leader.as_ref().is_some_and(|l| l.raft_id != me)
        });
        let Some(now) = elsewhere.await else {
            self.resign_leadership(vote).await?;
            return Err(Error::timeout(
                "timed out waiting for another manager to take over",
            ));
        };
        let begun = Instant::now();
        let mut reached = self.published.reached.subscribe();
        let ready = reached.wait_for(|at| at.is_some_and(|at| at.leader_id.term >= now.term));
        let ready = tokio::time::timeout_at(deadline.into(), ready).await;
        tracing::info!(
            term = now.term,
            ready = ready.is_ok(),
            after = ?begun.elapsed(),
            "leadership transferred"
        );
        Ok(())
    }

    /// Becomes a follower if this manager still leads with `vote`. Raft's leader stays idle after a
    /// transfer until it hears of a newer term, which it never does if its port is closed.
    async fn resign_leadership(&self, vote: Vote) -> Result<()> {
        let (current, last) = self.vote_and_last_log_id().await?;
        if current != vote {
            return Ok(());
        }
        // No manager has the id 0, and this vote is below that for any candidate of the next term.
        let mut request = VoteRequest::new(Vote::new(vote.leader_id.term + 1, 0), last);
        request.leadership_transfer = true;
        let voted = tokio::time::timeout(RESIGN_TIMEOUT, self.raft.vote(request)).await;
        match voted {
            Ok(Err(fatal)) => Err(consensus_stopped_error(fatal)),
            Ok(Ok(_)) | Err(_) => Ok(()),
        }
    }

    fn choose_successor(&self) -> Option<RaftId> {
        let problems = self.unhealthy_members();
        let metrics = self.metrics().borrow_watched().clone();
        let voters: BTreeSet<RaftId> = metrics.membership_config.voter_ids().collect();
        metrics
            .replication?
            .into_iter()
            .filter(|(id, _)| *id != self.me.raft_id && voters.contains(id))
            .filter(|(id, _)| !problems.contains_key(id))
            .max_by_key(|(id, matched)| (*matched, *id))
            .map(|(id, _)| id)
    }

    /// Asks the leader to transfer its leadership.
    pub(super) async fn request_step_down(&self, leader: &Leader, deadline: Instant) -> Result<()> {
        let mut client = self.peers.control_client(leader.raft_id, &leader.addr);
        let request = RaftStepDownRequest {
            to: leader.raft_id,
            deadline_ns: remaining_ns(deadline),
        };
        let asked = tokio::time::timeout_at(deadline.into(), client.step_down(request));
        match asked.await {
            Ok(answer) => Ok(answer.map(|_| ())?),
            Err(_) => Err(Error::timeout("timed out waiting for the leader")),
        }
    }
}

/// Finishes changes that were interrupted between their two steps, by a deadline or a new leader.
/// Raft stays in joint consensus until then, and needs a majority of the old voters and of the new.
pub(super) async fn finish_interrupted_membership_changes(core: Arc<ConsensusCore>) {
    let mut metrics = core.metrics();
    loop {
        if core.voters_after_joint_consensus().is_none() {
            if metrics.changed().await.is_err() {
                return;
            }
            continue;
        }
        let finish = async {
            let _turn = core.changing.lock().await;
            let Some(voters) = core.voters_after_joint_consensus() else {
                return Ok(());
            };
            tracing::info!(?voters, "finishing an interrupted membership change");
            let change = ChangeMembers::ReplaceAllVoters(voters);
            map_membership_result(core.raft.change_membership(change, false).await)
        };
        if let Ok(Err(error)) = tokio::time::timeout(FINISH_TIMEOUT, finish).await {
            tracing::debug!(%error, "cannot finish the interrupted membership change yet");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

fn map_membership_result<T>(result: Result<T, WriteError>) -> Result<()> {
    result.map(drop).map_err(|error| match error {
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
            ChangeMembershipError::InProgress(_)
            | ChangeMembershipError::UncommittedLeaderLog(_) => {
                Error::new(Code::OutOfSequence, error.to_string())
            }
            other => Error::internal(format!("invalid membership change: {other}")),
        },
        RaftError::APIError(error) => Error::unavailable(format!(
            "the leader changed during the membership change: {error}"
        )),
        RaftError::Fatal(fatal) => consensus_stopped_error(fatal),
    })
}

fn replication_lag(last: Option<u64>, matched: Option<&LogId>) -> u64 {
    let last = last.map_or(0, |index| index + 1);
    last.saturating_sub(matched.map_or(0, |id| id.index + 1))
}

fn remaining_ns(deadline: Instant) -> i64 {
    to_nanos(deadline.saturating_duration_since(Instant::now()))
}
