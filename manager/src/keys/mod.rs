//! A manager's keys at rest: the data keys that encrypt its store, and the key that wraps its
//! node's private key while managers are locked.
//!
//! They are in one file beside the node's certificate, so that one rename changes them all
//! atomically. It is either unencrypted and readable by root alone, or encrypted with the swarm's
//! unlock key.
//!
//! Invariant: no key is written to the log or leaves this host, so that no other host can decrypt
//! this one's disk.

mod file;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use skep_proto::seal::{Key, KeyId, format_key_id};
use skep_proto::unlock::UnlockKey;
use skep_proto::{Error, Result};
use tokio::sync::watch;

pub use crate::compat::keys::*;

/// Name of the key file, beside the node's certificate.
const FILE: &str = "manager-keys.json";

/// Keys that encrypt a manager's store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataKeys {
    /// Key that encrypts new data.
    pub current: Key,
    /// Older keys, newest first; parts of the store may still be encrypted with them.
    pub older: Vec<Key>,
    /// Whether parts of the store may be unencrypted.
    pub unsealed: bool,
    /// Dropped keys, in memory only, for writes that were in progress.
    retired: Vec<Key>,
}

impl DataKeys {
    fn new(current: Key, older: Vec<Key>, unsealed: bool) -> Self {
        Self {
            current,
            older,
            unsealed,
            retired: Vec::new(),
        }
    }

    /// Returns all keys that may be needed to decrypt data.
    pub fn all(&self) -> impl Iterator<Item = &Key> {
        std::iter::once(&self.current)
            .chain(&self.older)
            .chain(&self.retired)
    }

    /// Whether the whole store is encrypted with the current key.
    pub fn is_rotation_complete(&self) -> bool {
        self.older.is_empty() && !self.unsealed
    }
}

/// A manager's decrypted keys. Changes are on disk when a method returns.
#[derive(Debug)]
pub struct ManagerKeys {
    path: PathBuf,
    data: ArcSwap<DataKeys>,
    state: Mutex<KeyState>,
    node_key: watch::Sender<Option<Key>>,
}

#[derive(Debug, Clone)]
struct KeyState {
    /// Keys that may wrap the node's private key on disk, newest first. Older ones are kept until
    /// the private key is known to be wrapped with the newest.
    node_keys: Vec<Key>,
    lock: Option<UnlockKey>,
    /// State version of the cluster object that set the lock.
    version: u64,
    /// Level of the state in the store.
    level: u32,
}

impl KeyState {
    /// Returns the key to wrap the node's private key with; `None` while managers are not locked.
    fn wrapping_key(&self) -> Option<&Key> {
        self.node_keys.first().filter(|_| self.lock.is_some())
    }
}

/// A manager's keys as found on disk.
#[derive(Debug)]
pub enum LoadedKeys {
    /// Decrypted keys, ready for use.
    Open(Arc<ManagerKeys>),
    /// Locked: the swarm's unlock key is needed first.
    Locked(LockedKeys),
}

/// A manager's keys, encrypted with an unlock key.
#[derive(Debug, Clone)]
pub struct LockedKeys {
    path: PathBuf,
    locked: file::EncryptedKeys,
}

/// Returns the path of the key file, given the folder of the manager's certificates.
pub fn key_file_path(certificates: &Path) -> PathBuf {
    certificates.join(FILE)
}

impl ManagerKeys {
    /// Loads the key file. `None`: no manager has run here, or only one without encryption.
    pub fn load(path: &Path) -> Result<Option<LoadedKeys>> {
        file::read(path)
    }

    /// Generates new keys and stores them. `unsealed`: the store already exists, written by a
    /// version without encryption.
    pub fn create(path: &Path, unsealed: bool) -> Result<Arc<Self>> {
        let data = DataKeys::new(Key::generate()?, Vec::new(), unsealed);
        let state = KeyState {
            node_keys: Vec::new(),
            lock: None,
            version: 0,
            level: 1,
        };
        file::write(path, &data, &state)?;
        Ok(Self::new(path, data, state))
    }

    fn new(path: &Path, data: DataKeys, state: KeyState) -> Arc<Self> {
        Arc::new(Self {
            path: path.to_owned(),
            data: ArcSwap::from_pointee(data),
            node_key: watch::Sender::new(state.wrapping_key().cloned()),
            state: Mutex::new(state),
        })
    }

