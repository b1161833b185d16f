//! Recovery from a lost quorum: makes the surviving manager the only member of its Raft group.

use std::io;

use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::vote::RaftLeaderId;
use skep_proto::clock::now_ns;

use super::log::put_entry;
use super::meta::put_vote;
use super::{Batch, Store};
use crate::consensus::convert::single_member_membership;
use crate::consensus::types::{Entry, LeaderId, LogId, Member, RaftId, Vote};
use crate::identity::next_unused_raft_term;

/// Maximum by which a worker's report raises the term, so that a false one cannot exhaust the terms.
const REPORTED_LEAD_MAX: u64 = 1 << 40;

impl Store {
    /// Appends, in a term above all known ones, a membership entry with this manager as the only
    /// member. After that it elects itself and commits everything in its log. Only for a store on
    /// which no Raft is running. `reported`: the newest term that a worker has reported.
    pub(in crate::consensus) fn force_single_member(
        &self,
        me: RaftId,
        member: Member,
        reported: u64,
    ) -> io::Result<()> {
        let (last, vote) = (self.last_log_id()?, self.vote()?);
        let Some(last) = last else {
            return Err(io::Error::new(
                io::ErrorKind::NotFound,
                "no swarm state found on this disk: start without --force-new-cluster",
            ));
        };
        let voted = vote.map_or(0, |vote| vote.leader_id.term);
        let own = last.leader_id.term.max(voted);
        // Workers that have not called yet may know a newer term too.
        let known = reported.clamp(own, own.saturating_add(REPORTED_LEAD_MAX));
        let term = next_unused_raft_term(known, now_ns());
        let group = single_member_membership(me, member)?;
        let at = LogId::new(LeaderId::new(term, me), last.index + 1);
        let mut batch = Batch::default();
        put_entry(&mut batch, &Entry::new(at, EntryPayload::Membership(group)));
        put_vote(&mut batch, &Vote::new(term, me));
        self.write(batch)?;
        self.flush()?;
        // From here on, this log is the swarm's history, whatever it has lost.
        self.location().clear_lost_writes()
    }
}
