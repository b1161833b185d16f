//! Converts between openraft's types and those on the wire and on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::entry::RaftEntry as _;
use openraft::raft::{AppendEntriesRequest, StreamAppendError};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership};
use skep_proto::v1::{
    RaftAppend, RaftAppended, RaftEntry, RaftLogId, RaftMatched, RaftMember, RaftMembership,
    RaftSnapshotHeader, RaftVote, RaftVoters, raft_appended, raft_entry,
};

use super::types::{
    Entry, LeaderId, LogId, Member, Proposal, RaftGroupMembership, RaftId, SnapshotMeta,
    StoredGroupMembership, TypeConfig, Vote,
};

/// Result of an append request.
pub(super) type AppendResult = Result<Option<LogId>, StreamAppendError<TypeConfig>>;

pub(super) fn log_id_to_proto(id: &LogId) -> RaftLogId {
    RaftLogId {
        term: id.leader_id.term,
        leader: id.leader_id.node_id,
        index: id.index,
    }
}

pub(super) fn log_id_from_proto(id: &RaftLogId) -> LogId {
    LogId::new(LeaderId::new(id.term, id.leader), id.index)
}

pub(super) fn vote_to_proto(vote: &Vote) -> RaftVote {
    RaftVote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub(super) fn vote_from_proto(vote: &RaftVote) -> Vote {
    Vote {
        leader_id: LeaderId::new(vote.term, vote.node),
        committed: vote.committed,
    }
}

pub(super) fn member_to_proto(raft_id: RaftId, member: &Member) -> RaftMember {
    RaftMember {
        raft_id,
        node_id: member.node_id.clone(),
        addr: member.addr.clone(),
    }
}

pub(super) fn member_from_proto(member: RaftMember) -> (RaftId, Member) {
    let (node_id, addr) = (member.node_id, member.addr);
    (member.raft_id, Member { node_id, addr })
}

pub(super) fn membership_to_proto(group: &RaftGroupMembership) -> RaftMembership {
    let voters = group.get_joint_config().iter().map(|voters| RaftVoters {
        raft_ids: voters.iter().copied().collect(),
    });
    let members = group.nodes().map(|(id, node)| member_to_proto(*id, node));
    RaftMembership {
        voters: voters.collect(),
        members: members.collect(),
    }
}

pub(super) fn membership_from_proto(group: RaftMembership) -> io::Result<RaftGroupMembership> {
    let voters = group.voters.into_iter();
    let voters: Vec<BTreeSet<RaftId>> = voters.map(|v| v.raft_ids.into_iter().collect()).collect();
    let members: BTreeMap<_, _> = group.members.into_iter().map(member_from_proto).collect();
    if voters.is_empty() && members.is_empty() {
        return Ok(RaftGroupMembership::default());
    }
    Membership::new(voters, members)
        .map_err(|error| invalid_data_error(format!("membership: {error}")))
}

/// Returns the membership of a group with only this member.
pub(super) fn single_member_membership(
    id: RaftId,
    member: Member,
) -> io::Result<RaftGroupMembership> {
    Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, member)]))
        .map_err(io::Error::other)
}

pub(super) fn entry_to_proto(entry: &Entry) -> RaftEntry {
    RaftEntry {
        log_id: Some(log_id_to_proto(&entry.log_id)),
        payload: match &entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(proposal) => {
                Some(raft_entry::Payload::Transaction(proposal.0.clone()))
            }
            EntryPayload::Membership(group) => {
                Some(raft_entry::Payload::Membership(membership_to_proto(group)))
            }
        },
    }
}

pub(super) fn entry_from_proto(entry: RaftEntry) -> io::Result<Entry> {
    let Some(log_id) = entry.log_id.as_ref().map(log_id_from_proto) else {
        return Err(invalid_data_error("Raft log entry has no log id"));
    };
    let payload = match entry.payload {
        None => EntryPayload::Blank,
        Some(raft_entry::Payload::Transaction(bytes)) => EntryPayload::Normal(Proposal(bytes)),
        Some(raft_entry::Payload::Membership(group)) => {
            EntryPayload::Membership(membership_from_proto(group)?)
        }
    };
    Ok(Entry::new(log_id, payload))
}

