//! Opens a store, with clear errors when that fails.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode,
    LogLevel, Options,
};
use skep_proto::format::DataDirFormat;
use skep_proto::{Error, Result};

use super::flusher::Flusher;
use super::machine::PublishedState;
use super::watermark::{self, FlushWatermark};
use super::{FAMILIES, LogStore, StateMachine, Store, snapshot};
use crate::keys::ManagerKeys;

/// Size of the block cache, bytes. Small, because the state is in memory anyway.
const CACHE_BYTES: usize = 2 << 20;
/// Size of a column family's write buffer, bytes.
const WRITE_BUFFER_BYTES: usize = 2 << 20;
/// Maximum files that RocksDB keeps open.
const OPEN_FILES_MAX: i32 = 64;
/// Size of the write-ahead log beyond which it is recycled, bytes.
const WAL_BYTES_MAX: u64 = 16 << 20;

/// Format of the folder. Format 1: the database `db` with the [`FAMILIES`], and `snapshots`.
const FORMAT: DataDirFormat = DataDirFormat {
    name: "manager",
    steps: &[],
};

/// An open store: its log and its state machine, to be owned by Raft.
pub struct OpenedStore {
    /// The database. It closes only after this handle is dropped.
    pub store: Store,
    /// The Raft log.
    pub log: LogStore,
    /// The state machine, with the state loaded.
    pub machine: StateMachine,
    /// Whether writes are missing that this manager acknowledged, log entries or votes. Stays set
    /// across restarts until [`super::StoreLocation::clear_lost_writes`].
    pub lost_writes: bool,
}

/// Opens the store in `dir`, or creates one, and loads the state from it. Blocks; errors name the
/// folder and the remedy.
///
/// Before anything is read, all data not encrypted with the newest of `keys` is re-encrypted: a
/// store of a version without encryption, or one whose key rotation was interrupted.
///
/// A store that lost acknowledged writes opens only if another voter has them, or by `force`.
pub fn open(
    dir: &Path,
    keys: Arc<ManagerKeys>,
    published: Arc<PublishedState>,
    force: bool,
) -> Result<OpenedStore> {
    let store = open_database(dir, keys, force)?;
    let unusable = |what: &str, error: io::Error| unusable_store_error(dir, what, &error);
    // An error with its own remedy is passed on, because data of a newer version must not be given up.
    let unreadable = |what: &str, error: io::Error| {
        let own = error.downcast::<Error>();
        own.unwrap_or_else(|error| unusable(what, error))
    };
    store
        .reencrypt_all(&|| false)
        .map_err(|error| unusable("re-encryption with the newest key failed", error))?;
    let snapshot = snapshot::find_latest(store.location())
        .map_err(|error| unreadable("the Raft snapshots cannot be read", error))?;
    store
        .check_log_has_no_gaps()
        .map_err(|error| unusable("the Raft log cannot be read", error))?;
    let snapshot = store.recover(snapshot).map_err(|error| {
        let what = "the stored state cannot be reconciled with the Raft log";
        unreadable(what, error)
    })?;
    let lost_writes =
        watermark::has_lost_writes(dir).map_err(|error| unwritable_store_error(dir, &error))?;
    if lost_writes && !force {
        check_lost_writes_recoverable(&store)?;
    }
    let machine = StateMachine::load(store.clone(), published, snapshot)
        .map_err(|error| unusable("the stored state cannot be read", error))?;
    let flusher = Flusher::start(store.clone()).map_err(|error| {
        Error::internal(format!("cannot start the disk flushing thread: {error}"))
    })?;
    Ok(OpenedStore {
        log: LogStore::new(store.clone(), flusher),
        store,
        machine,
        lost_writes,
    })
}

