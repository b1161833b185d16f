//! Refuses data of a newer version: the whole store, its keys, and a snapshot alone.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use skep_core::state::World;
use skep_proto::{Error, LEVEL};

use super::sealed_file::EncryptedFileWriter;
use super::snapshot;
use super::suite::TestDisk;
use crate::consensus::types::SnapshotMeta;
use crate::keys::ManagerKeys;

const OWN: &str = env!("CARGO_PKG_VERSION");

#[track_caller]
fn assert_mentions(error: &Error, parts: &[&str], remedy: &str) {
    for part in parts {
        assert!(error.message.contains(part), "no {part}: {error}");
    }
    assert!(error.hint.contains("nothing was changed"), "{}", error.hint);
    assert!(error.hint.contains(remedy), "{}", error.hint);
}

fn read_files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(folder).unwrap().map(|e| e.unwrap().path());
    let mut files: Vec<_> = paths.map(|p| (p.clone(), fs::read(p).unwrap())).collect();
    files.sort();
    files
}

#[test]
fn a_store_of_a_newer_version_is_refused_and_not_touched() {
    let mut disk = TestDisk::new();
    drop(disk.open().unwrap());
    disk.wait_closed();
    let (format, db) = (disk.0.path().join("format"), disk.0.path().join("db"));
    fs::write(&format, "skep manager 2 9.8.7\n").unwrap();
    let before = read_files(&db);
    let error = disk.open().map(|_| ()).unwrap_err();
    let folder = disk.0.path().to_string_lossy();
    let parts = [&*folder, "format 2", "skep 9.8.7", OWN, "up to 1"];
    assert_mentions(&error, &parts, "install skep 9.8.7 or newer");
    assert_eq!(read_files(&db), before);
    let named = fs::read_to_string(&format).unwrap();
    assert_eq!(named, "skep manager 2 9.8.7\n");
}

#[test]
fn keys_of_a_state_with_a_newer_level_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = crate::keys::key_file_path(folder.path());
    let keys = ManagerKeys::create(&path, false).unwrap();
    keys.record_schema_level(LEVEL + 1).unwrap();
    let error = ManagerKeys::load(&path).map(|_| ()).unwrap_err();
    let levels = [
        format!("level {}, written by skep {OWN}", LEVEL + 1),
        format!("up to {LEVEL}"),
    ];
    assert_mentions(&error, &[&levels[0], &levels[1]], "install skep");
}

#[test]
fn a_snapshot_of_a_newer_format_is_refused_and_kept() {
    let mut disk = TestDisk::new();
    let opened = disk.open().unwrap();
    let place = opened.store.location().clone();
    let written =
        snapshot::write_snapshot(&place, &SnapshotMeta::default(), &World::default()).unwrap();
    let length = usize::try_from(written.length()).unwrap();
    let mut content = written.read_chunk(0, length).unwrap().to_vec();
    // What follows the format may be anything, so its sum is not looked at.
    content[7] = b'2';
    let path = read_files(&place.snapshot_dir()).remove(0).0;
    let mut newer = EncryptedFileWriter::create(&path, place.sealer()).unwrap();
    newer.write_all(&content).unwrap();
    newer.finish().unwrap();
    drop(opened);
    disk.wait_closed();

    let error = disk.open().map(|_| ()).unwrap_err();
    let file = path.to_string_lossy();
    let parts = [&*file, "format 2", OWN, "up to 1"];
    assert_mentions(&error, &parts, "install the version of skep that wrote it");
    assert!(path.exists());
}
