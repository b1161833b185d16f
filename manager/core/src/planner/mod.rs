//! Reconciler: computes the changes that bring the swarm closer
//! to its specification. Pure, and evaluated on the leader only.
//!
//! - [`Planner::observe`] marks what a transaction changed.
//! - [`Planner::decide`] turns the marks into changes: which tasks should exist (`orchestrate`),
//!   what follows when one ends or its node is lost (`restart`, `adopt`, `disconnect`), how tasks
//!   leave their nodes gracefully (`depart`, `rebalance`, `home`), which slots stay empty while
//!   their volumes are copied (`hold`), where data is and when it moves (`volumes`), which nodes are gone for good (`absent`), which jobs run
//!   (`jobs`), which services start before others (`order`), what scaling to zero leaves behind
//!   (`sleep`), how a new template is rolled out
//!   (`update`), on which node tasks run (`schedule`), which addresses they get (`addresses`), when
//!   volumes are backed up (`volume_backups`), which records are kept (`reap`). Each module works on
//!   the replicated state as the one before left it, so one decision is complete.
//! - [`explain()`] describes what the swarm is waiting for; [`foresee`] simulates a change.
//!
//! Invariant: all planner state can be rebuilt from the state, because a new leader starts with
//! nothing else. Deadlines are stored in the state; the timers here only say when to re-evaluate.
//! The planner reads no clock, does no I/O, and draws from the given seed only.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod absent;
mod addresses;
mod adopt;
mod backoff;
mod depart;
mod dirty;
mod disconnect;
mod draft;
mod explain;
mod explain_backups;
mod explain_counts;
mod explain_crashes;
mod explain_grants;
mod explain_hosts;
mod explain_moves;
pub mod follow_image;
mod foresee;
mod health_report;
mod hold;
mod home;
mod jobs;
mod orchestrate;
mod order;
mod read_cache;
mod reap;
mod reason;
pub mod rebalance;
mod restart;
pub mod scaling;
pub mod schedule;
mod sleep;
mod slot;
mod slot_index;
mod static_addresses;
mod update;
pub mod volume_backups;
pub(crate) mod volumes;

use std::collections::BTreeSet;

use skep_proto::objects::Identified;
use skep_proto::v1::{Change, Task};

use crate::state::{Applied, ById, Id, Nanos, Seed, World};
use addresses::AddressAllocator;
use backoff::delays_placement;
use dirty::DirtySet;
use draft::Draft;
use jobs::RunsByJob;
use order::StartOrder;
use schedule::{Affinities, CachedRequirements, NodeIndex, NodeReservations, PendingQueue, Usage};
use slot_index::SlotIndexes;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use crate::compat::planner::*;
pub use explain::explain;
pub use explain_hosts::outdated_state_problem;
pub use foresee::{Forecast, foresee};
pub use hold::{unfit_reason, with_slot_home};
pub use order::{dependency_wait_message, is_awaited};
pub use reason::{Because, Reason};
pub(crate) use sleep::why_none_is_ready;

/// Maximum changes per decision, which keeps a log entry below 2 MB. If there
/// are more, `wake_at` is `now`, so that the next decision follows at once.
pub const CHANGES_MAX: usize = 4_000;

/// Maximum rule evaluations per decision. Reached only if two rules undo each other;
/// the rest is then left to the next decision, instead of this one never ending.
const LOOKS_MAX: usize = 500_000;

/// Decision state of the leader: dirty marks, and indexes that save searching the replicated state.
#[derive(Debug)]
pub struct Planner {
    dirty: DirtySet,
    fleets: SlotIndexes,
    usage: Usage,
    queue: PendingQueue,
    nodes: NodeIndex,
    affinities: Affinities,
    promises: NodeReservations,
    addresses: AddressAllocator,
    /// Cached placement requirements of each service's tasks.
    wants: ById<Vec<CachedRequirements>>,
    /// Ids of the global services.
    globals: BTreeSet<String>,
    jobs: RunsByJob,
    order: StartOrder,
    /// Services whose tasks may be unevenly spread; tracked only while rebalancing is on.
    uneven: BTreeSet<String>,
    /// Subset of `uneven` whose moves found no node with room; retried when resources are freed.
    crowded: BTreeSet<String>,
    /// Volumes that have to leave their nodes and are not moving yet.
    misplaced: BTreeSet<String>,
}

