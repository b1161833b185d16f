use std::os::unix::fs::PermissionsExt;

use skep_proto::Code;

use super::*;

fn unlock(byte: u8) -> UnlockKey {
    UnlockKey::from_bytes(&[byte; 32]).unwrap()
}

fn folder() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = key_file_path(dir.path());
    (dir, path)
}

fn locked(path: &Path) -> LockedKeys {
    match ManagerKeys::load(path).unwrap().unwrap() {
        LoadedKeys::Locked(locked) => locked,
        LoadedKeys::Open(_) => panic!("open"),
    }
}

fn open(path: &Path) -> Arc<ManagerKeys> {
    match ManagerKeys::load(path).unwrap().unwrap() {
        LoadedKeys::Open(keys) => keys,
        LoadedKeys::Locked(_) => panic!("locked"),
    }
}

#[test]
fn keys_are_persisted_and_readable_only_by_root() {
    let (_dir, path) = folder();
    assert!(ManagerKeys::load(&path).unwrap().is_none());
    let keys = ManagerKeys::create(&path, true).unwrap();
    assert_eq!(open(&path).data_keys(), keys.data_keys());
    assert!(!keys.data_keys().is_rotation_complete());
    let mode = std::fs::metadata(&path).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    keys.finish_rotation(keys.data_keys().current.id()).unwrap();
    assert!(open(&path).data_keys().is_rotation_complete());
}

#[test]
fn locking_rotates_data_key_and_keeps_old_one_while_used() {
    let (_dir, path) = folder();
    let keys = ManagerKeys::create(&path, false).unwrap();
    let before = keys.data_keys().current.clone();
    assert!(keys.apply_autolock_setting(Some(&unlock(1)), 5).unwrap());
    let now = keys.data_keys();
    assert_ne!(now.current, before);
    assert_eq!(now.older, std::slice::from_ref(&before));
    // Only the unlock key changes: no data key was exposed, so nothing is re-encrypted.
    assert!(!keys.apply_autolock_setting(Some(&unlock(2)), 6).unwrap());
    assert_eq!(keys.data_keys(), now);
    // A lock setting of an older state version is ignored.
    assert!(!keys.apply_autolock_setting(Some(&unlock(1)), 5).unwrap());
    let found = locked(&path).unlock(&unlock(2)).unwrap();
    assert_eq!(found.data_keys(), now);
    assert_eq!(found.wrapping_keys_in_use(), keys.wrapping_keys_in_use());
    found.finish_rotation(now.current.id()).unwrap();
    let settled = locked(&path).unlock(&unlock(2)).unwrap().data_keys();
    assert!(settled.is_rotation_complete() && settled.older.is_empty());
    // In memory the older key still decrypts writes that were in progress.
    assert!(found.data_keys().all().any(|key| *key == before));
}

#[test]
fn data_stays_readable_after_disabling_the_lock() {
    let (_dir, path) = folder();
    let keys = ManagerKeys::create(&path, false).unwrap();
    let wrapped = keys.watch_wrapping_key();
    assert!(wrapped.borrow().is_none());
    keys.apply_autolock_setting(Some(&unlock(1)), 1).unwrap();
    let node_key = wrapped.borrow().clone();
    assert!(node_key.is_some());
    keys.apply_autolock_setting(None, 2).unwrap();
    assert!(wrapped.borrow().is_none());
    // A crash may have come before the node's key was unwrapped.
    assert_eq!(
        open(&path).wrapping_keys_in_use(),
        [node_key.clone().unwrap()]
    );
    // Locking again creates a new wrapping key, because the first one was exposed meanwhile.
    keys.apply_autolock_setting(Some(&unlock(1)), 3).unwrap();
    let second = wrapped.borrow().clone();
    assert_ne!(second, node_key);
    // The first wrapping key is kept only as long as it may still wrap the node's key.
    let both = [second.clone().unwrap(), node_key.clone().unwrap()];
    assert_eq!(keys.wrapping_keys_in_use(), both);
    keys.retain_only_wrapping_key(node_key.as_ref()).unwrap();
    assert_eq!(keys.wrapping_keys_in_use(), both);
    keys.retain_only_wrapping_key(second.as_ref()).unwrap();
    let found = locked(&path).unlock(&unlock(1)).unwrap();
    assert_eq!(found.wrapping_keys_in_use(), [second.unwrap()]);
    keys.apply_autolock_setting(None, 4).unwrap();
    keys.retain_only_wrapping_key(None).unwrap();
    assert!(open(&path).wrapping_keys_in_use().is_empty());
}

#[test]
fn wrong_key_is_detected_and_file_leaks_no_secret() {
    let (_dir, path) = folder();
    let keys = ManagerKeys::create(&path, false).unwrap();
    keys.apply_autolock_setting(Some(&unlock(1)), 1).unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    for secret in [&keys.data_keys().current, &keys.wrapping_keys_in_use()[0]] {
        use base64::Engine as _;
        let encoded = base64::engine::general_purpose::STANDARD.encode(secret.secret());
        assert!(!text.contains(&encoded));
    }
    let error = locked(&path).unlock(&unlock(2)).unwrap_err();
    assert_eq!(error.code(), Code::Permission);
    assert!(error.message.contains("invalid key"), "{error}");
    assert!(error.hint.contains("rotated"), "{}", error.hint);
    locked(&path).unlock(&unlock(1)).unwrap();
}

#[test]
fn tampered_key_file_is_reported_with_a_remedy() {
    let (_dir, path) = folder();
    let keys = ManagerKeys::create(&path, false).unwrap();
    keys.apply_autolock_setting(Some(&unlock(1)), 1).unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    let moved = text.replace("\"since_ns\": 1", "\"since_ns\": 2");
    assert_ne!(moved, text);
    std::fs::write(&path, moved).unwrap();
    let error = locked(&path).unlock(&unlock(1)).unwrap_err();
    assert!(error.message.contains(FILE), "{error}");
    assert!(error.hint.contains("backup"), "{}", error.hint);
    for torn in [
        "",
        "{",
        "{\"open\":{\"data\":[],\"unsealed\":false,\"node\":[],\"version\":0}}",
    ] {
        std::fs::write(&path, torn).unwrap();
        let error = ManagerKeys::load(&path).unwrap_err();
        assert!(error.message.contains(FILE), "{error}");
    }
}
