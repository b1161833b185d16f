//! Computes placement verdicts from the replicated state alone, without a planner's indexes.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Service, Task, Verdict};

use super::affinity::Affinities;
use super::collect_usage;
use super::filter::TaskRequirements;
use super::locality::{
    AllowedNodes, NodesWithStaleCopies, allowed_nodes, best_node_without_stale_copy,
    may_stay_on_drained_node, unplaceable_verdict,
};
use super::networks::{
    address_in_use_verdict, exhausted_network_verdict, requirements_with_encryption,
};
use super::usage::ClusterUsage;
use super::verdict::RejectionCounts;
use crate::planner::home::with_slot_home_node;
use crate::state::change::put_change;
use crate::state::{Nanos, World};

/// Computes verdicts for the tasks of `service`. Searches the swarm once, however many of them wait.
pub(crate) struct SchedulabilityChecker<'a> {
    pub world: &'a World,
    pub service: &'a Service,
    pub now: Nanos,
    in_use: OnceCell<(ClusterUsage, Affinities)>,
    templates: BTreeMap<u64, TemplateFitCache>,
}

/// Findings that hold for all tasks of one task template.
struct TemplateFitCache {
    wants: TaskRequirements,
    /// Why no task gets an address; `None` if one does.
    no_address: Option<Arc<Verdict>>,
    /// Why a task that may run on any node fits on none; `None` if it fits on one.
    no_node: Option<Arc<Verdict>>,
}

impl<'a> SchedulabilityChecker<'a> {
    pub fn new(world: &'a World, service: &'a Service, now: Nanos) -> Self {
        Self {
            world,
            service,
            now,
            in_use: OnceCell::new(),
            templates: BTreeMap::new(),
        }
    }

    /// Returns why a task of the service fits on no node; `None` when it fits on one.
    pub fn why_unschedulable(&mut self, task: &Task) -> Option<Arc<Verdict>> {
        let (world, service, now) = (self.world, self.service, self.now);
        let (usage, affinities) = self.in_use.get_or_init(|| collect_usage(world, now));
        let why_none_fits = |wants: &TaskRequirements, stale: &NodesWithStaleCopies| {
            let fit = |node: &Node| wants.check_fit(node, usage.for_node(node.id()));
            let tally = best_node_without_stale_copy(world, stale, fit, |_| 0).err()?;
            Some(Arc::new(tally.into_verdict(wants, now, false)))
        };
        let version = task.template_version;
        let template = self.templates.entry(version).or_insert_with(|| {
            let mut wants = requirements_with_encryption(world, service, version);
            wants.rules = affinities.affinity_rules_for_tasks(world, usage, &wants);
            TemplateFitCache {
                no_address: exhausted_network_verdict(world, &wants, now).map(Arc::new),
                no_node: why_none_fits(&wants, &NodesWithStaleCopies::new()),
                wants,
            }
        });
        let wants = &template.wants;
        if let Some(verdict) = address_in_use_verdict(world, wants, task, now) {
            return Some(Arc::new(verdict));
        }
        if template.no_address.is_some() {
            return template.no_address.clone();
        }
        let home = match allowed_nodes(world, task) {
            AllowedNodes::On(node) => node,
            AllowedNodes::Anywhere => return template.no_node.clone(),
            AllowedNodes::Avoiding(stale) => return why_none_fits(wants, &stale),
            AllowedNodes::Nowhere { reason, remedy } => {
                return Some(Arc::new(unplaceable_verdict(reason, remedy, now)));
            }
        };
        let wants = &TaskRequirements {
            any_availability: may_stay_on_drained_node(world, task),
            ..wants.clone()
        };
        let tally = match world.node(&home) {
            Some(home) => {
                let refused = wants.check_fit(home, usage.for_node(home.id())).err()?;
                RejectionCounts::for_pinned_task(world, task, home, refused)
            }
            None => RejectionCounts::default(),
        };
        Some(Arc::new(tally.into_verdict(wants, now, task.slot == 0)))
    }
}

/// Returns why a task of the slot could not run on a node if its volumes were there; `None` if it
/// could.
pub fn node_rejection_reason(
    world: &World,
    service: &Service,
    slot: u64,
    node_id: &str,
    now: Nanos,
) -> Option<String> {
    let moved = with_slot_home_node(service, slot, node_id);
    let task = Task {
        service_id: service.id().to_owned(),
        service_name: service.name().to_owned(),
        slot,
        template_version: service.template_version,
        ..Task::default()
    };
    let mut world = world.clone();
    world.apply_change(&put_change(moved.clone()), now);
    let verdict = SchedulabilityChecker::new(&world, &moved, now).why_unschedulable(&task)?;
    Some(verdict.summary.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::testing::{Lab, placement_mut};

    #[test]
    fn pending_tasks_of_a_template_share_one_node_scan() {
        let mut lab = Lab::new(1);
        lab.add_service("web", 3, |spec| placement_mut(spec).max_replicas = 1);
        lab.run_workers();
        let waiting = [lab.task("web", 2), lab.task("web", 3)];
        let service = lab.world.service("web").unwrap();
        let mut counts = SchedulabilityChecker::new(&lab.world, service, lab.now);
        let [second, third] = waiting.map(|task| counts.why_unschedulable(&task).unwrap());
        assert!(Arc::ptr_eq(&second, &third));
        assert!(second.summary.contains("max replicas"), "{second:?}");
        assert_eq!(counts.templates.len(), 1);
    }
}
