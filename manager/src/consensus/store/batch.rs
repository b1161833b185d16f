//! Write batch before encryption.

use std::io;

use rocksdb::WriteBatch;

use super::{Store, aead_associated_data};

/// Changes that are written atomically.
#[derive(Debug, Default)]
pub(super) struct Batch {
    changes: Vec<BatchOp>,
    bytes: usize,
}

#[derive(Debug)]
enum BatchOp {
    Put(&'static str, Vec<u8>, Vec<u8>),
    Delete(&'static str, Vec<u8>),
    DeleteRange(&'static str, Vec<u8>, Vec<u8>),
}

impl Batch {
    /// Puts a value under a key.
    pub fn put(&mut self, family: &'static str, key: impl Into<Vec<u8>>, value: Vec<u8>) {
        let key = key.into();
        self.bytes += key.len() + value.len();
        self.changes.push(BatchOp::Put(family, key, value));
    }

    /// Removes a key.
    pub fn delete(&mut self, family: &'static str, key: impl Into<Vec<u8>>) {
        self.changes.push(BatchOp::Delete(family, key.into()));
    }

    /// Removes all keys from `from` up to `to`.
    pub fn delete_range(
        &mut self,
        family: &'static str,
        from: impl Into<Vec<u8>>,
        to: impl Into<Vec<u8>>,
    ) {
        self.changes
            .push(BatchOp::DeleteRange(family, from.into(), to.into()));
    }

    /// Returns the size of the batch in bytes.
    pub fn size_bytes(&self) -> usize {
        self.bytes
    }

    /// Encrypts the batch for the database. The guard of `StoreCipher::lock_shared` must be held until the
    /// batch is written.
    pub fn encrypt(self, store: &Store) -> io::Result<WriteBatch> {
        let sealer = store.location().sealer();
        let mut batch = WriteBatch::default();
        for change in self.changes {
            match change {
                BatchOp::Put(family, key, value) => {
                    let value = sealer.encrypt(&aead_associated_data(family, &key), &value)?;
                    batch.put_cf(store.column_family(family)?, key, value);
                }
                BatchOp::Delete(family, key) => batch.delete_cf(store.column_family(family)?, key),
                BatchOp::DeleteRange(family, from, to) => {
                    batch.delete_range_cf(store.column_family(family)?, from, to);
                }
            }
        }
        Ok(batch)
    }
}
