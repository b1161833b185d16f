//! Tests of a store with data that is unencrypted, encrypted with other keys, or changed.

use std::fs;

use openraft::EntryPayload;
use openraft::storage::RaftLogStorage;
use prost::Message;
use rocksdb::{IteratorMode, WriteBatch};
use skep_core::state::World;
use skep_proto::v1::{Change, FileSpec, Meta, Secret, Transaction, change};

use super::suite::{TestDisk, append_entries, test_entries};
use super::{FAMILIES, LOG, META, Store, snapshot};
use crate::consensus::types::{Entry, Proposal, SnapshotMeta};
use crate::keys::ManagerKeys;

const WORD: &[u8] = b"correct horse battery staple";

fn secret() -> Transaction {
    let secret = Secret {
        meta: Some(Meta {
            id: "s1".into(),
            ..Meta::default()
        }),
        spec: Some(FileSpec {
            name: "s1".into(),
            data: WORD.to_vec(),
            ..FileSpec::default()
        }),
        ..Secret::default()
    };
    Transaction {
        at_ns: 1,
        changes: vec![Change {
            change: Some(change::Change::Put(Box::new(secret.into()))),
        }],
        ..Transaction::default()
    }
}

/// Turns a store into one written by a version without encryption.
fn unseal(store: &Store) {
    let mut batch = WriteBatch::default();
    for family in FAMILIES {
        let cf = store.column_family(family).unwrap();
        for item in store.db().iterator_cf(cf, IteratorMode::Start) {
            let (key, value) = item.unwrap();
            batch.put_cf(cf, &key, store.decrypt_value(family, &key, &value).unwrap());
        }
    }
    store.db().write(batch).unwrap();
    for entry in fs::read_dir(store.location().snapshot_dir()).unwrap() {
        let path = entry.unwrap().path();
        let snapshot = super::SnapshotFile::open(&path, store.location().sealer()).unwrap();
        let length = usize::try_from(snapshot.length()).unwrap();
        fs::write(&path, snapshot.read_chunk(0, length).unwrap()).unwrap();
    }
}

fn on_disk(disk: &TestDisk, needle: &[u8]) -> bool {
    ["db", "snapshots"].iter().any(|folder| {
        fs::read_dir(disk.0.path().join(folder))
            .unwrap()
            .any(|entry| {
                let bytes = fs::read(entry.unwrap().path()).unwrap();
                bytes.windows(needle.len()).any(|part| part == needle)
            })
    })
}

/// Returns a store with a vote, and with the secret word in its log, state and snapshot.
async fn filled(disk: &mut TestDisk) -> Store {
    let mut opened = disk.open().unwrap();
    let transaction = secret();
    let entry = test_entries(0, 1).into_iter().map(|entry| Entry {
        payload: EntryPayload::Normal(Proposal(transaction.encode_to_vec().into())),
        ..entry
    });
    append_entries(&mut opened.log, entry.collect()).await;
    let mut world = World::default();
    let applied = world.apply(&transaction);
    let at = SnapshotMeta {
        last_log_id: test_entries(0, 1).first().map(|entry| entry.log_id),
        ..SnapshotMeta::default()
    };
    let mut batch = super::Batch::default();
    super::state::put_changes(&mut batch, &world, &applied);
    super::meta::put_last_applied(&mut batch, &at);
    opened.store.write(batch).unwrap();
    snapshot::write_snapshot(opened.store.location(), &at, &world).unwrap();
    opened.store
}

#[tokio::test]
async fn unsealed_store_is_sealed_on_open() {
    let mut disk = TestDisk::new();
    let store = filled(&mut disk).await;
    assert!(!on_disk(&disk, WORD));
    unseal(&store);
    assert!(on_disk(&disk, WORD));
    drop(store);
    disk.wait_closed();
    // A fully encrypted store rejects unencrypted data, because somebody else put it there.
    let error = disk.open().map(|_| ()).unwrap_err();
    assert!(error.message.contains("not encrypted"), "{error}");
    assert!(!error.hint.is_empty());
    disk.wait_closed();
    ManagerKeys::create(&crate::keys::key_file_path(disk.0.path()), true).unwrap();
    let mut opened = disk.open().unwrap();
    assert!(!on_disk(&disk, WORD), "the word is still there");
    let world = opened.store.load_state().unwrap();
    assert_eq!(
        world.secret("s1").unwrap().spec.as_ref().unwrap().data,
        WORD
    );
    let log = opened.log.get_log_state().await.unwrap();
    assert_eq!(log.last_log_id.map(|id| id.index), Some(0));
    let (_, file) = snapshot::find_latest(opened.store.location())
        .unwrap()
        .unwrap();
    assert_eq!(file.read_state().unwrap().secrets().count(), 1);
}

