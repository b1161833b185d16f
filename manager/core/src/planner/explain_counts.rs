//! Counts behind an explanation of one service. Each is made once, however many of its tasks wait.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Service, Task, Verdict};

use super::addresses::{full_network_verdict, requirements_with_encryption};
use super::schedule::filter::Requirements;
use super::schedule::verdict::RefusalTally;
use super::schedule::{Affinities, Usage};
use super::static_addresses::address_in_use_verdict;
use super::volumes::{self, AllowedNodes};
use crate::state::{Nanos, World};

/// Counts for the tasks of `service`, each made when it is first needed.
pub(super) struct ExplainCache<'a> {
    pub world: &'a World,
    pub service: &'a Service,
    pub now: Nanos,
    /// How many replicas are missing, as text.
    pub missing: OnceCell<String>,
    in_use: OnceCell<(Usage, Affinities)>,
    templates: BTreeMap<u64, TemplateFindings>,
}

/// Findings that hold for all tasks of one task template.
struct TemplateFindings {
    wants: Requirements,
    /// Why no task gets an address; `None` if one does.
    no_address: Option<Arc<Verdict>>,
    /// Why a task that may run on any node fits on none; `None` if it fits on one.
    no_node: Option<Arc<Verdict>>,
}

impl<'a> ExplainCache<'a> {
    pub fn new(world: &'a World, service: &'a Service, now: Nanos) -> Self {
        Self {
            world,
            service,
            now,
            missing: OnceCell::new(),
            in_use: OnceCell::new(),
            templates: BTreeMap::new(),
        }
    }

    /// Returns why a task of the service fits on no node; `None` when it fits on one.
    pub fn verdict(&mut self, task: &Task) -> Option<Arc<Verdict>> {
        let (world, service, now) = (self.world, self.service, self.now);
        let (usage, affinities) = self.in_use.get_or_init(|| collect_usage(world, now));
        let version = task.template_version;
        let template = self.templates.entry(version).or_insert_with(|| {
            let mut wants = requirements_with_encryption(world, service, version);
            wants.rules = affinities.rules(world, usage, &wants);
            TemplateFindings {
                no_address: full_network_verdict(world, &wants, now).map(Arc::new),
                no_node: unschedulable_verdict(world, usage, &wants, now).map(Arc::new),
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
        let home = match volumes::allowed_nodes(world, task) {
            AllowedNodes::On(node) => node,
            AllowedNodes::Anywhere => return template.no_node.clone(),
            AllowedNodes::Avoiding(stale) => {
                let fit = |node: &Node| wants.check_fit(node, usage.for_node(node.id()));
                let tally =
                    volumes::best_node_without_stale_copy(world, &stale, fit, |_| 0).err()?;
                return Some(Arc::new(tally.verdict(wants, now, false)));
            }
            AllowedNodes::Nowhere { reason, remedy } => {
                return Some(Arc::new(volumes::unplaceable_verdict(reason, remedy, now)));
            }
        };
        let wants = &Requirements {
            any_availability: volumes::may_stay_on_drained_node(world, task),
            ..wants.clone()
        };
        let mut tally = RefusalTally::default();
        if let Some(home) = world.node(&home) {
            match wants.check_fit(home, usage.for_node(home.id())) {
                Ok(()) => return None,
                Err(refused) => tally.add(home, refused),
            }
            tally.add_non_home_nodes(world, task, home);
        }
        Some(Arc::new(tally.verdict(wants, now, task.slot == 0)))
    }
}

/// Counts what the swarm's tasks use, and collects the services' affinity rules.
pub(super) fn collect_usage(world: &World, now: Nanos) -> (Usage, Affinities) {
    let mut usage = Usage::default();
    for task in world.tasks() {
        usage.sync(&task.id().into(), Some(&**task), now);
    }
    let mut affinities = Affinities::default();
    for service in world.services() {
        drop(affinities.sync(world, service.id()));
    }
    (usage, affinities)
}

/// Returns why tasks that may run on any node fit on none; `None` if they fit on one.
fn unschedulable_verdict(
    world: &World,
    usage: &Usage,
    wants: &Requirements,
    now: Nanos,
) -> Option<Verdict> {
    let nodes = world.nodes();
    let tally = RefusalTally::from_results(
        nodes.map(|node| (&**node, wants.check_fit(node, usage.for_node(node.id())))),
    );
    (!tally.fits).then(|| tally.verdict(wants, now, false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::testing::{Lab, placement};

    #[test]
    fn the_swarm_is_searched_once_for_all_waiting_tasks_of_a_template() {
        let mut lab = Lab::new(1);
        lab.add_service("web", 3, |spec| placement(spec).max_replicas = 1);
        lab.run_workers();
        let waiting = [lab.task("web", 2), lab.task("web", 3)];
        let service = lab.world.service("web").unwrap();
        let mut counts = ExplainCache::new(&lab.world, service, lab.now);
        let [second, third] = waiting.map(|task| counts.verdict(&task).unwrap());
        assert!(Arc::ptr_eq(&second, &third));
        assert!(second.summary.contains("max replicas"), "{second:?}");
        assert_eq!(counts.templates.len(), 1);
    }
}
