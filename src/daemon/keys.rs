//! In-memory copy of the manager's keys.

use std::sync::Arc;

use parking_lot::Mutex;
use skep_manager::keys::{LoadedKeys, LockedKeys, ManagerKeys};
use skep_proto::seal::Key;
use skep_proto::unlock::UnlockKey;
use skep_proto::{Error, Result};

use super::data_dir::{DataDir, remove_path};

/// The manager's keys, loaded once per process. They are kept when a manager restarts, because
/// locked keys could not be read again.
#[derive(Debug, Default)]
pub struct KeyCache(Mutex<Option<Arc<ManagerKeys>>>);

impl KeyCache {
    /// Returns the keys; loads or creates them on first use. A store without keys was written by a
    /// version without encryption.
    pub fn load_or_create(&self, data: &DataDir) -> Result<Arc<ManagerKeys>> {
        let mut held = self.0.lock();
        if let Some(keys) = &*held {
            return Ok(keys.clone());
        }
        let path = data.manager_keys_path();
        let keys = match ManagerKeys::load(&path)? {
            Some(LoadedKeys::Open(keys)) => keys,
            Some(LoadedKeys::Locked(locked)) => return Err(self::locked_error(&locked)),
            None => ManagerKeys::create(&path, data.raft_path().join("db").exists())?,
        };
        *held = Some(keys.clone());
        Ok(keys)
    }

    /// Returns the locked keys that have to be unlocked before the node can start, if any.
    pub fn locked_keys(&self, data: &DataDir) -> Result<Option<LockedKeys>> {
        if self.0.lock().is_some() {
            return Ok(None);
        }
        Ok(match ManagerKeys::load(&data.manager_keys_path())? {
            Some(LoadedKeys::Locked(locked)) => Some(locked),
            Some(LoadedKeys::Open(_)) | None => None,
        })
    }

    /// Decrypts the keys with the unlock key and keeps them in memory.
    pub fn unlock(&self, data: &DataDir, key: &UnlockKey) -> Result<()> {
        if let Some(locked) = self.locked_keys(data)? {
            *self.0.lock() = Some(locked.unlock(key)?);
        }
        Ok(())
    }

    /// Returns the keys with which this node's private key may be encrypted on disk.
    pub fn key_encryption_keys(&self, data: &DataDir) -> Result<Vec<Key>> {
        if !data.manager_keys_path().exists() {
            return Ok(Vec::new());
        }
        Ok(self.load_or_create(data)?.wrapping_keys_in_use())
    }

    /// Drops the keys from memory.
    pub fn clear(&self) {
        *self.0.lock() = None;
    }

    /// Drops the keys from memory and deletes them from disk.
    pub fn delete_keys(&self, data: &DataDir) -> Result<()> {
        let mut held = self.0.lock();
        remove_path(&data.manager_keys_path())?;
        *held = None;
        Ok(())
    }
}

/// Builds the error of a locked node, in Swarm's words.
pub(super) fn locked_error(keys: &LockedKeys) -> Error {
    Error::precondition(
        "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"skep \
         swarm unlock\" to unlock it.",
    )
    .hint(format!(
        "this manager was locked on {} with key {}; this node's containers keep running",
        keys.locked_since(),
        keys.unlock_key_id()
    ))
}
