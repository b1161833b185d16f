//! Single values of a store: identity, vote and log positions.

use std::io;

use prost::Message;
use skep_proto::v1::{RaftLinkBeat, RaftLogId, RaftSnapshotHeader, RaftVote};

use super::{Batch, META, Store};
use crate::consensus::convert::{
    invalid_data_error, log_id_from_proto, log_id_to_proto, snapshot_meta_from_proto,
    snapshot_meta_to_proto, vote_from_proto, vote_to_proto,
};
use crate::consensus::types::{LogId, RaftId, SnapshotMeta, Vote};

const ME: &[u8] = b"me";
const VOTE: &[u8] = b"vote";
const PURGED: &[u8] = b"purged";
const APPLIED: &[u8] = b"applied";

impl Store {
    /// Returns this manager's Raft id; stores `proposed` if there is none yet.
    pub(in crate::consensus) fn load_or_init_raft_id(
        &self,
        proposed: RaftId,
    ) -> io::Result<RaftId> {
        if let Some(me) = self.stored_raft_id()? {
            return Ok(me);
        }
        let me = RaftLinkBeat {
            raft_id: proposed,
            ..RaftLinkBeat::default()
        };
        let mut batch = Batch::default();
        batch.put(META, ME, me.encode_to_vec());
        self.write(batch)?;
        self.flush()?;
        Ok(proposed)
    }

    pub(super) fn stored_raft_id(&self) -> io::Result<Option<RaftId>> {
        Ok(self.read_meta::<RaftLinkBeat>(ME)?.map(|me| me.raft_id))
    }

    pub(super) fn vote(&self) -> io::Result<Option<Vote>> {
        let vote = self.read_meta::<RaftVote>(VOTE)?;
        Ok(vote.as_ref().map(vote_from_proto))
    }

    /// Returns the id of the last purged log entry, which a snapshot covers.
    pub(super) fn last_purged(&self) -> io::Result<Option<LogId>> {
        let purged = self.read_meta::<RaftLogId>(PURGED)?;
        Ok(purged.as_ref().map(log_id_from_proto))
    }

    /// Returns the log position and membership that the stored state corresponds to.
    pub(super) fn last_applied(&self) -> io::Result<SnapshotMeta> {
        match self.read_meta::<RaftSnapshotHeader>(APPLIED)? {
            Some(header) => snapshot_meta_from_proto(header),
            None => Ok(SnapshotMeta::default()),
        }
    }

    fn read_meta<M: Message + Default>(&self, key: &[u8]) -> io::Result<Option<M>> {
        let value = self.db().get_pinned_cf(self.column_family(META)?, key);
        let Some(sealed) = value.map_err(|error| self.to_io_error("read", error))? else {
            return Ok(None);
        };
        let bytes = self.decrypt_value(META, key, &sealed)?;
        M::decode(bytes.as_slice()).map(Some).map_err(|error| {
            invalid_data_error(format!("{}: {error}", String::from_utf8_lossy(key)))
        })
    }
}

pub(super) fn put_vote(batch: &mut Batch, vote: &Vote) {
    batch.put(META, VOTE, vote_to_proto(vote).encode_to_vec());
}

pub(super) fn put_last_purged(batch: &mut Batch, log_id: &LogId) {
    batch.put(META, PURGED, log_id_to_proto(log_id).encode_to_vec());
}

pub(super) fn put_last_applied(batch: &mut Batch, applied: &SnapshotMeta) {
    batch.put(
        META,
        APPLIED,
        snapshot_meta_to_proto(applied).encode_to_vec(),
    );
}
