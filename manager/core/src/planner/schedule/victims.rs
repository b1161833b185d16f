//! Finds the node where a task that fits nowhere gets room: where others are stopping anyway, or
//! where preemption stops the lowest priorities and the fewest tasks.
//!
//! The tasks of one group have the same requirements, so placing one of them changes the result of
//! its own node only. [`VictimSearch`] keeps the results of the others for the next task.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Task};

use super::queue::service_priority;
use crate::planner::Planner;
use crate::planner::draft::PlanDraft;
use crate::planner::fit::filter::TaskRequirements;
use crate::planner::fit::usage::NodeUsage;

/// Maximum nodes searched for tasks to preempt, per waiting task.
const NODES_MAX: usize = 64;

/// Cost of preemption on a node: the highest priority among the stopped tasks, and their number.
type PreemptionCost = (i32, usize);

/// A node with tasks that may be preempted. `None`: stopping all of them is not enough.
#[derive(Debug)]
struct RankedNode {
    number: usize,
    found: Option<(PreemptionCost, Vec<Arc<Task>>)>,
}

/// Search for the nodes of one group's tasks, one after the other.
#[derive(Debug, Default)]
pub(super) struct VictimSearch {
    /// Usage of the chosen nodes once the tasks there have stopped and those of the group have
    /// started.
    later: BTreeMap<usize, NodeUsage>,
    /// Last chosen node, whose results are outdated.
    last: Option<usize>,
    /// Nodes with stopping tasks and a lower number were searched and have no room, except perhaps `last`.
    stopping_from: usize,
    /// The first `NODES_MAX` nodes whose tasks may be preempted, those with the fewest tasks first.
    ranked: Vec<RankedNode>,
    /// Place in the scheduler's order of all nodes up to which they have been ranked.
    ranked_to: Option<(u32, usize)>,
}

impl VictimSearch {
    /// Notes that a task of the group gets this node once `victims` have stopped.
    pub fn record_preemption(
        &mut self,
        draft: &PlanDraft,
        wants: &TaskRequirements,
        number: usize,
        node: &Node,
        victims: &[Arc<Task>],
    ) {
        let mut used = self.projected_usage(draft, number, node);
        for victim in victims {
            used.remove_task(victim);
        }
        used.add_hypothetical_task(wants, node);
        self.later.insert(number, used);
        self.last = Some(number);
    }

    fn projected_usage(&self, draft: &PlanDraft, number: usize, node: &Node) -> NodeUsage {
        let used = self.later.get(&number).cloned();
        used.unwrap_or_else(|| usage_without_stopping_tasks(draft, node.id()))
    }
}

impl Planner {
    /// Returns the node for the group's next task, and the tasks to stop there; these only with
    /// `may_preempt`.
    pub(super) fn find_node_and_victims(
        &self,
        draft: &PlanDraft,
        wants: &TaskRequirements,
        search: &mut VictimSearch,
        may_preempt: bool,
    ) -> Option<(usize, Vec<Arc<Task>>)> {
        match self.find_node_with_stopping_tasks(draft, wants, search) {
            Some(number) => Some((number, Vec::new())),
            None if may_preempt => self.cheapest_preemption(draft, wants, search),
            None => None,
        }
    }

    fn find_node_with_stopping_tasks(
        &self,
        draft: &PlanDraft,
        wants: &TaskRequirements,
        search: &mut VictimSearch,
    ) -> Option<usize> {
        let has_room = |number: usize| {
            let node = self.nodes.get(number);
            self.may_reserve_node(number, wants)
                && node.is_some_and(|node| {
                    let used = search.projected_usage(draft, number, node);
                    wants.check_fit(node, &used).is_ok()
                })
        };
        let stopping = &self.usage.stopping;
        let mut untried = stopping.range(search.stopping_from..).copied();
        if let Some(number) = untried.find(|n| has_room(*n)) {
            search.stopping_from = number;
            return Some(number);
        }
        let last = search.last;
        let last = last.filter(|n| stopping.contains(n) && has_room(*n));
        search.stopping_from = usize::MAX;
        last
    }

