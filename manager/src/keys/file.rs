//! File with a manager's keys.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use skep_proto::clock::now_ns;
use skep_proto::seal::{KEY_BYTES, Key, format_key_id};
use skep_proto::unlock::UnlockKey;
use skep_proto::{Error, LEVEL, Result};

use super::{DataKeys, KeyState, LoadedKeys, LockedKeys, ManagerKeys};

/// Mode of the key file: readable by root only.
const MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 0o700;

/// Encrypted content, which an unlock key decrypts.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EncryptedKeys {
    /// Name of the unlock key, which reveals nothing about it.
    pub key: String,
    /// When the keys were locked, ns since 1970.
    pub since_ns: i64,
    /// The encrypted [`StoredKeys`].
    sealed: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredKeyFile {
    Open(StoredKeys),
    Locked(EncryptedKeys),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoredKeys {
    /// Present from level 2 on. Versions that know level 1 only refuse the file because of this field,
    /// and name it: without the keys they cannot open a state that they would damage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    needs_newer_skep: Option<RequiredSchemaLevel>,
    /// Data keys, newest first.
    data: Vec<String>,
    unsealed: bool,
    node: Vec<String>,
    version: u64,
}

#[derive(Serialize, Deserialize)]
struct RequiredSchemaLevel {
    level: u32,
    /// Version of Skep that wrote the state.
    version: String,
}

/// Reads the key file; `None` if it does not exist.
pub(super) fn read(path: &Path) -> Result<Option<LoadedKeys>> {
    let text = match std::fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(unusable_keys_error(path, error)),
    };
    let written = serde_json::from_slice(&text).map_err(|e| unusable_keys_error(path, e))?;
    Ok(Some(match written {
        StoredKeyFile::Open(keys) => LoadedKeys::Open(parse_keys(path, &keys, None)?),
        StoredKeyFile::Locked(locked) => LoadedKeys::Locked(LockedKeys {
            path: path.to_owned(),
            locked,
        }),
    }))
}

/// Decrypts the content. The key's name has been checked, so a failure means a damaged file, not a
/// wrong key.
pub(super) fn decrypt(file: &LockedKeys, key: &UnlockKey) -> Result<Arc<ManagerKeys>> {
    let LockedKeys { path, locked } = file;
    let sealed = STANDARD
        .decode(&locked.sealed)
        .map_err(|e| unusable_keys_error(path, e))?;
    let text = key
        .key()
        .open(&aead_associated_data(locked.since_ns), &sealed);
    let why = "the file was modified or damaged: integrity check failed";
    let text = text.ok_or_else(|| unusable_keys_error(path, why))?;
    let keys = serde_json::from_slice(&text).map_err(|e| unusable_keys_error(path, e))?;
    parse_keys(path, &keys, Some(key.clone()))
}

/// Replaces the key file atomically, even if the power fails.
pub(super) fn write(path: &Path, data: &DataKeys, state: &KeyState) -> Result<()> {
    let encoded = |key: &Key| STANDARD.encode(key.secret());
    let data_keys = std::iter::once(&data.current).chain(&data.older);
    let keys = StoredKeys {
        needs_newer_skep: (state.level > 1).then(|| RequiredSchemaLevel {
            level: state.level,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }),
        data: data_keys.map(encoded).collect(),
        unsealed: data.unsealed,
        node: state.node_keys.iter().map(encoded).collect(),
        version: state.version,
    };
    let written = match &state.lock {
        None => StoredKeyFile::Open(keys),
        Some(lock) => {
            let text = serde_json::to_vec(&keys).map_err(|e| Error::internal(e.to_string()))?;
            let since_ns = now_ns();
            let sealed = lock.key().seal(&aead_associated_data(since_ns), &text)?;
            StoredKeyFile::Locked(EncryptedKeys {
                key: format_key_id(lock.key().id()),
                since_ns,
                sealed: STANDARD.encode(sealed),
            })
        }
    };
    let text = serde_json::to_vec_pretty(&written).map_err(|e| Error::internal(e.to_string()))?;
    replace_atomically(path, &text).map_err(|error| {
        Error::precondition(format!("cannot write {}: {error}", path.display()))
            .hint("the directory must be on a writable disk with free space")
    })
}

fn replace_atomically(path: &Path, text: &[u8]) -> std::io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("."));
    DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(folder)?;
    let new = path.with_extension("new");
    match std::fs::remove_file(&new) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(MODE)
        .open(&new)?;
    file.write_all(text)?;
    file.sync_all()?;
    std::fs::rename(&new, path)?;
    File::open(folder)?.sync_all()
}

fn aead_associated_data(since_ns: i64) -> Vec<u8> {
    format!("manager keys since {since_ns}").into_bytes()
}

fn parse_keys(path: &Path, keys: &StoredKeys, lock: Option<UnlockKey>) -> Result<Arc<ManagerKeys>> {
    let needs = keys.needs_newer_skep.as_ref();
    let level = needs.map_or(1, |needs| needs.level);
    if let Some(needs) = needs.filter(|_| level > LEVEL) {
        return Err(Error::precondition(format!(
            "this manager's state has level {level}, written by skep {}; skep {} supports levels \
             up to {LEVEL}",
            needs.version,
            env!("CARGO_PKG_VERSION")
        ))
        .hint(format!(
            "nothing was changed: reinstall skep {} or newer on this host",
            needs.version
        )));
    }
    let key = |text: &String| -> Result<Key> {
        let bytes = STANDARD.decode(text).ok();
        let secret: Option<[u8; KEY_BYTES]> = bytes.and_then(|bytes| bytes.try_into().ok());
        Key::from_secret(
            secret.ok_or_else(|| unusable_keys_error(path, "the file contains an invalid key"))?,
        )
    };
    let mut data = keys.data.iter().map(key).collect::<Result<Vec<Key>>>()?;
    if data.is_empty() {
        let why = "the file contains no key for the store";
        return Err(unusable_keys_error(path, why));
    }
    let current = data.remove(0);
    let data = DataKeys::new(current, data, keys.unsealed);
    let state = KeyState {
        node_keys: keys.node.iter().map(key).collect::<Result<Vec<Key>>>()?,
        lock,
        version: keys.version,
        level,
    };
    Ok(ManagerKeys::new(path, data, state))
}

fn unusable_keys_error(path: &Path, why: impl std::fmt::Display) -> Error {
    let path = path.display();
    Error::precondition(format!(
        "cannot read this manager's keys from {path}: {why}"
    ))
    .hint(
        "restore the file from a backup of this data directory; if there is none, run skep swarm \
         leave --force, then join again",
    )
}