pub(super) fn open_database(dir: &Path, keys: Arc<ManagerKeys>, force: bool) -> Result<Store> {
    FORMAT.open(dir)?;
    let unwritable = |error: io::Error| unwritable_store_error(dir, &error);
    fs::create_dir_all(dir.join("snapshots")).map_err(unwritable)?;
    let path = dir.join("db");
    let refused = |error: rocksdb::Error| database_open_error(dir, &path, &error);
    let families =
        || FAMILIES.map(|name| ColumnFamilyDescriptor::new(name, column_family_options()));
    let flushed = FlushWatermark::read(dir).map_err(unwritable)?;
    let mut options = database_options();
    // With a watermark, replay may stop at the first bad record, because it shows whether that
    // record was flushed. Without one, only a last record that is cut short can be taken for torn.
    options.set_wal_recovery_mode(if flushed.is_some() || force {
        DBRecoveryMode::PointInTime
    } else {
        DBRecoveryMode::TolerateCorruptedTailRecords
    });
    if let Some(flushed) = flushed.filter(|sequence| *sequence > 0) {
        // Read-only first, because opening for writes replaces the write-ahead log.
        let db = DB::open_cf_descriptors_read_only(&options, &path, families(), false)
            .map_err(refused)?;
        if db.latest_sequence_number() < flushed {
            if !force {
                check_lost_writes_recoverable(&Store::new(db, None, dir.to_owned(), keys.clone()))?;
            }
            watermark::record_lost_writes(dir).map_err(unwritable)?;
        }
    }
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let db = DB::open_cf_descriptors(&options, &path, families()).map_err(refused)?;
    // Opening has flushed everything that it recovered.
    let watermark = FlushWatermark::reset(dir, db.latest_sequence_number()).map_err(unwritable)?;
    Ok(Store::new(db, Some(watermark), dir.to_owned(), keys))
}

/// Refuses a store that lost acknowledged writes, unless another manager can supply them.
fn check_lost_writes_recoverable(store: &Store) -> Result<()> {
    let dir = store.location().dir();
    let has_others = store
        .has_other_voters()
        .map_err(|error| unusable_store_error(dir, "the Raft log cannot be read", &error))?;
    if has_others {
        return Ok(());
    }
    Err(Error::precondition(format!(
        "{} has lost acknowledged writes: its write-ahead log is damaged or truncated, and no \
         other manager is known to have them",
        dir.display()
    ))
    .hint(
        "keep a copy of the directory. Then restore a backup (`skep swarm leave --force`, `skep \
         swarm restore FILE`), or continue without the lost writes (`skep swarm init \
         --force-new-cluster`). If the swarm does have other managers, run `skep swarm leave \
         --force` and join again instead",
    ))
}

fn unwritable_store_error(dir: &Path, error: &io::Error) -> Error {
    Error::precondition(format!("cannot use {}: {error}", dir.display()))
        .hint("the directory must exist on a writable disk and belong to the daemon's user")
}

fn database_open_error(dir: &Path, path: &Path, error: &rocksdb::Error) -> Error {
    let text = error.as_ref().to_lowercase();
    if text.contains("lock") && error.kind() == rocksdb::ErrorKind::IOError {
        return Error::precondition(format!("another skep daemon is using {}", dir.display()))
            .hint("stop the other daemon, or give this daemon its own data directory");
    }
    let corrupt = matches!(
        error.kind(),
        rocksdb::ErrorKind::Corruption
            | rocksdb::ErrorKind::NotFound
            | rocksdb::ErrorKind::NotSupported
            | rocksdb::ErrorKind::InvalidArgument
    ) || text.contains("no such file")
        || text.contains("truncat");
    if corrupt {
        return unusable_store_error(dir, "the Raft database is damaged", error);
    }
    Error::precondition(format!("cannot open {}: {error}", path.display())).hint(
        "the directory must be on a writable disk with free space and belong to the daemon's user",
    )
}

fn unusable_store_error(dir: &Path, what: &str, error: &dyn std::fmt::Display) -> Error {
    Error::internal(format!("{} cannot be used: {what}: {error}", dir.display())).hint(format!(
        "move {} aside, remove this manager from the swarm with `skep node rm --force` on another \
         manager, and join again; if it is the only manager, restore the directory from a backup",
        dir.display()
    ))
}

fn database_options() -> Options {
    let mut options = Options::default();
    options.set_track_and_verify_wals_in_manifest(true);
    options.set_paranoid_checks(true);
    options.set_max_total_wal_size(WAL_BYTES_MAX);
    options.set_db_write_buffer_size(4 * WRITE_BUFFER_BYTES);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_max_background_jobs(2);
    options.set_max_file_opening_threads(1);
    options.set_max_manifest_file_size(4 << 20);
    options.set_log_level(LogLevel::Warn);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options
}

fn column_family_options() -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES));
    blocks.set_cache_index_and_filter_blocks(true);
    let mut options = Options::default();
    options.set_block_based_table_factory(&blocks);
    options.set_write_buffer_size(WRITE_BUFFER_BYTES);
    options.set_max_write_buffer_number(2);
    options.set_arena_block_size(64 << 10);
    options.set_compression_type(DBCompressionType::None);
    options
}