    /// Returns the node on which preemption stops the lowest priorities, then the fewest tasks.
    fn cheapest_preemption(
        &self,
        draft: &PlanDraft,
        wants: &TaskRequirements,
        search: &mut VictimSearch,
    ) -> Option<(usize, Vec<Arc<Task>>)> {
        let is_last = |ranked: &RankedNode| Some(ranked.number) == search.last;
        if let Some(at) = search.ranked.iter().position(is_last) {
            let outdated = search.ranked.remove(at);
            if let Some(ranked) = self.rank_for_preemption(draft, wants, search, outdated.number) {
                search.ranked.insert(at, ranked);
            }
        }
        let from = search.ranked_to.map_or(Bound::Unbounded, Bound::Excluded);
        for place in self.nodes.order.range((from, Bound::Unbounded)) {
            if search.ranked.len() >= NODES_MAX {
                break;
            }
            search.ranked_to = Some(*place);
            let ranked = self.rank_for_preemption(draft, wants, search, place.1);
            search.ranked.extend(ranked);
        }
        let found = search.ranked.iter().filter_map(|ranked| {
            let (cost, victims) = ranked.found.as_ref()?;
            Some((cost, ranked.number, victims))
        });
        let (_, number, victims) = found.min_by_key(|(cost, ..)| **cost)?;
        Some((number, victims.clone()))
    }

    /// Returns the cost of preemption on a node; `None` if no task there may be preempted, or if the node
    /// would not do even without them.
    fn rank_for_preemption(
        &self,
        draft: &PlanDraft,
        wants: &TaskRequirements,
        search: &VictimSearch,
        number: usize,
    ) -> Option<RankedNode> {
        let node = self.nodes.get(number)?;
        if !self.may_reserve_node(number, wants) || !fits_empty_node(wants, node) {
            return None;
        }
        let lower = preemptible_tasks(draft, node.id(), wants);
        if lower.is_empty() {
            return None;
        }
        let used = search.projected_usage(draft, number, node);
        let found = select_victims(wants, node, used, lower).map(|victims| {
            let highest = victims.iter().map(|v| task_priority(draft, v)).max();
            ((highest.unwrap_or(i32::MIN), victims.len()), victims)
        });
        Some(RankedNode { number, found })
    }
}

/// Whether a task would fit on a node without other tasks. Where it would not, preemption is no help.
pub(super) fn fits_empty_node(wants: &TaskRequirements, node: &Node) -> bool {
    wants.check_fit(node, &NodeUsage::default()).is_ok()
}

/// Returns the tasks to stop on a node so that a task fits once all stopping tasks have ended;
/// `None` when even that is not enough.
pub(super) fn victims_on_node(
    draft: &PlanDraft,
    wants: &TaskRequirements,
    node: &Node,
) -> Option<Vec<Arc<Task>>> {
    let used = usage_without_stopping_tasks(draft, node.id());
    let lower = preemptible_tasks(draft, node.id(), wants);
    select_victims(wants, node, used, lower)
}

/// Returns those of the tasks `lower` that have to stop so that another one fits on their node,
/// which has these resources in use.
fn select_victims(
    wants: &TaskRequirements,
    node: &Node,
    mut used: NodeUsage,
    lower: Vec<Arc<Task>>,
) -> Option<Vec<Arc<Task>>> {
    let mut lower = lower.into_iter();
    let mut stopped = Vec::new();
    while wants.check_fit(node, &used).is_err() {
        let task = lower.next()?;
        used.remove_task(&task);
        stopped.push(task);
    }
    // Spares tasks whose preemption is not needed after all, the highest priority first.
    let mut needed = Vec::new();
    for task in stopped.into_iter().rev() {
        used.add_task(&task);
        if wants.check_fit(node, &used).is_err() {
            used.remove_task(&task);
            needed.push(task);
        }
    }
    needed.reverse();
    Some(needed)
}

/// Returns the current priority of a task's service or, once that is removed, the task's own.
pub(super) fn task_priority(draft: &PlanDraft, task: &Task) -> i32 {
    let service = draft.world.service(&task.service_id);
    service.map_or(task.priority, |s| service_priority(s))
}

/// Returns the tasks on a node that may be preempted: lowest priority first, then newest first.
fn preemptible_tasks(draft: &PlanDraft, node_id: &str, wants: &TaskRequirements) -> Vec<Arc<Task>> {
    let mut tasks: Vec<(i32, Arc<Task>)> = draft
        .world
        .tasks_on_node(node_id)
        .filter(|t| t.is_live() && t.is_placed() && t.service_id != wants.service_id)
        .map(|t| (task_priority(draft, t), t.clone()))
        .filter(|(priority, _)| *priority < wants.priority)
        .collect();
    tasks.sort_by(|(a, x), (b, y)| {
        let newest = (y.meta().created_at_ns, y.id()).cmp(&(x.meta().created_at_ns, x.id()));
        a.cmp(b).then(newest)
    });
    tasks.into_iter().map(|(_, task)| task).collect()
}

