//! Detects the loss of acknowledged writes. RocksDB cannot tell a damaged or shortened write-ahead
//! log from one that a crash tore, so a file beside the database records how far it was flushed.
//!
//! The watermark is RocksDB's sequence number as of before the last flush. It is overwritten in
//! place after the flush and not synced itself: it may lag behind the disk, but is never ahead.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::{Store, StoreLocation};

/// File with the sequence number and, as its checksum, the number's complement.
const WATERMARK: &str = "watermark";
/// Empty file that exists from the detection of a loss until the manager has made up for it.
const LOST_WRITES: &str = "lost-writes";

/// The open watermark file.
#[derive(Debug)]
pub(super) struct FlushWatermark(File);

impl FlushWatermark {
    /// Returns the sequence number that the database in `dir` has reached at least: 0 if the file
    /// is torn, and `None` without a file.
    pub fn read(dir: &Path) -> io::Result<Option<u64>> {
        let bytes = match fs::read(dir.join(WATERMARK)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read?,
        };
        let sequence = bytes.first_chunk().map_or(0, |b| u64::from_be_bytes(*b));
        let is_intact = bytes.starts_with(&encode_watermark(sequence));
        Ok(Some(if is_intact { sequence } else { 0 }))
    }

    /// Opens or creates the file, and durably sets it to `sequence`.
    pub fn reset(dir: &Path, sequence: u64) -> io::Result<Self> {
        let watermark = Self(open_or_create(&dir.join(WATERMARK))?);
        watermark.set(sequence)?;
        watermark.0.sync_all()?;
        File::open(dir)?.sync_all()?;
        Ok(watermark)
    }

    /// Records that everything up to `sequence` is on disk.
    pub fn set(&self, sequence: u64) -> io::Result<()> {
        self.0.write_all_at(&encode_watermark(sequence), 0)
    }
}

fn encode_watermark(sequence: u64) -> Vec<u8> {
    [sequence.to_be_bytes(), (!sequence).to_be_bytes()].concat()
}

fn open_or_create(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).open(path)
}

/// Whether the store in `dir` has lost acknowledged writes and not yet made up for them.
pub(super) fn has_lost_writes(dir: &Path) -> io::Result<bool> {
    dir.join(LOST_WRITES).try_exists()
}

/// Durably records that the store in `dir` has lost acknowledged writes.
pub(super) fn record_lost_writes(dir: &Path) -> io::Result<()> {
    open_or_create(&dir.join(LOST_WRITES))?.sync_all()?;
    File::open(dir)?.sync_all()
}

impl Store {
    /// Durably records that acknowledged writes are missing. Blocks.
    pub(in crate::consensus) fn record_lost_writes(&self) -> io::Result<()> {
        record_lost_writes(self.location().dir())
    }

    /// Flushes the writes that make up for the lost ones, and then forgets the loss. Blocks.
    pub(in crate::consensus) fn flush_and_clear_lost_writes(&self) -> io::Result<()> {
        self.flush()?;
        self.location().clear_lost_writes()
    }
}

impl StoreLocation {
    /// Durably records that no acknowledged write is missing any more. Blocks.
    pub(in crate::consensus) fn clear_lost_writes(&self) -> io::Result<()> {
        match fs::remove_file(self.dir.join(LOST_WRITES)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| File::open(&self.dir)?.sync_all()),
        }
    }
}
