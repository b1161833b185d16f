//! Cache of the service and slot that the rules read last, because one evaluation of
//! a slot reads them a dozen times. Every change updates it, so it is never stale.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task};

use super::task_records::{age_sort_key, slot_tasks_oldest_first};
use crate::state::{AppliedTransaction, ObjectChange, SlotKey, World};

/// The last service and the last slot that were read.
#[derive(Default)]
pub(super) struct ReadCache {
    service: Option<Arc<Service>>,
    slot: Option<(SlotKey, Vec<Arc<Task>>)>,
}

impl ReadCache {
    pub fn service(&mut self, world: &World, id: &str) -> Option<Arc<Service>> {
        if self.service.as_ref().is_none_or(|s| s.id() != id) {
            self.service = world.service(id).cloned();
        }
        self.service.clone()
    }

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
            match changed {
                ObjectChange::Task(before, after) => {
                    self.observe_task(before.as_ref(), after.as_ref())
                }
                ObjectChange::Service(..) => self.service = None,
                _ => {}
            }
        }
    }

    fn observe_task(&mut self, before: Option<&Arc<Task>>, after: Option<&Arc<Task>>) {
        // A task never changes its slot.
        if let Some((key, records)) = &mut self.slot
            && let Some(task) = after.or(before)
            && SlotKey::for_task(task) == *key
        {
            records.retain(|t| t.id() != task.id());
            records.extend(after.cloned());
            records.sort_by(|a, b| age_sort_key(a).cmp(&age_sort_key(b)));
        }
    }
}
