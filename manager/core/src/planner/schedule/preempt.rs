//! Preemption: with the cluster's `preemption` on, a task that fits nowhere
//! may stop tasks of a lower priority, as few as possible, the lowest
//! priority first. They stop as on a drained node and are placed again. Until
//! they have stopped, the node is reserved ("promised") for the waiting task.

use std::collections::BTreeMap;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task, TaskPatch, TaskState, TaskStatus};

use super::super::draft::Draft;
use super::super::{Because, Planner};
use super::filter::Wants;
use super::queue::{Group, Owner};
use super::victims::{Search, priority_of, victims_on, would_do};

/// Maximum tasks of one group for which others are preempted in one decision.
const TASKS_MAX: usize = 100;

/// Reservation of a node for tasks that wait until other tasks there have stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::planner) struct Promise {
    pub priority: i32,
    pub owner: Owner,
}

/// All reservations, by node number.
pub(in crate::planner) type Promises = BTreeMap<usize, Promise>;

impl Planner {
    /// Withdraws the node reservations of `owner`. Returns their nodes for `let_go`, which frees
    /// those that were not reserved again.
    pub(super) fn withdraw(&mut self, owner: &Owner) -> Vec<usize> {
        if self.promises.is_empty() {
            return Vec::new();
        }
        let mine = self.promises.iter().filter(|(_, p)| p.owner == *owner);
        let numbers: Vec<usize> = mine.map(|(number, _)| *number).collect();
        for number in &numbers {
            self.promises.remove(number);
        }
        numbers
    }

    pub(super) fn let_go(&mut self, numbers: Vec<usize>) {
        let gone = numbers
            .into_iter()
            .filter(|n| !self.promises.contains_key(n));
        self.usage.freed.extend(gone);
    }

    /// Drops reservations for tasks that do not wait any more.
    pub(super) fn review_promises(&mut self, draft: &Draft) {
        if self.promises.is_empty() {
            return;
        }
        let on = preemption(draft);
        let queue = &self.queue;
        let stale = self
            .promises
            .iter()
            .filter(|(_, p)| !on || !queue.waits(&p.owner));
        let stale: Vec<usize> = stale.map(|(number, _)| *number).collect();
        for number in &stale {
            self.promises.remove(number);
        }
        self.usage.freed.extend(stale);
    }

    /// Whether tasks of a lower priority could make room on this node for one with these requirements.
    pub(super) fn can_push_on(&self, draft: &Draft, wants: &Wants, number: usize) -> bool {
        if !self.queue.is_above_others(wants.priority)
            || !preemption(draft)
            || !self.may_promise(number, wants)
        {
            return false;
        }
        let node = self.nodes.get(number);
        let node = node.filter(|node| would_do(wants, node));
        let victims = node.and_then(|node| victims_on(draft, wants, node));
        victims.is_some_and(|victims| !victims.is_empty())
    }

    /// Stops tasks of a lower priority for those of a group that fits nowhere. Returns whether it
    /// stopped any.
    pub(super) fn push_for(&mut self, draft: &mut Draft, group: &Group) -> bool {
        let waits = self.queue.groups.contains_key(group);
        let Some(service) = draft.service(&group.0).filter(|_| waits) else {
            return false;
        };
        let wants = self.wants_now(draft, &service, group.1);
        let short = self.short_of_addresses(&draft.world, &wants, 1, draft.now);
        if short.is_some() {
            return false;
        }
        if !wants.chosen.is_empty() {
            let waiting = self.waiting(draft, group, usize::MAX);
            if self
                .with_addresses(draft, group, &wants, waiting)
                .is_empty()
            {
                return false;
            }
        }
        let promised = self.withdraw(&Owner::Group(group.clone()));
        let pushed = self.make_room(draft, group, &wants, true);
        self.let_go(promised);
        pushed
    }

    /// Reserves nodes for tasks of a group that fit nowhere: where others are stopping anyway
    /// or, with `push`, where tasks of a lower priority can be. Returns whether any was stopped.
    pub(super) fn make_room(
        &mut self,
        draft: &mut Draft,
        group: &Group,
        wants: &Wants,
        push: bool,
    ) -> bool {
        if !preemption(draft) {
            return false;
        }
        let owner = Owner::Group(group.clone());
        let mut search = Search::default();
        let mut pushed = false;
        for task in self.waiting(draft, group, TASKS_MAX) {
            let found = self.find_room(draft, wants, &mut search, push);
            let Some((number, victims)) = found else {
                break;
            };
            let Some(node) = self.nodes.get(number).cloned() else {
                break;
            };
            search.choose(draft, wants, number, &node, &victims);
            for victim in &victims {
                self.push_out(draft, victim, &task, wants.priority);
                pushed = true;
            }
            let promise = Promise {
                priority: wants.priority,
                owner: owner.clone(),
            };
            self.promises.insert(number, promise);
        }
        pushed
    }

    /// Makes room for a task that may run on one node only. Returns whether any task was stopped.
    pub(super) fn make_room_on(
        &mut self,
        draft: &mut Draft,
        task: &Task,
        wants: &Wants,
        number: usize,
    ) -> bool {
        if !preemption(draft) || !self.may_promise(number, wants) {
            return false;
        }
        let node = self.nodes.get(number);
        let Some(victims) = node.and_then(|node| victims_on(draft, wants, node)) else {
            return false;
        };
        for victim in &victims {
            self.push_out(draft, victim, task, wants.priority);
        }
        let promise = Promise {
            priority: wants.priority,
            owner: Owner::Task(task.id().to_owned()),
        };
        self.promises.insert(number, promise);
        !victims.is_empty()
    }

    /// Whether a node can be reserved for tasks with these requirements.
    pub(super) fn may_promise(&self, number: usize, wants: &Wants) -> bool {
        self.promises
            .get(&number)
            .is_none_or(|p| p.priority <= wants.priority)
    }

    fn push_out(&mut self, draft: &mut Draft, victim: &Arc<Task>, wanted: &Task, priority: i32) {
        let own = priority_of(draft, victim);
        let status = TaskStatus {
            message: "preempted by a higher-priority task".to_owned(),
            error: format!(
                "preempted by {}, whose priority is {priority}; its own is {own}",
                wanted.short_name()
            ),
            ..victim.status.clone().unwrap_or_default()
        };
        let applied = draft.patch(TaskPatch {
            id: victim.id().to_owned(),
            status: Some(status),
            ..TaskPatch::default()
        });
        self.observe(&applied);
        self.dirty.pushed_out.insert(victim.id().to_owned());
        self.stop(draft, victim, TaskState::Shutdown, Because::Preempted);
    }
}

/// Whether the operator has turned preemption on.
pub(super) fn preemption(draft: &Draft) -> bool {
    draft.cluster().is_some_and(|c| c.preemption)
}

/// Returns the current priority of a service, which applies to tasks of every template.
pub(super) fn priority(service: &Service) -> i32 {
    let task = service.spec.as_ref().and_then(|s| s.task.as_ref());
    let placement = task.and_then(|t| t.placement.as_ref());
    placement.map_or(0, |p| p.priority)
}
