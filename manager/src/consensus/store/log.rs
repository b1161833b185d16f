//! Storage of the Raft log and the vote.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::Ordering;

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use prost::Message;
use rocksdb::{Direction, IteratorMode, ReadOptions};
use skep_proto::v1::RaftEntry;

use super::flusher::Flusher;
use super::meta::{put_last_purged, put_vote};
use super::{Batch, LOG, Store};
use crate::consensus::convert::{entry_from_proto, entry_to_proto, invalid_data_error};
use crate::consensus::types::{Entry, LeaderId, LogId, TypeConfig, Vote};

/// Maximum bytes of entries read for one message to another manager; the first entry is read
/// whatever its size.
const READ_BYTES_MAX: usize = 1 << 20;

/// Raft log of one manager. Clones share it.
#[derive(Debug, Clone)]
pub struct LogStore {
    store: Store,
    flusher: Flusher,
    /// Leader of the last vote that is known to be on disk.
    voted: Option<LeaderId>,
}

/// Read-only access to the log.
#[derive(Debug, Clone)]
pub struct LogReader(Store);

impl LogStore {
    pub(super) fn new(store: Store, flusher: Flusher) -> Self {
        Self {
            store,
            flusher,
            voted: None,
        }
    }
}

impl Store {
    /// Rejects a log in which entries are missing, in the middle or after the purged ones.
    pub(super) fn check_log_has_no_gaps(&self) -> io::Result<()> {
        let first = self.last_purged()?.map_or(0, |id| id.index + 1);
        for (next, item) in (first..).zip(self.log_range(first, None)?) {
            if item?.0 != next {
                return Err(invalid_data_error(format!("log entry {next} is missing")));
            }
        }
        self.last_entry()?;
        self.vote().map(|_| ())
    }

    /// Returns the entries from `start` up to `end`, still encrypted.
    fn log_range(
        &self,
        start: u64,
        end: Option<u64>,
    ) -> io::Result<impl Iterator<Item = io::Result<(u64, Box<[u8]>)>> + '_> {
        let mut options = ReadOptions::default();
        if let Some(end) = end {
            options.set_iterate_upper_bound(end.to_be_bytes());
        }
        let from = start.to_be_bytes();
        let mode = IteratorMode::From(&from, Direction::Forward);
        let iterator = self
            .db()
            .iterator_cf_opt(self.column_family(LOG)?, options, mode);
        Ok(iterator.map(|item| {
            let (key, value) = item.map_err(|error| self.to_io_error("read", error))?;
            Ok((index_from_key(&key)?, value))
        }))
    }

    pub(super) fn last_entry(&self) -> io::Result<Option<Entry>> {
        let mut backwards = self
            .db()
            .iterator_cf(self.column_family(LOG)?, IteratorMode::End);
        let Some(item) = backwards.next() else {
            return Ok(None);
        };
        let (key, value) = item.map_err(|error| self.to_io_error("read", error))?;
        self.decode_entry(&key, &value).map(Some)
    }

    /// Returns the id of the last log entry, even if it has been purged.
    pub(super) fn last_log_id(&self) -> io::Result<Option<LogId>> {
        match self.last_entry()? {
            Some(entry) => Ok(Some(entry.log_id)),
            None => self.last_purged(),
        }
    }

    fn decode_entry(&self, key: &[u8], value: &[u8]) -> io::Result<Entry> {
        let value = self.decrypt_value(LOG, key, value)?;
        let entry = RaftEntry::decode(value.as_slice())
            .map_err(|error| invalid_data_error(format!("log: {error}")))?;
        entry_from_proto(entry)
    }

    pub(super) fn read_entries(
        &self,
        start: u64,
        end: Option<u64>,
        bytes_max: usize,
    ) -> io::Result<Vec<Entry>> {
        let (mut entries, mut bytes) = (Vec::new(), 0usize);
        for item in self.log_range(start, end)? {
            let (index, value) = item?;
            bytes = bytes.saturating_add(value.len());
            if !entries.is_empty() && bytes > bytes_max {
                break;
            }
            entries.push(self.decode_entry(&index.to_be_bytes(), &value)?);
        }
        Ok(entries)
    }
}

fn index_from_key(key: &[u8]) -> io::Result<u64> {
    key.try_into()
        .map(u64::from_be_bytes)
        .map_err(|_| invalid_data_error("log entry key is not a valid index"))
}

pub(super) fn put_entry(batch: &mut Batch, entry: &Entry) {
    let key = entry.log_id.index.to_be_bytes();
    batch.put(LOG, key, entry_to_proto(entry).encode_to_vec());
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end.checked_add(1),
            Bound::Excluded(end) => Some(*end),
            Bound::Unbounded => None,
        };
        if end.is_some_and(|end| end <= start) {
            return Ok(Vec::new());
        }
        self.0.read_entries(start, end, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.0.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        if end <= start {
            return Ok(Vec::new());
        }
        self.0.read_entries(start, Some(end), READ_BYTES_MAX)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        Ok(LogState {
            last_purged_log_id: self.store.last_purged()?,
            last_log_id: self.store.last_log_id()?,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader(self.store.clone())
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let mut batch = Batch::default();
        put_vote(&mut batch, vote);
        self.store.write(batch)?;
        // The vote is already on disk. The record that a quorum granted it promises nothing, so a
        // crash may lose it. Saves two flushes per election.
        if vote.committed && self.voted == Some(vote.leader_id) {
            return Ok(());
        }
        self.voted = None;
        self.flusher.wait_until_flushed().await?;
        self.voted = Some(vote.leader_id);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut batch = Batch::default();
        for entry in entries {
            put_entry(&mut batch, &entry);
        }
        let log_bytes = &self.store.location().log_bytes;
        log_bytes.fetch_add(batch.size_bytes(), Ordering::Relaxed);
        if let Err(error) = self.store.write(batch) {
            callback.io_completed(Err(io::Error::new(error.kind(), error.to_string())));
            return Err(error);
        }
        self.flusher.notify_when_flushed(callback).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let from = last_log_id.map_or(0, |id| id.index + 1);
        let mut batch = Batch::default();
        batch.delete_range(LOG, from.to_be_bytes(), u64::MAX.to_be_bytes());
        self.store.write(batch)?;
        self.flusher.wait_until_flushed().await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // No flush is needed, because a purged entry that reappears after a crash is harmless.
        let mut batch = Batch::default();
        put_last_purged(&mut batch, &log_id);
        batch.delete_range(LOG, 0u64.to_be_bytes(), (log_id.index + 1).to_be_bytes());
        self.store.write(batch)
    }
}
