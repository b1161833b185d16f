//! Opens stores after a crash or with a damaged write-ahead log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::vote::RaftLeaderId;
use openraft::{EntryPayload, Membership, StorageHelper};
use skep_core::state::World;
use skep_core::testing::{self as fixtures, meta, put};
use skep_proto::v1::{Config, Kind, Network, Secret, SwarmVolume, Transaction};

use super::suite::{TestDisk, append_entries, test_entries};
use super::{Batch, PublishedState, SnapshotFile, open, snapshot};
use crate::consensus::types::{LeaderId, LogId, Member, SnapshotMeta};

/// Returns the disk of manager 1 in a group of `voters`, with 50 acknowledged entries and an
/// unflushed one, and the length of the flushed part of its write-ahead log.
async fn crashed(voters: &[u64]) -> (TestDisk, usize) {
    let mut disk = TestDisk::new();
    let mut opened = disk.open().unwrap();
    opened.store.load_or_init_raft_id(1).unwrap();
    let members: BTreeMap<_, _> = voters.iter().map(|id| (*id, Member::default())).collect();
    let voters: BTreeSet<u64> = members.keys().copied().collect();
    let mut first = test_entries(0, 1);
    first[0].payload = EntryPayload::Membership(Membership::new(vec![voters], members).unwrap());
    append_entries(&mut opened.log, first).await;
    for index in 1..50 {
        append_entries(&mut opened.log, test_entries(index, index + 1)).await;
    }
    let flushed = fs::read(wal(&disk)).unwrap().len();
    let mut batch = Batch::default();
    super::log::put_entry(&mut batch, &test_entries(50, 51)[0]);
    opened.store.write(batch).unwrap();
    drop(opened);
    disk.wait_closed();
    (disk, flushed)
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(folder).unwrap().map(|e| e.unwrap().path());
    paths.map(|p| (p.clone(), fs::read(p).unwrap())).collect()
}

fn wal(disk: &TestDisk) -> PathBuf {
    let mut paths = files(&disk.0.path().join("db")).into_keys();
    let is_wal = |path: &PathBuf| path.extension().is_some_and(|e| e == "log");
    paths.rfind(is_wal).unwrap()
}

