//! Encryption of a store's values and files.

use std::io;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use skep_proto::seal::{self, Key, sealing_key_id};

use crate::keys::ManagerKeys;

/// Encrypts with the manager's newest data key, decrypts with any. Clones share the keys.
#[derive(Debug, Clone)]
pub struct StoreCipher {
    keys: Arc<ManagerKeys>,
    /// Read lock: ordinary writes. Write lock: re-encryption of existing data.
    reencrypting: Arc<RwLock<()>>,
}

impl StoreCipher {
    pub(super) fn new(keys: Arc<ManagerKeys>) -> Self {
        Self {
            keys,
            reencrypting: Arc::default(),
        }
    }

    /// Returns the manager's data keys.
    pub fn keys(&self) -> &ManagerKeys {
        &self.keys
    }

    /// Blocks re-encryption while a value is encrypted and written.
    pub(super) fn lock_shared(&self) -> RwLockReadGuard<'_, ()> {
        self.reencrypting.read()
    }

    /// Blocks all other writes.
    pub(super) fn lock_exclusive(&self) -> RwLockWriteGuard<'_, ()> {
        self.reencrypting.write()
    }

    /// Returns the key that encrypts new data.
    pub(super) fn current_key(&self) -> Key {
        self.keys.data_keys().current.clone()
    }

    /// Returns the key with which `sealed` was encrypted.
    pub(super) fn decryption_key_for(&self, sealed: &[u8]) -> Result<Key, String> {
        let keys = self.keys.data_keys();
        let id = sealing_key_id(sealed).ok_or(
            "is not encrypted, unlike the rest of the store: it was tampered with or damaged",
        )?;
        let key = keys.all().find(|key| key.id() == id).cloned();
        key.ok_or_else(|| {
            format!(
                "is encrypted with key {}, which is not in {}: restore that file from the same \
                 backup",
                seal::format_key_id(id),
                self.keys.path().display()
            )
        })
    }

    pub(super) fn encrypt(&self, place: &[u8], content: &[u8]) -> io::Result<Vec<u8>> {
        self.current_key()
            .seal(place, content)
            .map_err(io::Error::other)
    }

    /// Decrypts. The error text continues a sentence that begins with the name of the data.
    pub(super) fn decrypt(&self, place: &[u8], sealed: &[u8]) -> Result<Vec<u8>, String> {
        self.decryption_key_for(sealed)?
            .open(place, sealed)
            .ok_or_else(|| "was modified or damaged: integrity check failed".to_owned())
    }
}
