//! Preemption: with the cluster's `preemption` on, a task that fits nowhere
//! may stop tasks of a lower priority, as few as possible, the lowest
//! priority first. They stop as on a drained node and are placed again. Until
//! they have stopped, the node is reserved for the waiting task.

use std::collections::BTreeMap;

use skep_proto::objects::Identified;
use skep_proto::v1::{Task, TaskStatus};

use super::queue::{ReservationOwner, TaskGroup};
use super::victims::{VictimSearch, fits_empty_node, task_priority, victims_on_node};
use crate::planner::draft::PlanDraft;
use crate::planner::fit::filter::TaskRequirements;
use crate::planner::{Planner, TaskActionCause};

/// Maximum tasks of one group for which others are preempted in one decision.
const TASKS_MAX: usize = 100;

/// Reservation of a node for tasks that wait until other tasks there have stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::planner) struct NodeReservation {
    pub priority: i32,
    pub owner: ReservationOwner,
}

/// All reservations, by node number.
pub(in crate::planner) type NodeReservations = BTreeMap<usize, NodeReservation>;

impl Planner {
    /// Withdraws the node reservations of `owner`. Returns their nodes for `release_reserved_nodes`, which frees
    /// those that were not reserved again.
    pub(super) fn withdraw_reservations(&mut self, owner: &ReservationOwner) -> Vec<usize> {
        let own = self.reservations.extract_if(.., |_, p| p.owner == *owner);
        own.map(|(number, _)| number).collect()
    }

    pub(super) fn release_reserved_nodes(&mut self, numbers: Vec<usize>) {
        let is_free = |n: &usize| !self.reservations.contains_key(n);
        self.usage.freed.extend(numbers.into_iter().filter(is_free));
    }

    /// Drops reservations for tasks that do not wait any more.
    pub(super) fn prune_reservations(&mut self, draft: &PlanDraft) {
        if self.reservations.is_empty() {
            return;
        }
        let on = is_preemption_enabled(draft);
        let queue = &self.queue;
        let stale = self
            .reservations
            .extract_if(.., |_, p| !on || !queue.is_waiting(&p.owner));
        self.usage.freed.extend(stale.map(|(number, _)| number));
    }

    /// Whether tasks of a lower priority could make room on this node for one with these requirements.
    pub(super) fn can_preempt_on(
        &self,
        draft: &PlanDraft,
        wants: &TaskRequirements,
        number: usize,
    ) -> bool {
        if !self.queue.may_have_tasks_below_priority(wants.priority)
            || !is_preemption_enabled(draft)
            || !self.may_reserve_node(number, wants)
        {
            return false;
        }
        let node = self.nodes.get(number);
        let node = node.filter(|node| fits_empty_node(wants, node));
        let victims = node.and_then(|node| victims_on_node(draft, wants, node));
        victims.is_some_and(|victims| !victims.is_empty())
    }

    /// Stops tasks of a lower priority for those of a group that fits nowhere. Returns whether it
    /// stopped any.
    pub(super) fn preempt_for_group(&mut self, draft: &mut PlanDraft, group: &TaskGroup) -> bool {
        let waits = self.queue.groups.contains_key(group);
        let Some(service) = draft.service(&group.0).filter(|_| waits) else {
            return false;
        };
        let wants = self.current_requirements(draft, &service, group.1);
        let short = self.address_shortage(&draft.world, &wants, 1, draft.now);
        if short.is_some() {
            return false;
        }
        if !wants.chosen.is_empty() {
            let waiting = self.waiting_tasks(draft, group, usize::MAX);
            let ready = self.filter_by_free_static_addresses(draft, group, &wants, waiting);
            if ready.is_empty() {
                return false;
            }
        }
        let withdrawn = self.withdraw_reservations(&ReservationOwner::Group(group.clone()));
        let preempted_any = self.reserve_nodes(draft, group, &wants, true);
        self.release_reserved_nodes(withdrawn);
        preempted_any
    }

    /// Reserves nodes for tasks of a group that fit nowhere: where others are stopping anyway
    /// or, with `may_preempt`, where tasks of a lower priority can be. Returns whether any was stopped.
    pub(super) fn reserve_nodes(
        &mut self,
        draft: &mut PlanDraft,
        group: &TaskGroup,
        wants: &TaskRequirements,
        may_preempt: bool,
    ) -> bool {
        if !is_preemption_enabled(draft) {
            return false;
        }
        let mut search = VictimSearch::default();
        let (priority, mut preempted_any) = (wants.priority, false);
        for task in self.waiting_tasks(draft, group, TASKS_MAX) {
            let found = self.find_node_and_victims(draft, wants, &mut search, may_preempt);
            let Some((number, victims)) = found else {
                break;
            };
            let Some(node) = self.nodes.get(number).cloned() else {
                break;
            };
            search.record_preemption(draft, wants, number, &node, &victims);
            preempted_any |= !victims.is_empty();
            for victim in &victims {
                self.preempt_task(draft, victim, &task, priority);
            }
            let owner = ReservationOwner::Group(group.clone());
            self.reservations
                .insert(number, NodeReservation { priority, owner });
        }
        preempted_any
    }

    /// Makes room for a task that may run on one node only.
    pub(super) fn reserve_pinned_node(
        &mut self,
        draft: &mut PlanDraft,
        task: &Task,
        wants: &TaskRequirements,
        number: usize,
    ) {
        if !is_preemption_enabled(draft) || !self.may_reserve_node(number, wants) {
            return;
        }
        let node = self.nodes.get(number);
        let Some(victims) = node.and_then(|node| victims_on_node(draft, wants, node)) else {
            return;
        };
        for victim in &victims {
            self.preempt_task(draft, victim, task, wants.priority);
        }
        let reservation = NodeReservation {
            priority: wants.priority,
            owner: ReservationOwner::Task(task.id().into()),
        };
        self.reservations.insert(number, reservation);
    }

    /// Whether a node can be reserved for tasks with these requirements.
    pub(super) fn may_reserve_node(&self, number: usize, wants: &TaskRequirements) -> bool {
        self.reservations
            .get(&number)
            .is_none_or(|p| p.priority <= wants.priority)
    }

    fn preempt_task(&mut self, draft: &mut PlanDraft, victim: &Task, wanted: &Task, priority: i32) {
        let own = task_priority(draft, victim);
        let status = TaskStatus {
            message: "preempted by a higher-priority task".to_owned(),
            error: format!(
                "preempted by task {} with priority {priority} (this task has priority {own})",
                wanted.short_name()
            ),
            ..victim.status.clone().unwrap_or_default()
        };
        self.patch_task(draft, victim.id(), |patch| patch.status = Some(status));
        self.dirty.preempted.insert(victim.id().into());
        self.shut_down_task(draft, victim, TaskActionCause::Preempted);
    }
}

/// Whether the operator has turned preemption on.
pub(super) fn is_preemption_enabled(draft: &PlanDraft) -> bool {
    draft.world.cluster_spec().is_some_and(|c| c.preemption)
}