    /// Returns the path of the key file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the encryption keys of the store.
    pub fn data_keys(&self) -> Arc<DataKeys> {
        self.data.load_full()
    }

    /// Returns the key to wrap the node's private key with; `None` while managers are not locked.
    pub fn watch_wrapping_key(&self) -> watch::Receiver<Option<Key>> {
        self.node_key.subscribe()
    }

    /// Returns the keys that may wrap the node's private key on disk.
    pub fn wrapping_keys_in_use(&self) -> Vec<Key> {
        self.state.lock().node_keys.clone()
    }

    /// Records which key wraps the node's private key, if any, and drops the others.
    pub fn retain_only_wrapping_key(&self, key: Option<&Key>) -> Result<()> {
        let mut state = self.state.lock();
        if state.wrapping_key() != key || state.node_keys.len() == usize::from(key.is_some()) {
            return Ok(());
        }
        let mut next = state.clone();
        next.node_keys = key.cloned().into_iter().collect();
        self.persist(&next, DataKeys::clone(&self.data.load()))?;
        *state = next;
        Ok(())
    }

    /// Records that the whole store is encrypted with `newest`, and drops the older keys.
    pub fn finish_rotation(&self, newest: KeyId) -> Result<()> {
        let state = self.state.lock();
        let now = self.data.load_full();
        if now.current.id() != newest {
            return Ok(());
        }
        let settled = DataKeys {
            current: now.current.clone(),
            older: Vec::new(),
            unsealed: false,
            retired: [now.older.clone(), now.retired.clone()].concat(),
        };
        self.persist(&state, settled)
    }

    /// Applies the lock setting of the cluster object of this `version`: locked with this key, or
    /// not locked. Returns true if the store must be re-encrypted, because its key was stored
    /// unencrypted until then.
    pub fn apply_autolock_setting(&self, lock: Option<&UnlockKey>, version: u64) -> Result<bool> {
        let mut state = self.state.lock();
        if version < state.version || state.lock.as_ref() == lock {
            return Ok(false);
        }
        let mut data = DataKeys::clone(&self.data.load());
        let begins = state.lock.is_none() && lock.is_some();
        let mut next = state.clone();
        (next.lock, next.version) = (lock.cloned(), version);
        if begins {
            next.node_keys.insert(0, Key::generate()?);
            let before = std::mem::replace(&mut data.current, Key::generate()?);
            data.older.insert(0, before);
        }
        self.persist(&next, data)?;
        *state = next;
        self.node_key.send_replace(state.wrapping_key().cloned());
        Ok(begins)
    }

    /// Records the level of the state before anything of it is stored. From then on, a version of Skep
    /// that does not know the level is refused the keys.
    pub fn record_schema_level(&self, level: u32) -> Result<()> {
        let mut state = self.state.lock();
        if level <= state.level {
            return Ok(());
        }
        let mut next = state.clone();
        next.level = level;
        self.persist(&next, DataKeys::clone(&self.data.load()))?;
        *state = next;
        Ok(())
    }

    fn persist(&self, state: &KeyState, data: DataKeys) -> Result<()> {
        file::write(&self.path, &data, state)?;
        self.data.store(Arc::new(data));
        Ok(())
    }
}

impl LockedKeys {
    /// Decrypts the keys. Distinguishes a wrong key from a damaged file.
    pub fn unlock(&self, key: &UnlockKey) -> Result<Arc<ManagerKeys>> {
        let (wanted, given) = (&self.locked.key, format_key_id(key.key().id()));
        if *wanted != given {
            return Err(Error::permission(format!(
                "invalid key: this manager was locked on {} with key {wanted}, not key {given}",
                self.locked_since()
            ))
            .at("unlock key")
            .hint(
                "if the key was rotated while this manager was offline, use the key that was \
                 current when it went offline; if that key is lost, run skep swarm leave --force, \
                 then join again",
            ));
        }
        file::decrypt(self, key)
    }

    /// Returns the name of the unlock key that decrypts these keys.
    pub fn unlock_key_id(&self) -> &str {
        &self.locked.key
    }

    /// Returns when the keys were locked.
    pub fn locked_since(&self) -> String {
        jiff::Timestamp::from_nanosecond(self.locked.since_ns.into())
            .map(|at| at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
