//! One RocksDB per manager with one write-ahead log: the Raft log, the vote and the applied state
//! in column families.
//!
//! Writes reach the operating system at once and the disk through one [`flusher`] thread: writes
//! that arrive during a flush share the next one (group commit). The state is written after the log
//! entries that it results from, in the same write-ahead log, so any prefix that survives a crash
//! is consistent. A [`watermark`] tells such a prefix from a log that lost flushed writes.
//!
//! Every value is encrypted when written ([`Store::write`]) and decrypted when read
//! ([`Store::decrypt_value`]); the database keys, which are ids, are not. Snapshots are encrypted files.

mod batch;
#[cfg(test)]
mod first_format;
mod flusher;
mod force;
mod log;
mod machine;
mod meta;
#[cfg(test)]
mod newer_format;
mod open;
mod recover;
#[cfg(test)]
mod recovery_tests;
mod reseal;
mod restored;
mod sealed_file;
mod sealer;
#[cfg(test)]
mod sealing_tests;
mod snapshot;
mod state;
#[cfg(test)]
mod suite;
mod watermark;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;
use rocksdb::{ColumnFamily, DB};
use tokio_util::sync::{CancellationToken, DropGuard};

use self::batch::Batch;
use self::watermark::FlushWatermark;
pub use log::LogStore;
pub use machine::{PublishedState, StateMachine};
pub(super) use open::{OpenedStore, open};
pub(super) use restored::create_store;
pub use sealed_file::EncryptedFileWriter;
pub use sealer::StoreCipher;
pub use snapshot::{SNAPSHOT_BYTES_MAX, SnapshotFile};

pub use crate::compat::consensus_store::*;
use crate::consensus::convert::invalid_data_error;
use crate::keys::ManagerKeys;

/// Log bytes since the last snapshot that trigger a new one, if entries are few but large.
const LOG_BYTES_MAX: usize = 32 << 20;

/// Column family: log entries by index, big-endian.
const LOG: &str = "log";
/// Column family: the vote, the purged log position, and the applied one with its membership.
const META: &str = "meta";
/// Column family: the state's records by table and id.
const STATE: &str = "state";
/// All column families.
const FAMILIES: [&str; 3] = [LOG, META, STATE];

/// Handle of the open database.
#[derive(Debug, Clone)]
pub struct Store {
    database: Arc<Database>,
    place: StoreLocation,
}

#[derive(Debug)]
struct Database {
    db: DB,
    /// `None` if the database is read-only.
    watermark: Option<FlushWatermark>,
    /// Dropped after `db`, so it signals that the database is closed.
    _closed: DropGuard,
}

/// Weak reference to a store, which does not keep it open.
#[derive(Debug)]
pub struct WeakStore {
    database: Weak<Database>,
    place: StoreLocation,
}

impl WeakStore {
    /// Returns the store, if it is still open.
    pub fn upgrade(&self) -> Option<Store> {
        Some(Store {
            database: self.database.upgrade()?,
            place: self.place.clone(),
        })
    }
}

/// Location and status of a store. Holding it does not keep the store open.
#[derive(Debug, Clone)]
pub struct StoreLocation {
    dir: PathBuf,
    closed: CancellationToken,
    /// Error of the first failed write. Nothing may be acknowledged after it, because the disk may
    /// not hold it.
    broken: Arc<OnceLock<String>>,
    /// Bytes of log entries appended since [`StoreLocation::reset_log_size_if_snapshot_due`] last returned true.
    log_bytes: Arc<AtomicUsize>,
    /// Held while snapshot files are put in place and removed.
    adopting: Arc<Mutex<()>>,
    sealer: StoreCipher,
}

impl StoreLocation {
    /// Returns the folder that contains the whole store.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the snapshot folder.
    pub fn snapshot_dir(&self) -> PathBuf {
        self.dir.join("snapshots")
    }

    /// Returns the encryption for everything in the store.
    pub fn sealer(&self) -> &StoreCipher {
        &self.sealer
    }

    /// Whether the log has grown enough for a new snapshot. Resets the count if so.
    pub fn reset_log_size_if_snapshot_due(&self) -> bool {
        let large = self.log_bytes.load(Ordering::Relaxed) > LOG_BYTES_MAX;
        if large {
            self.log_bytes.store(0, Ordering::Relaxed);
        }
        large
    }

