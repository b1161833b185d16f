//! Nodes that are preferred for a task because they have a copy of its volumes, although it may run
//! elsewhere.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Service, SwarmVolume, Task};

use crate::planner::draft::PlanDraft;
use crate::planner::fit::filter::TaskRequirements;
use crate::planner::settings::ignores_volume_locality;
use crate::planner::task_records::age_sort_key;
use crate::planner::{Planner, hold};
use crate::state::SlotKey;
use crate::state::volume::has_task_started;

/// Nodes that have a copy of each volume and were not tried yet, for one group of tasks.
pub(super) type UntriedNodesByVolume = BTreeMap<String, Vec<Arc<Node>>>;

impl Planner {
    /// Returns a preferred node that fits: where the slot was held or last ran, or else one that has a
    /// copy and no task of the service.
    pub(super) fn preferred_node(
        &mut self,
        draft: &PlanDraft,
        service: &Service,
        wants: &TaskRequirements,
        task: &Task,
        copies: &mut UntriedNodesByVolume,
    ) -> Option<Arc<Node>> {
        let world = &draft.world;
        if let Some(node) = hold::held_slot_node(world, service, task) {
            // The record that said so may go now.
            self.dirty.slots.insert(SlotKey::for_task(task));
            let number = self.usage.lookup_node_index(node.id());
            if self.check_fit(wants, number).is_ok() {
                return Some(node);
            }
        }
        let is_local = |volume: &&Arc<SwarmVolume>| {
            matches!(volume.driver.as_str(), "" | "local")
                && (volume.declared || !ignores_volume_locality(world))
        };
        let volume = world.volumes_of_task(task).find(is_local)?;
        let failures = self.usage.template_failures(wants);
        let is_good = |node: &Node| {
            let number = self.usage.lookup_node_index(node.id());
            self.check_fit(wants, number).is_ok()
                && self.usage.recent_failure_count(failures, number, draft.now) == 0
        };
        let earlier = world.tasks_in_slot(&SlotKey::for_task(task));
        let earlier =
            earlier.filter(|other| has_task_started(other) && other.volumes.contains(&volume.name));
        let last = earlier
            .max_by_key(|other| age_sort_key(other))
            .and_then(|last| world.node(&last.node_id));
        if let Some(node) = last.filter(|node| is_good(node)) {
            return Some(node.clone());
        }
        let untried = copies.entry(volume.name.clone());
        let untried = untried.or_insert_with(|| {
            world
                .nodes_reporting_volume(&volume.name)
                .cloned()
                .collect()
        });
        std::iter::from_fn(|| untried.pop()).find(|node| {
            let number = self.usage.lookup_node_index(node.id());
            self.usage
                .service_task_count_on_node(&wants.service_id, number)
                == 0
                && is_good(node)
        })
    }
}