/// Result of [`Planner::decide`]: what to commit, when to decide again, and why.
#[derive(Debug, Clone, Default)]
pub struct Decision {
    /// Changes to commit as one transaction, in this order.
    pub changes: Vec<Change>,
    /// Time of the next decision if nothing changes before; never before `now`.
    pub wake_at: Option<Nanos>,
    /// Reasons for the changes, for the log.
    pub reasons: Vec<Reason>,
}

impl Planner {
    /// Creates the planner of a new leader, which has to evaluate every object.
    pub fn new(world: &World) -> Self {
        Self {
            dirty: DirtySet::all_dirty(world),
            fleets: SlotIndexes::default(),
            usage: Usage::default(),
            queue: PendingQueue::default(),
            nodes: NodeIndex::default(),
            affinities: Affinities::default(),
            promises: NodeReservations::default(),
            addresses: AddressAllocator::default(),
            wants: ById::default(),
            globals: BTreeSet::new(),
            jobs: RunsByJob::default(),
            order: StartOrder::default(),
            uneven: BTreeSet::new(),
            crowded: BTreeSet::new(),
            misplaced: BTreeSet::new(),
        }
    }

    /// Marks what a transaction changed. Idempotent; the cost is proportional to the changes.
    pub fn observe(&mut self, applied: &Applied) {
        self.dirty.observe(applied);
    }

    /// Returns the changes that follow from everything observed and from timers
    /// that are due. Idempotent: once the changes are applied (observing them
    /// is optional), the same call at the same `now` returns none, unless
    /// [`CHANGES_MAX`] cut the result short. In that case `wake_at` is `now`.
    pub fn decide(&mut self, world: &World, now: Nanos, seed: Seed) -> Decision {
        let mut draft = Draft::new(world, now, seed);
        self.dirty.fire_timers(now);
        let mut cut_short = true;
        for _ in 0..LOOKS_MAX {
            if draft.is_full() {
                break;
            }
            if !self.evaluate_next(&mut draft) {
                cut_short = false;
                break;
            }
        }
        // If the decision was cut short, failures may be counted but not stored yet. They would be lost
        // with the draft.
        self.store_update_failures(&mut draft);
        self.dirty.clear_transient();
        let wake_at = if cut_short {
            Some(now)
        } else {
            self.dirty.next_timer()
        };
        let (changes, reasons) = draft.finish();
        Decision {
            changes,
            wake_at,
            reasons,
        }
    }

    /// Re-evaluates one marked object; returns `false` when none is left.
    fn evaluate_next(&mut self, draft: &mut Draft) -> bool {
        if self.dirty.take_all() {
            let ids = draft.world.services().map(|s| s.id().to_owned());
            self.dirty.fleets.extend(ids);
        } else if std::mem::take(&mut self.dirty.absent) {
            self.remove_absent_nodes(draft);
        } else if let Some(id) = self.dirty.nodes.pop_first() {
            self.handle_node_change(draft, &id);
        } else if let Some(id) = self.dirty.fleets.pop_first() {
            self.handle_service_change(draft, &id);
        } else if let Some(key) = self.dirty.slots.pop_first() {
            self.reconcile_slot(draft, &key);
        } else if !draft.failures.is_empty() {
            self.store_update_failures(draft);
        } else if let Some(id) = self.dirty.services.pop_first() {
            self.orchestrate(draft, &id);
        } else {
            while let Some(id) = self.dirty.tasks.pop_first() {
                self.sync_task(draft, &id);
            }
            if self.reconcile_next_volume(draft) {
                return true;
            }
            while let Some(id) = self.dirty.gates.pop_first() {
                self.order.mark_timeout_due(&id);
            }
            if std::mem::take(&mut self.dirty.let_go) && self.handle_released_addresses(draft) {
                return true;
            }
            return self.check_next_gate(draft) || self.schedule(draft);
        }
        true
    }

    fn sync_task(&mut self, draft: &Draft, id: &Id) {
        self.sync_task_record(draft, id, draft.world.task(id).map(|task| &**task));
    }

    /// Updates resource usage, start order and queue for a task; `None` when its record was
    /// deleted.
    fn sync_task_record(&mut self, draft: &Draft, id: &Id, task: Option<&Task>) {
        self.usage.sync(id, task, draft.now);
        let held = self.order.sync(&draft.world, id, task) || task.is_some_and(delays_placement);
        self.queue.sync(&draft.world, id, task.filter(|_| !held));
    }
}