#[tokio::test]
async fn tampering_is_reported_with_a_remedy() {
    for (family, key, said) in [
        (LOG, 0u64.to_be_bytes().to_vec(), "log entry 0"),
        (super::STATE, b"o/5/s1".to_vec(), "o/5/s1"),
        (META, b"applied".to_vec(), "meta record applied"),
    ] {
        let mut disk = TestDisk::new();
        let store = filled(&mut disk).await;
        let cf = store.column_family(family).unwrap();
        let mut value = store.db().get_cf(cf, &key).unwrap().unwrap_or_default();
        *value
            .last_mut()
            .unwrap_or_else(|| panic!("{said} is missing")) ^= 1;
        store.db().put_cf(cf, &key, value).unwrap();
        drop(store);
        disk.wait_closed();
        let error = disk.open().map(|_| ()).unwrap_err();
        assert!(error.message.contains(said), "{error}");
        assert!(error.message.contains("integrity check"), "{error}");
        let folder = disk.0.path().to_string_lossy().into_owned();
        assert!(error.message.contains(&folder) && error.hint.contains("move"));
        disk.wait_closed();
    }
}

#[tokio::test]
async fn value_moved_to_another_key_is_rejected() {
    let mut disk = TestDisk::new();
    let mut opened = disk.open().unwrap();
    append_entries(&mut opened.log, test_entries(0, 3)).await;
    let cf = opened.store.column_family(LOG).unwrap();
    let last = opened.store.db().get_cf(cf, 2u64.to_be_bytes()).unwrap();
    opened
        .store
        .db()
        .put_cf(cf, 1u64.to_be_bytes(), last.unwrap())
        .unwrap();
    drop(opened);
    disk.wait_closed();
    let mut opened = disk.open().unwrap();
    let mut reader = opened.log.get_log_reader().await;
    let error = openraft::RaftLogReader::try_get_log_entries(&mut reader, 0..3)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("log entry 1"), "{error}");
}

#[tokio::test]
async fn keys_from_another_store_are_detected() {
    let mut disk = TestDisk::new();
    drop(filled(&mut disk).await);
    disk.wait_closed();
    ManagerKeys::create(&crate::keys::key_file_path(disk.0.path()), false).unwrap();
    let error = disk.open().map(|_| ()).unwrap_err();
    assert!(error.message.contains("manager-keys.json"), "{error}");
    assert!(error.message.contains("same backup"), "{error}");
}

#[tokio::test]
async fn truncated_or_modified_snapshot_is_reported() {
    let mut disk = TestDisk::new();
    let store = filled(&mut disk).await;
    // Makes the snapshot large enough for several frames.
    let mut world = World::default();
    for n in 0..400 {
        let mut transaction = secret();
        if let Some(change::Change::Put(object)) = &mut transaction.changes[0].change
            && let Some(skep_proto::v1::object::Object::Secret(secret)) = &mut object.object
        {
            secret.meta.as_mut().unwrap().id = format!("s{n}");
            secret.spec.as_mut().unwrap().data = vec![7; 1000];
        }
        world.apply(&transaction);
    }
    let at = SnapshotMeta {
        last_log_id: test_entries(0, 1).first().map(|entry| entry.log_id),
        ..SnapshotMeta::default()
    };
    let place = store.location();
    let file = snapshot::write_snapshot(place, &at, &world).unwrap();
    assert!(file.length() > 400_000);
    assert_eq!(file.verify().unwrap(), at);
    assert_eq!(file.read_state().unwrap().secrets().count(), 400);
    let path = fs::read_dir(place.snapshot_dir())
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let whole = fs::read(&path).unwrap();
    let frame = super::sealed_file::FRAME_BYTES + skep_proto::seal::OVERHEAD_BYTES;
    let cut = whole.get(..24 + 2 * frame).unwrap().to_vec();
    let mut changed = whole.clone();
    *changed.get_mut(frame * 3).unwrap() ^= 1;
    let (head, frames) = whole.split_at(24);
    let swapped = [
        head,
        &frames[frame..2 * frame],
        &frames[..frame],
        &frames[2 * frame..],
    ]
    .concat();
    for bad in [cut, changed, swapped] {
        fs::write(&path, bad).unwrap();
        let error = snapshot::find_latest(place).map(|_| ()).unwrap_err();
        assert!(error.to_string().contains(".snapshot"), "{error}");
        assert!(error.to_string().contains("integrity check"), "{error}");
    }
}
