//! A decision, as an ordered list of steps.

use std::mem::take;

use skep_proto::id::ServiceId;
use skep_proto::objects::Identified;
use skep_proto::v1::Task;

use super::backoff::must_wait_before_scheduling;
use super::draft::PlanDraft;
use super::{Planner, PlannerOutput};
use crate::state::{Id, Nanos, Seed, World};

/// Maximum steps per decision. Reached only if two rules undo each other;
/// the rest is then left to the next decision, instead of this one never ending.
const STEPS_PER_DECISION_MAX: usize = 500_000;

impl Planner {
    /// Returns the changes that follow from everything observed and from timers
    /// that are due. Idempotent: once the changes are applied (observing them
    /// is optional), the same call at the same `now` returns none, unless
    /// [`CHANGES_MAX`](super::CHANGES_MAX) cut the result short. In that case `wake_at` is `now`.
    pub fn decide(&mut self, world: &World, now: Nanos, seed: Seed) -> PlannerOutput {
        let mut draft = PlanDraft::new(world, now, seed);
        self.dirty.fire_timers(now);
        let is_complete = self.run_all_steps(&mut draft);
        // If the decision was cut short, failures may be counted but not stored yet. They would be lost
        // with the draft.
        self.store_update_failures(&mut draft);
        self.dirty.clear_transient_marks();
        let wake_at = if is_complete {
            self.dirty.next_timer()
        } else {
            Some(now)
        };
        let (changes, reasons) = draft.finish();
        PlannerOutput {
            changes,
            wake_at,
            reasons,
        }
    }

    /// Takes the first step that has work; returns `false` if none has. The list starts over after
    /// each step, so a step sees only objects that the steps above it have settled.
    fn run_next_step(&mut self, draft: &mut PlanDraft) -> bool {
        if take(&mut self.dirty.all) {
            let ids = draft.world.services().map(|s| ServiceId::from(s.id()));
            self.dirty.changed_services.extend(ids);
        } else if take(&mut self.dirty.absent) {
            self.remove_absent_nodes(draft);
        } else if let Some(id) = self.dirty.nodes.pop_first() {
            self.handle_node_change(draft, &id);
        } else if let Some(id) = self.dirty.changed_services.pop_first() {
            self.handle_service_change(draft, &id);
        } else if let Some(key) = self.dirty.slots.pop_first() {
            self.reconcile_slot(draft, &key);
        } else if !draft.failures.is_empty() {
            self.store_update_failures(draft);
        } else if let Some(id) = self.dirty.services.pop_first() {
            self.orchestrate_service(draft, &id);
        } else if !self.dirty.tasks.is_empty() {
            while let Some(id) = self.dirty.tasks.pop_first() {
                self.sync_task(draft, &id);
            }
        } else {
            return self.reconcile_next_volume(draft)
                || (take(&mut self.dirty.addresses_released)
                    && self.handle_released_addresses(draft))
                || self.check_next_dependency_gate(draft)
                || self.schedule(draft);
        }
        true
    }

    /// Takes steps until none has work; returns `false` if a limit is reached first.
    fn run_all_steps(&mut self, draft: &mut PlanDraft) -> bool {
        for _ in 0..STEPS_PER_DECISION_MAX {
            if draft.is_full() {
                return false;
            }
            if !self.run_next_step(draft) {
                return true;
            }
        }
        false
    }

    pub(super) fn sync_task(&mut self, draft: &PlanDraft, id: &Id) {
        self.sync_task_indexes(draft, id, draft.world.task(id).map(|task| &**task));
    }

    /// Updates resource usage, start order and queue for a task; `None` when its record was
    /// deleted.
    pub(super) fn sync_task_indexes(&mut self, draft: &PlanDraft, id: &Id, task: Option<&Task>) {
        self.usage.sync_task(id, task, draft.now);
        let held = self.order.sync_task(&draft.world, id, task)
            || task.is_some_and(must_wait_before_scheduling);
        self.queue
            .sync_task(&draft.world, id, task.filter(|_| !held));
    }
}
