//! Runs openraft's store test suite on this store, and adds the cases that it lacks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::entry::RaftEntry as _;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, RaftLogReader, StorageError};
use skep_proto::Code;
use tempfile::TempDir;

use super::{LogStore, OpenedStore, PublishedState, StateMachine, StoreLocation, open};
use crate::consensus::types::{Entry, LeaderId, LogId, Proposal, TypeConfig};
use crate::keys::{LoadedKeys, ManagerKeys};

struct TestStoreBuilder;

/// Test disk that outlives the stores opened on it.
pub(super) struct TestDisk(pub TempDir, Vec<StoreLocation>);

impl TestDisk {
    pub fn new() -> Self {
        Self(tempfile::tempdir().unwrap(), Vec::new())
    }

    pub fn open(&mut self) -> Result<OpenedStore, skep_proto::Error> {
        self.open_with(false, Arc::default())
    }

    pub fn open_with(
        &mut self,
        force: bool,
        published: Arc<PublishedState>,
    ) -> Result<OpenedStore, skep_proto::Error> {
        let opened = open(self.0.path(), self.keys(), published, force)?;
        self.1.push(opened.store.location().clone());
        Ok(opened)
    }

    pub fn keys(&self) -> Arc<ManagerKeys> {
        let path = crate::keys::key_file_path(self.0.path());
        match ManagerKeys::load(&path).unwrap() {
            Some(LoadedKeys::Open(keys)) => keys,
            Some(LoadedKeys::Locked(_)) => panic!("the keys are unexpectedly locked"),
            None => ManagerKeys::create(&path, false).unwrap(),
        }
    }

    /// Waits until all stores are closed, as RocksDB requires before an exit or a new open.
    pub fn wait_closed(&self) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while self.1.iter().any(|store| !store.is_closed()) {
            assert!(Instant::now() < deadline, "a store is still open");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Drop for TestDisk {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.wait_closed();
        }
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TestDisk> for TestStoreBuilder {
    async fn build(&self) -> Result<(TestDisk, LogStore, StateMachine), StorageError<TypeConfig>> {
        let mut disk = TestDisk::new();
        let opened = disk.open().unwrap();
        Ok((disk, opened.log, opened.machine))
    }
}

#[test]
fn the_store_passes_openrafts_suite() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async { Suite::test_all(TestStoreBuilder).await.unwrap() });
}

#[test]
fn a_second_daemon_on_the_same_folder_is_refused() {
    let mut disk = TestDisk::new();
    let _first = disk.open().unwrap();
    let error = disk.open().map(|_| ()).unwrap_err();
    assert_eq!(error.code(), Code::Precondition);
    assert!(
        error.message.contains("another skep daemon is using"),
        "{error}"
    );
}

#[test]
fn damaged_store_is_reported_and_not_opened() {
    let mut disk = TestDisk::new();
    drop(disk.open().unwrap());
    disk.wait_closed();
    for entry in std::fs::read_dir(disk.0.path().join("db")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if name.starts_with("MANIFEST") {
            std::fs::write(path, b"not a manifest at all, by any means").unwrap();
        }
    }
    let error = disk.open().map(|_| ()).unwrap_err();
    assert!(
        error.message.contains(&*disk.0.path().to_string_lossy()),
        "{error}"
    );
    assert!(error.hint.contains("move"), "{}", error.hint);
}

#[test]
fn directory_creation_failure_has_a_clear_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, b"").unwrap();
    let keys = ManagerKeys::create(&dir.path().join("keys"), false).unwrap();
    let error = open(&file.join("data"), keys, Arc::default(), false)
        .map(|_| ())
        .unwrap_err();
    assert_eq!(error.code(), Code::Precondition);
    assert!(error.message.contains("cannot use"), "{error}");
}

pub(super) fn test_entries(from: u64, to: u64) -> Vec<Entry> {
    (from..to)
        .map(|index| {
            let at = LogId::new(LeaderId::new(1, 1), index);
            Entry::new(at, EntryPayload::Normal(Proposal(vec![7; 100].into())))
        })
        .collect()
}

pub(super) async fn append_entries(log: &mut LogStore, entries: Vec<Entry>) {
    let (sender, flushed) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(sender))
        .await
        .unwrap();
    flushed.await.unwrap().unwrap();
}

#[tokio::test]
async fn log_batch_is_bounded_but_never_empty() {
    let mut disk = TestDisk::new();
    let mut opened = disk.open().unwrap();
    let large = |index| {
        let at = LogId::new(LeaderId::new(1, 1), index);
        let bytes = vec![7; 700 << 10];
        Entry::new(at, EntryPayload::Normal(Proposal(bytes.into())))
    };
    append_entries(&mut opened.log, (0..4).map(large).collect()).await;
    let mut reader = opened.log.get_log_reader().await;
    let first = reader.limited_get_log_entries(0, 4).await.unwrap();
    assert_eq!(first.len(), 1);
    let all = reader.try_get_log_entries(0..4).await.unwrap();
    assert_eq!(all.len(), 4);
}