    /// Waits until no handle keeps the store open. A process that exits earlier may be aborted by
    /// RocksDB's own threads.
    pub async fn wait_until_closed(&self) {
        self.closed.cancelled().await;
    }

    /// Whether the store is closed.
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Simulates a disk failure.
    #[cfg(test)]
    pub(in crate::consensus) fn simulate_write_failure(&self) {
        self.broken.get_or_init(|| "simulated failure".to_owned());
    }
}

/// Returns the associated data of a value's encryption. It binds the value to its key and column
/// family, so that a copy elsewhere cannot be decrypted.
fn aead_associated_data(family: &str, key: &[u8]) -> Vec<u8> {
    [family.as_bytes(), b"/", key].concat()
}

fn describe_key(family: &str, key: &[u8]) -> String {
    match <[u8; 8]>::try_from(key) {
        Ok(index) if family == LOG => format!("log entry {}", u64::from_be_bytes(index)),
        _ => format!("{family} record {}", String::from_utf8_lossy(key)),
    }
}

impl Store {
    fn new(
        db: DB,
        watermark: Option<FlushWatermark>,
        dir: PathBuf,
        keys: Arc<ManagerKeys>,
    ) -> Self {
        let closed = CancellationToken::new();
        Self {
            database: Arc::new(Database {
                db,
                watermark,
                _closed: closed.clone().drop_guard(),
            }),
            place: StoreLocation {
                dir,
                closed,
                broken: Arc::default(),
                log_bytes: Arc::default(),
                adopting: Arc::default(),
                sealer: StoreCipher::new(keys),
            },
        }
    }

    /// Returns a weak reference to the store.
    pub fn downgrade(&self) -> WeakStore {
        WeakStore {
            database: Arc::downgrade(&self.database),
            place: self.place.clone(),
        }
    }

    /// Returns the store's location, which does not keep it open.
    pub fn location(&self) -> &StoreLocation {
        &self.place
    }

    fn db(&self) -> &DB {
        &self.database.db
    }

    fn column_family(&self, name: &str) -> io::Result<&ColumnFamily> {
        self.db().cf_handle(name).ok_or_else(|| {
            let dir = self.place.dir.display();
            let text = format!("column family {name} is missing in {dir}");
            io::Error::new(io::ErrorKind::NotFound, text)
        })
    }

    /// Encrypts and writes a batch without a flush. It is readable on return.
    fn write(&self, batch: Batch) -> io::Result<()> {
        self.check_no_write_failure()?;
        // Held until the write is done, so that nothing is encrypted with an old key after the
        // re-encryption has finished.
        let _sealing = self.place.sealer.lock_shared();
        let batch = batch.encrypt(self)?;
        self.db()
            .write(batch)
            .map_err(|error| self.record_write_failure("write to", error))
    }

    /// Decrypts the value stored under `key`.
    fn decrypt_value(&self, family: &str, key: &[u8], value: &[u8]) -> io::Result<Vec<u8>> {
        self.place
            .sealer
            .decrypt(&aead_associated_data(family, key), value)
            .map_err(|why| invalid_data_error(format!("{} {why}", describe_key(family, key))))
    }

    fn flush(&self) -> io::Result<()> {
        self.check_no_write_failure()?;
        let sequence = self.db().latest_sequence_number();
        self.db()
            .flush_wal(true)
            .map_err(|error| self.record_write_failure("flush", error))?;
        // The writes are safe even if the watermark stays behind.
        if let Some(watermark) = &self.database.watermark
            && let Err(error) = watermark.set(sequence)
        {
            tracing::debug!(%error, "cannot record the last flushed sequence number of the Raft store");
        }
        Ok(())
    }

    fn check_no_write_failure(&self) -> io::Result<()> {
        if let Some(cause) = self.place.broken.get() {
            let dir = self.place.dir.display();
            let text = format!("an earlier write to {dir} failed: {cause}");
            return Err(io::Error::other(text));
        }
        Ok(())
    }

    fn record_write_failure(&self, verb: &str, error: rocksdb::Error) -> io::Error {
        self.place.broken.get_or_init(|| error.to_string());
        self.to_io_error(verb, error)
    }

    fn to_io_error(&self, verb: &str, error: rocksdb::Error) -> io::Error {
        let dir = self.place.dir.display();
        io::Error::other(format!("cannot {verb} {dir}: {error}"))
    }
}
