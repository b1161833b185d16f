//! Opens a store of format 1, which the first version wrote without naming its format. The fixture is
//! the data directory of a swarm's only manager: restored from a backup, which leaves a snapshot, then
//! changed, backed up again and killed. The second backup is decrypted, to compare the objects.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::RaftLogStorage;
use skep_proto::backup::{Decoder, Item};
use skep_proto::v1::{Kind, Object};

use super::{open, snapshot};
use crate::keys::{LoadedKeys, ManagerKeys};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/format-1");

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let (from, to) = (
            entry.as_ref().unwrap().path(),
            to.join(entry.unwrap().file_name()),
        );
        if from.is_dir() {
            copy_dir(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

fn index_by_id(objects: impl Iterator<Item = Object>) -> BTreeMap<(Kind, String), Object> {
    let key = |object: &Object| {
        let identified = object.as_identified().unwrap();
        (identified.kind(), identified.id().to_owned())
    };
    objects.map(|object| (key(&object), object)).collect()
}

/// Returns the version and the objects of the state, as the first version backed them up.
fn read_fixture_backup() -> (u64, Vec<Object>) {
    let mut decoder = Decoder::default();
    decoder.push(&fs::read(Path::new(FIXTURE).join("swarm.backup")).unwrap());
    let (mut version, mut objects) = (0, Vec::new());
    while let Some(item) = decoder.next_item().unwrap() {
        match item {
            Item::Head(head) => version = head.version,
            Item::Object(object) => objects.push(*object),
        }
    }
    decoder.finish().unwrap();
    (version, objects)
}

#[tokio::test]
async fn a_store_of_the_first_version_opens_object_by_object() {
    let dir = tempfile::tempdir().unwrap();
    copy_dir(Path::new(FIXTURE), dir.path());
    let raft = dir.path().join("raft");
    assert!(
        !raft.join("format").exists(),
        "the first version named none"
    );
    let path = crate::keys::key_file_path(&dir.path().join("certificates"));
    let Some(LoadedKeys::Open(keys)) = ManagerKeys::load(&path).unwrap() else {
        panic!("the fixture has its key");
    };
    let mut opened = open(&raft, keys, Arc::default(), false).unwrap();

    let (version, objects) = read_fixture_backup();
    let world = opened.store.load_state().unwrap();
    assert_eq!((world.version(), world.level()), (version, 1));
    let (found, expected) = (
        index_by_id(world.objects()),
        index_by_id(objects.into_iter()),
    );
    assert!(expected.len() > 8, "{:?}", expected.keys());
    for kind in 1..=7 {
        let kind = Kind::try_from(kind).unwrap();
        assert!(expected.keys().any(|(of, _)| *of == kind), "no {kind:?}");
    }
    assert!(found.keys().eq(expected.keys()), "{:?}", found.keys());
    for (id, object) in &expected {
        assert_eq!(found.get(id), Some(object), "{id:?}");
    }

    let log = opened.log.get_log_state().await.unwrap();
    assert!(log.last_log_id > log.last_purged_log_id, "{log:?}");
    let (at, file) = snapshot::find_latest(opened.store.location())
        .unwrap()
        .unwrap();
    assert!(at.last_log_id < log.last_log_id);
    assert!(file.read_state().unwrap().cluster().is_some());
    let format = fs::read_to_string(raft.join("format")).unwrap();
    assert!(format.starts_with("skep manager 1 "), "{format}");

    // The store takes new writes, and the older version may still open it.
    let before = fs::read(&path).unwrap();
    opened.store.record_schema_level(&world).unwrap();
    assert_eq!(fs::read(&path).unwrap(), before);
    let place = opened.store.location().clone();
    drop(opened);
    place.wait_until_closed().await;
}