pub(super) fn append_to_proto(
    to: RaftId,
    request: &AppendEntriesRequest<TypeConfig>,
) -> RaftAppend {
    RaftAppend {
        to,
        vote: Some(vote_to_proto(&request.vote)),
        prev: request.prev_log_id.as_ref().map(log_id_to_proto),
        entries: request.entries.iter().map(entry_to_proto).collect(),
        commit: request.leader_commit.as_ref().map(log_id_to_proto),
    }
}

pub(super) fn append_from_proto(
    request: RaftAppend,
) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let entries = request.entries.into_iter().map(entry_from_proto);
    Ok(AppendEntriesRequest {
        vote: require_vote(request.vote.as_ref())?,
        prev_log_id: request.prev.as_ref().map(log_id_from_proto),
        entries: entries.collect::<io::Result<_>>()?,
        leader_commit: request.commit.as_ref().map(log_id_from_proto),
    })
}

pub(super) fn append_result_to_proto(result: &AppendResult) -> RaftAppended {
    let result = match result {
        Ok(log_id) => raft_appended::Result::Matched(RaftMatched {
            log_id: log_id.as_ref().map(log_id_to_proto),
        }),
        Err(StreamAppendError::Conflict(log_id)) => {
            raft_appended::Result::Conflict(log_id_to_proto(log_id))
        }
        Err(StreamAppendError::HigherVote(vote)) => {
            raft_appended::Result::HigherVote(vote_to_proto(vote))
        }
    };
    RaftAppended {
        result: Some(result),
    }
}

pub(super) fn append_result_from_proto(answer: &RaftAppended) -> io::Result<AppendResult> {
    match &answer.result {
        Some(raft_appended::Result::Matched(matched)) => {
            Ok(Ok(matched.log_id.as_ref().map(log_id_from_proto)))
        }
        Some(raft_appended::Result::Conflict(log_id)) => {
            Ok(Err(StreamAppendError::Conflict(log_id_from_proto(log_id))))
        }
        Some(raft_appended::Result::HigherVote(vote)) => {
            Ok(Err(StreamAppendError::HigherVote(vote_from_proto(vote))))
        }
        None => Err(invalid_data_error("Raft append response has no result")),
    }
}

pub(super) fn snapshot_meta_to_proto(meta: &SnapshotMeta) -> RaftSnapshotHeader {
    RaftSnapshotHeader {
        last: meta.last_log_id.as_ref().map(log_id_to_proto),
        membership_at: meta.last_membership.log_id().as_ref().map(log_id_to_proto),
        membership: Some(membership_to_proto(meta.last_membership.membership())),
    }
}

pub(super) fn snapshot_meta_from_proto(header: RaftSnapshotHeader) -> io::Result<SnapshotMeta> {
    let group = membership_from_proto(header.membership.unwrap_or_default())?;
    let at = header.membership_at.as_ref().map(log_id_from_proto);
    Ok(SnapshotMeta {
        last_log_id: header.last.as_ref().map(log_id_from_proto),
        last_membership: StoredGroupMembership::new(at, group),
    })
}

pub(super) fn require_vote(vote: Option<&RaftVote>) -> io::Result<Vote> {
    vote.map(vote_from_proto)
        .ok_or_else(|| invalid_data_error("Raft message has no vote"))
}

pub(super) fn invalid_data_error(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_kind_round_trips() {
        let group = Membership::new(
            vec![BTreeSet::from([1, 2])],
            BTreeMap::from([
                (
                    1,
                    Member {
                        node_id: "a".into(),
                        addr: "10.0.0.1:2377".into(),
                    },
                ),
                (2, Member::default()),
                (3, Member::default()),
            ]),
        )
        .unwrap();
        let at = LogId::new(LeaderId::new(3, 9), 17);
        for payload in [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal(vec![1, 2, 3].into())),
            EntryPayload::Membership(group),
        ] {
            let entry = Entry::new(at, payload);
            assert_eq!(entry_from_proto(entry_to_proto(&entry)).unwrap(), entry);
        }
    }

    #[test]
    fn entry_without_log_id_is_rejected() {
        let error = entry_from_proto(RaftEntry::default()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
