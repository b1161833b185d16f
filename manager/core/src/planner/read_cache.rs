//! Cache of the slot that the rules read last, because one evaluation of a slot
//! reads its tasks a dozen times. Every change updates it, so it is never stale.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::Task;

use super::task_records::{age_sort_key, slot_tasks_oldest_first};
use crate::state::{AppliedTransaction, ObjectChange, SlotKey, World};

/// The last slot that was read.
#[derive(Default)]
pub(super) struct ReadCache {
    slot: Option<(SlotKey, Vec<Arc<Task>>)>,
}

impl ReadCache {
    /// Returns the task records of a slot, oldest first.
    pub fn slot_tasks(&mut self, world: &World, key: &SlotKey) -> Vec<Arc<Task>> {
        match &self.slot {
            Some((last, records)) if last == key => records.clone(),
            _ => {
                let records = slot_tasks_oldest_first(world, key);
                self.slot = Some((key.clone(), records.clone()));
                records
            }
        }
    }

    /// Updates the cache. Has to be called with every change of the state that is read through it.
    pub fn observe(&mut self, applied: &AppliedTransaction) {
        for changed in &applied.changed {
            // A task never changes its slot.
            if let ObjectChange::Task(before, after) = changed
                && let Some((key, records)) = &mut self.slot
                && let Some(task) = after.as_ref().or(before.as_ref())
                && SlotKey::for_task(task) == *key
            {
                records.retain(|t| t.id() != task.id());
                records.extend(after.clone());
                records.sort_by(|a, b| age_sort_key(a).cmp(&age_sort_key(b)));
            }
        }
    }
}
