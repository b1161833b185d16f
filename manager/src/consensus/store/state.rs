//! Applied state on disk: the same records as in a snapshot, by key.

use std::io;

use prost::Message;
use rocksdb::IteratorMode;
use skep_core::state::{AppliedTransaction, World};
use skep_proto::v1::{Head, Kind, Record, Remembered, record};

use super::{Batch, STATE, Store};
use crate::consensus::convert::invalid_data_error;

/// Key of the record with the state's version.
const HEAD: &[u8] = b"h";
/// Upper bound of all keys in use.
const END: &[u8] = b"\xff";

fn object_key(kind: Kind, id: &str) -> Vec<u8> {
    format!("o/{}/{id}", kind as i32).into_bytes()
}

fn response_key(request_id: &str) -> Vec<u8> {
    format!("r/{request_id}").into_bytes()
}

fn record_key(record: &record::Record) -> Option<Vec<u8>> {
    Some(match record {
        record::Record::Head(_) => HEAD.to_vec(),
        record::Record::Object(object) => object_key(object.kind()?, object.id()),
        record::Record::Remembered(remembered) => {
            response_key(&remembered.outcome.as_ref()?.request_id)
        }
    })
}

fn encode_record(record: record::Record) -> Vec<u8> {
    let record = Some(record);
    Record { record }.encode_to_vec()
}

impl Store {
    /// Records that the store is about to have a state of this level, if it is a new one. Refuses one
    /// of a newer version.
    pub(super) fn record_schema_level(&self, world: &World) -> io::Result<()> {
        if world.cluster().is_none() {
            return Ok(());
        }
        world.check_level().map_err(io::Error::other)?;
        let keys = self.location().sealer().keys();
        keys.record_schema_level(world.level())
            .map_err(io::Error::other)
    }

    /// Loads the replicated state from disk.
    pub(super) fn load_state(&self) -> io::Result<World> {
        let mut world = World::default();
        let family = self.column_family(STATE)?;
        for item in self.db().iterator_cf(family, IteratorMode::Start) {
            let (key, value) = item.map_err(|error| self.to_io_error("read", error))?;
            let value = self.decrypt_value(STATE, &key, &value)?;
            let record = Record::decode(value.as_slice()).map_err(|error| {
                let key = String::from_utf8_lossy(&key);
                invalid_data_error(format!("record {key}: {error}"))
            })?;
            world.load(record);
        }
        Ok(world)
    }
}

/// Writes the changes of one transaction; `world` is the state after it.
pub(super) fn put_changes(batch: &mut Batch, world: &World, applied: &AppliedTransaction) {
    for changed in &applied.changed {
        let (kind, id) = changed.key();
        let key = object_key(kind, id);
        match changed
            .after()
            .map(|object| world.to_storage_format(object))
        {
            Some(object) => batch.put(STATE, key, encode_record(record::Record::Object(object))),
            None => batch.delete(STATE, key),
        }
    }
    for request_id in &applied.remembered {
        if let Some(outcome) = world.cached_response(request_id) {
            let remembered = Remembered {
                version: applied.version,
                outcome: Some((**outcome).clone()),
            };
            let record = encode_record(record::Record::Remembered(remembered));
            batch.put(STATE, response_key(request_id), record);
        }
    }
    for request_id in &applied.forgotten {
        batch.delete(STATE, response_key(request_id));
    }
    let head = Head {
        version: applied.version,
    };
    batch.put(STATE, HEAD, encode_record(record::Record::Head(head)));
}

/// Replaces the stored state with `world`.
pub(super) fn put_full_state(batch: &mut Batch, world: &World) {
    batch.delete_range(STATE, &b""[..], END);
    for record in world.records() {
        if let Some(key) = record.record.as_ref().and_then(record_key) {
            batch.put(STATE, key, record.encode_to_vec());
        }
    }
}
