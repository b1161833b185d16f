//! Nodes that are preferred for a task because they have a copy of its volumes, although it may run
//! elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Service, SwarmVolume, Task};

use super::filter::Wants;
use crate::planner::draft::Draft;
use crate::planner::slot::age;
use crate::planner::volumes::is_ignored;
use crate::planner::{Planner, hold};
use crate::state::SlotKey;
use crate::state::volume::has_started;

/// Nodes that have a copy of each volume and were not tried yet, for one group of tasks.
pub(super) type Copies = BTreeMap<String, Vec<Arc<Node>>>;

impl Planner {
    /// Returns a preferred node that fits: where the slot was held or last ran, or else one that has a
    /// copy and no task of the service.
    pub(super) fn preferred(
        &mut self,
        draft: &Draft,
        service: &Service,
        wants: &Wants,
        task: &Task,
        copies: &mut Copies,
    ) -> Option<Arc<Node>> {
        let world = &draft.world;
        if let Some(node) = hold::held_on(world, service, task) {
            // The record that said so may go now.
            self.dirty.slots.insert(SlotKey::of(task));
            if self.fits(wants, self.usage.known(node.id())).is_ok() {
                return Some(node);
            }
        }
        let is_local = |volume: &&Arc<SwarmVolume>| {
            matches!(volume.driver.as_str(), "" | "local")
                && (volume.declared || !is_ignored(world))
        };
        let volume = world.volumes_of_task(task).find(is_local)?;
        let failures = self.usage.failures_of(&wants.service_id, wants.template);
        let is_good = |node: &Node| {
            let number = self.usage.known(node.id());
            self.fits(wants, number).is_ok()
                && self.usage.failures_on(failures, number, draft.now) == 0
        };
        let earlier = world.tasks_in_slot(&SlotKey::of(task));
        let earlier =
            earlier.filter(|other| has_started(other) && other.volumes.contains(&volume.name));
        let last = earlier
            .max_by_key(|other| age(other))
            .and_then(|last| world.node(&last.node_id));
        if let Some(node) = last.filter(|node| is_good(node)) {
            return Some(node.clone());
        }
        let untried = copies.entry(volume.name.clone());
        let untried =
            untried.or_insert_with(|| world.nodes_reporting(&volume.name).cloned().collect());
        std::iter::from_fn(|| untried.pop()).find(|node| {
            self.usage
                .here(&wants.service_id, self.usage.known(node.id()))
                == 0
                && is_good(node)
        })
    }
}