/// Returns the resource usage of a node without the tasks that were told to stop.
fn usage_without_stopping_tasks(draft: &PlanDraft, node_id: &str) -> NodeUsage {
    let tasks = draft.world.tasks_on_node(node_id);
    NodeUsage::from_tasks(tasks.filter(|t| t.is_live()).map(|t| &**t))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use skep_proto::v1::{ResourceRequirements, Resources, ServiceSpec, TaskState};

    use super::*;
    use crate::planner::TaskActionCause;
    use crate::planner::testing::{Lab, placement_mut};
    use crate::state::Seed;

    /// Sets the priority of a service, and the memory of its tasks in quarters of a GiB.
    fn with(priority: i32, memory: i64) -> impl FnOnce(&mut ServiceSpec) {
        move |spec| {
            placement_mut(spec).priority = priority;
            spec.task.get_or_insert_default().resources = Some(ResourceRequirements {
                reservations: Some(Resources {
                    memory_bytes: memory << 28,
                    ..Resources::default()
                }),
                ..ResourceRequirements::default()
            });
        }
    }

    /// Makes room for tasks of the service `high` until there is none left, and returns for how many
    /// there was. Asserts that each gets the same node as in a search from scratch.
    fn make_room(lab: &mut Lab) -> usize {
        let mut draft = PlanDraft::new(&lab.world, lab.now, Seed(1));
        let planner = &mut lab.planner;
        let service = draft.service("high").unwrap();
        let wants = planner.current_requirements(&draft, &service, service.template_version);
        let mut search = VictimSearch::default();
        let mut count = 0;
        loop {
            let mut fresh = VictimSearch {
                later: search.later.clone(),
                ..VictimSearch::default()
            };
            let found = planner.find_node_and_victims(&draft, &wants, &mut search, true);
            assert_eq!(
                found,
                planner.find_node_and_victims(&draft, &wants, &mut fresh, true)
            );
            let Some((number, victims)) = found else {
                return count;
            };
            let node = planner.nodes.get(number).unwrap().clone();
            search.record_preemption(&draft, &wants, number, &node, &victims);
            for victim in &victims {
                planner.stop_task(
                    &mut draft,
                    victim,
                    TaskState::Shutdown,
                    TaskActionCause::Preempted,
                );
            }
            count += 1;
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(40))]
        #[test]
        fn cached_results_for_other_nodes_stay_valid(
            others in prop::collection::vec((0i32..3, 1i64..8, 0u64..12, 0u64..12), 1..5),
            memory in 1i64..=16,
        ) {
            let mut lab = Lab::new(4);
            let names = ["a", "b", "c", "d"];
            for (name, (priority, memory, replicas, _)) in names.into_iter().zip(&others) {
                lab.add_service(name, *replicas, with(*priority, *memory));
            }
            lab.step();
            // Tasks that were placed hold their resources until their nodes report.
            for (name, (.., fewer)) in names.into_iter().zip(&others) {
                lab.scale(name, *fewer);
            }
            lab.add_service("high", 0, with(5, memory));
            lab.step();
            make_room(&mut lab);
        }
    }

    #[test]
    fn search_moves_past_nodes_without_victims() {
        let nodes = NODES_MAX + 3;
        let mut lab = Lab::new(nodes);
        lab.add_service("low", nodes as u64, with(0, 8));
        lab.add_service("high", 0, with(5, 16));
        lab.run_workers();
        assert_eq!(make_room(&mut lab), nodes);
    }

    #[test]
    fn search_moves_past_nodes_that_are_too_small() {
        let nodes = NODES_MAX + 1;
        let mut lab = Lab::new(nodes);
        // The last one in the scheduler's order.
        let mut larger = lab.node("n9");
        let description = larger.description.get_or_insert_default();
        description.resources.get_or_insert_default().memory_bytes = 8 << 30;
        lab.put(larger);
        lab.add_service("low", nodes as u64, with(0, 8));
        lab.add_service("high", 0, with(5, 28));
        lab.run_workers();
        assert_eq!(make_room(&mut lab), 1);
    }
}
