//! Serializes the replicated state to records and back, for snapshots and the state store.

use std::sync::Arc;

use skep_proto::v1::{Head, Record, Remembered, record};

use super::World;

impl World {
    /// Iterates over the state's version, objects and remembered responses, as records.
    pub fn records(&self) -> impl Iterator<Item = Record> + '_ {
        let head = record::Record::Head(Head {
            version: self.version,
        });
        let objects = self.objects().map(record::Record::Object);
        let remembered = self.outcome_ages.keys().filter_map(|(version, id)| {
            self.outcomes.get(id).map(|(_, outcome)| {
                record::Record::Remembered(Remembered {
                    version: *version,
                    outcome: Some(Arc::unwrap_or_clone(outcome.clone())),
                })
            })
        });
        std::iter::once(head)
            .chain(objects)
            .chain(remembered)
            .map(|record| Record {
                record: Some(record),
            })
    }

    /// Loads one record into a state that is being restored, in any order.
    pub fn load(&mut self, record: Record) {
        match record.record {
            Some(record::Record::Head(head)) => self.version = head.version,
            Some(record::Record::Object(object)) => {
                self.put_object(object, None);
            }
            Some(record::Record::Remembered(remembered)) => {
                if let Some(outcome) = remembered.outcome {
                    self.cache_response(remembered.version, outcome);
                }
            }
            None => {}
        }
    }
}
