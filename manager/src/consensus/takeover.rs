//! Replaces a leader whose process died, without waiting for election timeouts.
//!
//! A manager that sees that the leader is gone asks the other voters whether they see the same, and
//! for their vote and last log id. If a quorum agrees, the one with the longest log (of equals the
//! one with the highest id) starts an election that ignores the dead leader's lease; voters allow
//! it only on their own evidence. The next ones in that order wait a little and act only if no
//! other has. A leader that merely fell silent is left to the election timeouts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::TransferLeaderRequest;
use skep_proto::v1::RaftEvidenceRequest;

use super::convert::{log_id_from_proto, vote_from_proto};
use super::core::{ConsensusCore, is_quorum};
use super::types::{LogId, Member, RaftId, Vote};

/// Timeout for the other voters' answers.
const ASK_TIMEOUT: Duration = Duration::from_millis(150);
/// Additional wait for the remaining answers once a quorum has answered.
const STRAGGLERS: Duration = Duration::from_millis(8);
/// Election delay per better candidate. Has to cover two disk flushes and a round trip.
const STAGGER: Duration = Duration::from_millis(25);
/// Pause before the voters are asked again, while no quorum agrees.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Maximum attempts to find a quorum that agrees, per dead leader.
const ASKED_MAX: usize = 4;
/// Maximum takeover elections within [`RATE_SPAN`] (rate limit); more would only disturb.
const RATE_MAX: usize = 5;
const RATE_SPAN: Duration = Duration::from_secs(5);

/// Watches for a dead leader until consensus stops.
pub(super) async fn watch_for_dead_leader(core: Arc<ConsensusCore>) {
    let mut seen = core.evidence.watch();
    let mut recent = VecDeque::new();
    let mut asked = (Vote::new(0, 0), 0);
    loop {
        let again = match core.vote_and_last_log_id().await {
            Ok((vote, _)) if is_leader_dead(&core, &vote) => {
                if asked.0 != vote {
                    asked = (vote, 0);
                }
                asked.1 += 1;
                asked.1 <= ASKED_MAX && !replace_dead_leader(&core, vote, &mut recent).await
            }
            Ok(_) => false,
            Err(_) => return,
        };
        tokio::select! {
            changed = seen.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_PAUSE), if again => {}
            () = core.stop.cancelled() => return,
        }
    }
}

fn is_leader_dead(core: &ConsensusCore, vote: &Vote) -> bool {
    let leader = vote.leader_id.node_id;
    vote.committed && leader != core.me.raft_id && core.evidence.is_confirmed_dead(leader)
}

/// Last log id and Raft id of a voter; the greatest should lead.
type CandidateRank = (Option<LogId>, RaftId);

/// Replaces the dead leader of `vote`, or leaves that to a voter ahead of this one. `false`: not
/// enough others confirm the failure yet.
async fn replace_dead_leader(
    core: &ConsensusCore,
    vote: Vote,
    recent: &mut VecDeque<Instant>,
) -> bool {
    let (Ok(group), Ok((current, last))) = (
        core.effective_membership().await,
        core.vote_and_last_log_id().await,
    ) else {
        return true;
    };
    let (me, leader) = (core.me.raft_id, vote.leader_id.node_id);
    let is_voter = |id: RaftId| group.voter_ids().any(|voter| voter == id);
    let is_eligible = is_voter(me) && core.eligibility.may_campaign();
    if current != vote || !is_eligible {
        return true;
    }
    let started = Instant::now();
    let mut asked: FuturesUnordered<_> = group
        .nodes()
        .filter(|(id, _)| **id != me && **id != leader && is_voter(**id))
        .map(|(id, member)| ask_voter_if_leader_dead(core, *id, member, leader))
        .collect();
    let is_majority =
        |ranks: &[CandidateRank]| is_quorum(&group, |id| ranks.iter().any(|rank| rank.1 == id));
    let mut agreeing: Vec<CandidateRank> = vec![(last, me)];
    let mut campaigns = false;
    let mut until = started + ASK_TIMEOUT;
    while let Ok(Some(answer)) = tokio::time::timeout_at(until.into(), asked.next()).await {
        let Some((rank, their_vote)) = answer else {
            continue;
        };
        campaigns |= their_vote > vote;
        agreeing.push(rank);
        if is_majority(&agreeing) {
            until = until.min(Instant::now() + STRAGGLERS);
        }
    }
    if campaigns {
        // Another voter already campaigns; its election will reach this one.
        return true;
    }
    if !is_majority(&agreeing) {
        return false;
    }
    let before_us = agreeing.iter().filter(|other| **other > (last, me)).count();
    let turn = STAGGER.saturating_mul(u32::try_from(before_us).unwrap_or(u32::MAX));
    tokio::time::sleep(turn).await;
    match core.vote_and_last_log_id().await {
        Ok((now, _)) if now == vote && is_leader_dead(core, &vote) => {}
        _ => return true,
    }
    while recent.front().is_some_and(|at| at.elapsed() > RATE_SPAN) {
        recent.pop_front();
    }
    if recent.len() >= RATE_MAX {
        tracing::warn!(
            leader,
            "repeated leader failures: waiting for the election timeout instead of failing over \
             immediately"
        );
        return true;
    }
    recent.push_back(Instant::now());
    tracing::info!(
        leader,
        term = vote.leader_id.term,
        asking = ?started.elapsed(),
        "the leader's process has exited: starting an election"
    );
    let request = TransferLeaderRequest::new(vote, me, last);
    match core.raft.handle_transfer_leader(request).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::info!(%error, "another election has already started"),
        Err(error) => tracing::warn!(%error, "cannot start an election"),
    }
    true
}

/// Returns a voter's state, if it also sees that `leader` is gone.
async fn ask_voter_if_leader_dead(
    core: &ConsensusCore,
    id: RaftId,
    member: &Member,
    leader: RaftId,
) -> Option<(CandidateRank, Vote)> {
    let mut client = core.peers.control_client(id, &member.addr);
    let question = client.evidence(RaftEvidenceRequest { to: id, leader });
    let answer = tokio::time::timeout(ASK_TIMEOUT, question).await.ok()?;
    let answer = answer.ok()?.into_inner();
    let vote = answer.vote.as_ref().map(vote_from_proto)?;
    let last = answer.last.as_ref().map(log_id_from_proto);
    answer.gone.then_some(((last, id), vote))
}
