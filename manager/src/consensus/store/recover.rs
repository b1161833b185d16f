//! Brings the state, the log and the newest snapshot back in line when a store is opened. They are
//! written one after the other, and a crash may come between any two of them.

use std::io;

use openraft::EntryPayload;
use skep_core::state::World;

use super::meta::{put_last_applied, put_last_purged, put_vote};
use super::state::put_full_state;
use super::{Batch, LOG, SnapshotFile, Store};
use crate::consensus::types::{SnapshotMeta, Vote};

impl Store {
    /// Durably replaces the state with that of a verified snapshot, and returns it.
    pub(super) fn install_snapshot(
        &self,
        at: &SnapshotMeta,
        snapshot: &SnapshotFile,
    ) -> io::Result<World> {
        let world = snapshot.read_state()?;
        let mut batch = Batch::default();
        put_full_state(&mut batch, &world);
        put_last_applied(&mut batch, at);
        self.record_schema_level(&world)?;
        self.write(batch)?;
        self.flush()?;
        Ok(world)
    }

    /// Completes an interrupted snapshot installation. Returns `snapshot` unless the log no longer
    /// continues it, in which case Raft builds a new one as it starts.
    pub(super) fn recover(
        &self,
        snapshot: Option<(SnapshotMeta, SnapshotFile)>,
    ) -> io::Result<Option<(SnapshotMeta, SnapshotFile)>> {
        if let Some((at, file)) = &snapshot
            && at.last_log_id > self.last_applied()?.last_log_id
        {
            self.install_snapshot(at, file)?;
        }
        self.drop_superseded_log()?;
        let purged = self.last_purged()?;
        Ok(snapshot.filter(|(at, _)| at.last_log_id >= purged))
    }

    /// Drops a log that does not lead to the state, which therefore came from a snapshot.
    fn drop_superseded_log(&self) -> io::Result<()> {
        let Some(applied) = self.last_applied()?.last_log_id else {
            return Ok(());
        };
        let logged = self.read_entries(applied.index, Some(applied.index + 1), usize::MAX)?;
        if Some(applied) <= self.last_purged()?
            || logged.iter().any(|entry| entry.log_id == applied)
        {
            return Ok(());
        }
        let mut batch = Batch::default();
        batch.delete_range(LOG, 0u64.to_be_bytes(), u64::MAX.to_be_bytes());
        put_last_purged(&mut batch, &applied);
        // Raft expects a vote that is not older than the log.
        let leader = applied.leader_id;
        if self.vote()?.is_none_or(|vote| vote.leader_id < leader) {
            put_vote(&mut batch, &Vote::new(leader.term, leader.node_id));
        }
        self.write(batch)?;
        self.flush()
    }

    /// Whether the newest stored membership has a voter besides this manager.
    pub(super) fn has_other_voters(&self) -> io::Result<bool> {
        let Some(me) = self.stored_raft_id()? else {
            return Ok(false);
        };
        let applied = self.last_applied()?;
        let next = applied.last_log_id.map_or(0, |id| id.index + 1);
        let mut group = applied.last_membership.membership().clone();
        for entry in self.read_entries(next, None, usize::MAX)? {
            if let EntryPayload::Membership(newer) = entry.payload {
                group = newer;
            }
        }
        Ok(group.voter_ids().any(|voter| voter != me))
    }
}