fn edit_wal(disk: &TestDisk, edit: impl FnOnce(&mut Vec<u8>)) {
    let path = wal(disk);
    let mut bytes = fs::read(&path).unwrap();
    edit(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Changes the bytes of a write-ahead log at an offset.
type Damage = fn(&mut Vec<u8>, usize);
const DAMAGES: [Damage; 3] = [
    |bytes, at| bytes.truncate(at),
    |bytes, at| bytes[at] ^= 1,
    |bytes, at| bytes[at..].fill(0),
];

#[tokio::test]
async fn torn_unflushed_tail_is_truncated() {
    for damage in DAMAGES {
        for is_watermark_torn in [false, true] {
            let (mut disk, flushed) = crashed(&[1]).await;
            edit_wal(&disk, |bytes| damage(bytes, flushed + 20));
            if is_watermark_torn {
                fs::write(disk.0.path().join("watermark"), [0xff; 16]).unwrap();
            }
            let opened = disk.open().unwrap();
            assert!(!opened.lost_writes);
            assert_eq!(opened.store.last_log_id().unwrap().unwrap().index, 49);
        }
    }
}

#[tokio::test]
async fn a_sole_voter_that_lost_writes_starts_only_by_force() {
    for damage in DAMAGES {
        let (mut disk, flushed) = crashed(&[1]).await;
        edit_wal(&disk, |bytes| damage(bytes, flushed - 20));
        let evidence = files(&disk.0.path().join("db"));
        for _ in 0..2 {
            let error = disk.open().map(|_| ()).unwrap_err();
            assert!(error.message.contains("acknowledged writes"), "{error}");
            assert!(error.hint.contains("--force-new-cluster"), "{}", error.hint);
            assert!(files(&disk.0.path().join("db")) == evidence);
        }
        // Opening by force is not yet consent to the loss: the new cluster may never be made.
        drop(disk.open_with(true, Arc::default()).unwrap());
        disk.wait_closed();
        assert!(disk.open().is_err());

        let opened = disk.open_with(true, Arc::default()).unwrap();
        assert_eq!(opened.store.last_log_id().unwrap().unwrap().index, 48);
        opened
            .store
            .force_single_member(1, Member::default(), 0)
            .unwrap();
        drop(opened);
        disk.wait_closed();
        assert!(!disk.open().unwrap().lost_writes);
    }
}

#[tokio::test]
async fn a_missing_write_ahead_log_or_database_is_refused() {
    let (mut disk, _) = crashed(&[1]).await;
    fs::remove_file(wal(&disk)).unwrap();
    assert!(disk.open().is_err());
    fs::remove_dir_all(disk.0.path().join("db")).unwrap();
    let error = disk.open().map(|_| ()).unwrap_err();
    assert!(error.message.contains("damaged"), "{error}");
}

#[tokio::test]
async fn a_member_of_a_group_remembers_lost_writes_until_they_are_cleared() {
    let (mut disk, flushed) = crashed(&[1, 2, 3]).await;
    edit_wal(&disk, |bytes| bytes.truncate(flushed / 2));
    for is_last in [false, true] {
        let opened = disk.open().unwrap();
        assert!(opened.lost_writes);
        if is_last {
            opened.store.location().clear_lost_writes().unwrap();
        }
        drop(opened);
        disk.wait_closed();
    }
    assert!(!disk.open().unwrap().lost_writes);
}

#[tokio::test]
async fn damage_in_a_store_without_a_watermark_is_refused() {
    let (mut disk, flushed) = crashed(&[1]).await;
    fs::remove_file(disk.0.path().join("watermark")).unwrap();
    edit_wal(&disk, |bytes| bytes[flushed - 20] ^= 1);
    let error = disk.open().map(|_| ()).unwrap_err();
    assert!(error.message.contains("damaged"), "{error}");
}

fn position(term: u64, index: u64) -> SnapshotMeta {
    SnapshotMeta {
        last_log_id: Some(LogId::new(LeaderId::new(term, 1), index)),
        ..SnapshotMeta::default()
    }
}

/// Returns a snapshot as it is received, with an object called `id` in every table.
fn received(disk: &TestDisk, at: &SnapshotMeta, id: &str) -> SnapshotFile {
    let service = fixtures::service(id, fixtures::spec(id), 1);
    macro_rules! object {
        ($kind:ident) => {
            put($kind {
                meta: Some(meta(id)),
                ..$kind::default()
            })
        };
    }
    let changes = vec![
        put(fixtures::cluster()),
        put(fixtures::node(id)),
        put(fixtures::task(id, &service, 1, Default::default())),
        put(service),
        object!(Secret),
        object!(Config),
        object!(Network),
        object!(SwarmVolume),
    ];
    let mut world = World::default();
    world.apply(&Transaction {
        changes,
        ..Transaction::default()
    });
    let sender = tempfile::tempdir().unwrap();
    let opened = open(sender.path(), disk.keys(), Arc::default(), false).unwrap();
    let place = opened.store.location().clone();
    let file = snapshot::write_snapshot(&place, at, &world).unwrap();
    drop(opened);
    while !place.is_closed() {
        std::thread::yield_now();
    }
    file
}

#[tokio::test]
async fn a_crash_during_a_snapshot_installation_is_repaired() {
    // Beyond the log, and in place of entries of an earlier leader.
    for at in [position(2, 100), position(2, 5)] {
        for (has_state, has_file) in [(true, false), (true, true), (false, true)] {
            let mut disk = TestDisk::new();
            let mut opened = disk.open().unwrap();
            append_entries(&mut opened.log, test_entries(0, 10)).await;
            let place = opened.store.location();
            snapshot::write_snapshot(place, &SnapshotMeta::default(), &World::default()).unwrap();
            let file = received(&disk, &at, "a");
            if has_state {
                opened.store.install_snapshot(&at, &file).unwrap();
            }
            if has_file {
                snapshot::commit_snapshot_file(place, &file, &at).unwrap();
            }
            drop(opened);
            disk.wait_closed();

            let mut opened = disk.open().unwrap();
            let mut raft = StorageHelper::new(&mut opened.log, &mut opened.machine).with_id(1);
            raft.get_initial_state().await.unwrap();
            let log = opened.log.get_log_state().await.unwrap();
            assert_eq!(log.last_purged_log_id, at.last_log_id);
            assert_eq!(log.last_log_id, at.last_log_id);
            let to_send = opened.machine.get_current_snapshot().await.unwrap();
            let file = to_send.unwrap().snapshot;
            assert_eq!(file.verify().unwrap(), at);
            assert!(file.read_state().unwrap().secret("a").is_some());
        }
    }
}

#[tokio::test]
async fn a_snapshot_built_late_does_not_replace_an_installed_one() {
    use openraft::storage::RaftSnapshotBuilder;

    let mut disk = TestDisk::new();
    let mut opened = disk.open().unwrap();
    let mut builder = opened.machine.get_snapshot_builder().await;
    let at = position(2, 100);
    let file = received(&disk, &at, "a");
    opened.machine.install_snapshot(&at, file).await.unwrap();
    builder.build_snapshot().await.unwrap();
    let current = opened.machine.get_current_snapshot().await.unwrap();
    assert_eq!(current.unwrap().meta, at);
    let (on_disk, _) = snapshot::find_latest(opened.store.location())
        .unwrap()
        .unwrap();
    assert_eq!(on_disk, at);
}

#[tokio::test]
async fn watchers_get_the_changes_of_every_table_from_a_snapshot() {
    let mut disk = TestDisk::new();
    let published = Arc::new(PublishedState::default());
    let mut feed = published.applied.subscribe();
    let mut opened = disk.open_with(false, published).unwrap();
    for (index, id) in [(10, "a"), (20, "b")] {
        let at = position(1, index);
        let file = received(&disk, &at, id);
        opened.machine.install_snapshot(&at, file).await.unwrap();
    }
    let first = feed.try_recv().unwrap();
    let kinds: BTreeSet<Kind> = first.changed.iter().map(|c| c.key().0).collect();
    assert_eq!(kinds.len(), 8, "{kinds:?}");
    let second = feed.try_recv().unwrap();
    for kind in kinds.into_iter().filter(|kind| *kind != Kind::Cluster) {
        let changes = second.changed.iter().filter(|c| c.key().0 == kind);
        let exists: Vec<_> = changes.map(|c| (c.key().1, c.after().is_some())).collect();
        assert_eq!(exists, [("a", false), ("b", true)], "{kind:?}");
    }
}
