//! Re-encrypts a store with the newest data key, if an older version left it unencrypted, or if its
//! key was stored unprotected on the disk.

use std::io;

use rocksdb::{
    BottommostLevelCompaction, CompactOptions, Direction, FlushOptions, IteratorMode, WriteBatch,
};
use skep_proto::seal::{KeyId, sealing_key_id};

use super::{FAMILIES, Store, aead_associated_data, snapshot};

/// Maximum values re-encrypted per batch, while other writes wait.
const VALUES_MAX: usize = 256;
/// Maximum bytes re-encrypted per batch.
const BYTES_MAX: usize = 1 << 20;

impl Store {
    /// Re-encrypts everything with the newest key, and purges the old values from the database
    /// files. Other writes may go on meanwhile. Does nothing when there is only one key and
    /// everything is encrypted with it. Ends early when `stopped`. Blocks.
    pub(in crate::consensus) fn reencrypt_all(&self, stopped: &dyn Fn() -> bool) -> io::Result<()> {
        let sealer = self.location().sealer();
        loop {
            let keys = sealer.keys().data_keys();
            if keys.is_rotation_complete() {
                return Ok(());
            }
            let (newest, plain) = (keys.current.id(), keys.unsealed);
            let mut sealed = 0usize;
            for family in FAMILIES {
                let mut from = Some(Vec::new());
                while let Some(key) = from {
                    if stopped() {
                        return Ok(());
                    }
                    let (next, count) = self.reencrypt_batch(family, &key, newest, plain)?;
                    from = next;
                    sealed += count;
                }
            }
            snapshot::reencrypt_all(self.location(), plain)?;
            self.flush()?;
            self.compact_column_families()?;
            // Drops the older keys last, because some data is encrypted with them until now.
            sealer
                .keys()
                .finish_rotation(newest)
                .map_err(io::Error::other)?;
            tracing::info!(
                values = sealed,
                "re-encrypted the Raft store with its newest key"
            );
        }
    }

    /// Re-encrypts one batch of values from `from` on. Returns the key at which to continue, and
    /// the number of values that were re-encrypted.
    fn reencrypt_batch(
        &self,
        family: &'static str,
        from: &[u8],
        newest: KeyId,
        plain: bool,
    ) -> io::Result<(Option<Vec<u8>>, usize)> {
        self.check_no_write_failure()?;
        let sealer = self.location().sealer();
        let _alone = sealer.lock_exclusive();
        let (mut batch, mut bytes) = (WriteBatch::default(), 0);
        let mut next = None;
        let mode = IteratorMode::From(from, Direction::Forward);
        let items = self.db().iterator_cf(self.column_family(family)?, mode);
        for (seen, item) in items.enumerate() {
            let (key, value) = item.map_err(|error| self.to_io_error("read", error))?;
            if seen >= VALUES_MAX || bytes >= BYTES_MAX {
                next = Some(key.into_vec());
                break;
            }
            let content = match sealing_key_id(&value) {
                Some(id) if id == newest => continue,
                None if plain => value.into_vec(),
                _ => self.decrypt_value(family, &key, &value)?,
            };
            bytes += content.len();
            let sealed = sealer.encrypt(&aead_associated_data(family, &key), &content)?;
            batch.put_cf(self.column_family(family)?, key, sealed);
        }
        let count = batch.len();
        self.db()
            .write(batch)
            .map_err(|error| self.record_write_failure("write to", error))?;
        Ok((next, count))
    }

    /// Purges replaced and deleted values from the database files and the write-ahead log.
    fn compact_column_families(&self) -> io::Result<()> {
        let mut flush = FlushOptions::default();
        flush.set_wait(true);
        let mut compact = CompactOptions::default();
        compact.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        compact.set_exclusive_manual_compaction(false);
        for family in FAMILIES {
            self.db()
                .flush_cf_opt(self.column_family(family)?, &flush)
                .map_err(|error| self.to_io_error("flush", error))?;
        }
        for family in FAMILIES {
            let (family, unbounded) = (self.column_family(family)?, None::<&[u8]>);
            self.db()
                .compact_range_cf_opt(family, unbounded, unbounded, &compact);
        }
        Ok(())
    }
}
