//! Scheduler: filters and scores nodes, and places tasks on them. Tasks of
//! one template are placed together, so that candidates are filtered once;
//! the best one takes a task and goes back into the heap with its new score.
//!
//! Invariant: tasks get their node only here, and only a node that passed every filter with
//! what is taken on it at that moment. Otherwise two tasks could get the same resources.

mod affinity;
pub mod constraint;
pub(super) mod filter;
pub(super) mod generic;
pub(super) mod label;
mod nodes;
mod place;
mod preempt;
mod prefer;
mod queue;
mod tree;
mod usage;
pub(super) mod verdict;
mod victims;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Service, Task, TaskPatch, TaskState, TaskStatus, Verdict};

use super::chosen::held_back;
use super::draft::Draft;
use super::volumes::{self, Spot};
use super::{Planner, Reason};
use crate::state::{Applied, Changed, Nanos, SlotKey};

pub(super) use affinity::Affinities;
use filter::{Refused, Wants};
pub(super) use nodes::Nodes;
pub(super) use preempt::Promises;
use queue::Owner;
pub(super) use queue::{Group, Queue};
pub(super) use usage::Usage;
use verdict::Tally;

/// Score of a node for a task; the lowest is best.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Recent failures of the template's tasks on the node.
    failures: usize,
    /// Number of preferred affinities that the node would not meet.
    unmet: usize,
    /// Spread: tasks of this service on the node. Binpack: free share of the node, in thousandths.
    here: u64,
    /// Spread: all tasks on the node. Binpack: inverted, so that nodes with more tasks rank first.
    live: u32,
    tie: u64,
    number: usize,
}

/// Cached requirements of one template's tasks, valid while the service is unchanged.
#[derive(Debug)]
pub(super) struct Known {
    service: Arc<Service>,
    wants: Arc<Wants>,
}

impl Planner {
    /// Places waiting tasks that may fit by now. Returns whether it evaluated anything.
    pub(super) fn schedule(&mut self, draft: &mut Draft) -> bool {
        self.review_promises(draft);
        let changed = std::mem::take(&mut self.dirty.placing);
        let mut hopeful = std::mem::take(&mut self.usage.freed);
        let awaited = !hopeful.is_empty() && self.room_freed();
        let mut pinned = std::mem::take(&mut self.queue.dirty_pinned);
        let mut was: BTreeMap<usize, Option<Arc<Node>>> = BTreeMap::new();
        for id in &changed {
            let number = self.usage.number(id);
            was.insert(number, self.nodes.get(number).cloned());
            self.nodes.sync(&draft.world, &mut self.usage, id);
            hopeful.insert(number);
        }
        for number in &hopeful {
            let node = self.usage.name(*number);
            pinned.extend(self.queue.pinned.get(node).into_iter().flatten().cloned());
        }
        if !hopeful.is_empty() {
            pinned.extend(self.queue.pinned.get("").into_iter().flatten().cloned());
        }
        self.note_moved(draft);
        let mut dirty = std::mem::take(&mut self.queue.dirty_groups);
        // The task group that a node is reserved for is retried, because the resources may be free
        // by now, or taken by a task of the same priority.
        let promised = hopeful.iter().filter_map(|n| self.promises.get(n));
        dirty.extend(promised.filter_map(|promise| match &promise.owner {
            Owner::Group(group) => Some(group.clone()),
            Owner::Task(_) => None,
        }));
        let mut helped: BTreeMap<Group, Vec<usize>> = BTreeMap::new();
        if hopeful.len() > nodes::RANKED_MAX {
            dirty.extend(self.queue.groups.keys().cloned());
        } else if !hopeful.is_empty() {
            let waiting: Vec<Group> = self.queue.groups.keys().cloned().collect();
            for group in waiting.into_iter().filter(|g| !dirty.contains(g)) {
                // The tasks are known to fit on no other nodes than these.
                let nodes = self.who_helps(draft, &group, &hopeful, &was);
                if !nodes.is_empty() {
                    helped.insert(group, nodes);
                }
            }
        }
        let mut looked = awaited || !dirty.is_empty() || !helped.is_empty() || !pinned.is_empty();
        for id in pinned {
            self.place_pinned(draft, &id);
        }
        let mut order = self.by_priority(draft, &dirty, &helped);
        loop {
            let next = match &mut order {
                Some(order) => order.next(),
                None => [dirty.first(), helped.keys().next()]
                    .into_iter()
                    .flatten()
                    .min()
                    .cloned(),
            };
            let Some(group) = next else { break };
            if draft.is_full() {
                // Task groups that are left over are placed in the next decision.
                dirty.extend(helped.into_keys());
                dirty.extend(std::mem::take(&mut self.queue.dirty_groups));
                self.queue.dirty_groups = dirty;
                return true;
            }
            let only = helped.remove(&group);
            let only = if dirty.remove(&group) { None } else { only };
            self.place_group(draft, &group, only);
        }
        if !looked {
            looked = self.settle_unplaced(draft);
        }
        looked
    }

    /// Returns the task groups by priority, highest first; `None` when all have the same priority.
    fn by_priority(
        &mut self,
        draft: &Draft,
        dirty: &BTreeSet<Group>,
        helped: &BTreeMap<Group, Vec<usize>>,
    ) -> Option<std::vec::IntoIter<Group>> {
        if self.queue.prioritised.is_empty() {
            return None;
        }
        let mut groups: Vec<(Reverse<i32>, Group)> = Vec::new();
        let unlike = helped.keys().filter(|g| !dirty.contains(g));
        for group in dirty.iter().chain(unlike) {
            groups.push((Reverse(self.priority_of(draft, group)), group.clone()));
        }
        groups.sort();
        let groups: Vec<Group> = groups.into_iter().map(|(_, group)| group).collect();
        Some(groups.into_iter())
    }

    /// Handles the tasks that fit nowhere, once nothing else changes: preempts others for them if
    /// preemption is on, or records why they wait.
    fn settle_unplaced(&mut self, draft: &mut Draft) -> bool {
        let looked = !self.queue.pushing.is_empty() || !self.queue.unplaced.is_empty();
        while let Some((_, group)) = self.queue.pushing.pop_first() {
            if self.push_for(draft, &group) {
                return true;
            }
        }
        for group in std::mem::take(&mut self.queue.unplaced) {
            self.judge_group(draft, &group);
        }
        looked
    }

    /// Retries services whose affinity rules name services with tasks that came or went.
    fn note_moved(&mut self, draft: &Draft) {
        for service in std::mem::take(&mut self.usage.moved) {
            for concerned in self.affinities.concerned(&draft.world, &service) {
                self.queue.service_changed(&concerned);
                self.queue.pinned_changed(&draft.world, &concerned);
            }
        }
    }

    fn priority_of(&mut self, draft: &Draft, group: &Group) -> i32 {
        draft
            .service(&group.0)
            .map_or(0, |service| self.wants(&service, group.1).priority)
    }

    /// Returns those of the nodes `hopeful` that have room for the task group. Marks the group for a new
    /// explanation if one of the others refuses it for another reason than before, and for preemption if
    /// that could make room there. `was`: earlier versions of the updated nodes.
    fn who_helps(
        &mut self,
        draft: &Draft,
        group: &Group,
        hopeful: &BTreeSet<usize>,
        was: &BTreeMap<usize, Option<Arc<Node>>>,
    ) -> Vec<usize> {
        let Some(service) = draft.service(&group.0) else {
            return Vec::new();
        };
        let wants = self.wants_now(draft, &service, group.1);
        let told_kept = self.queue.kept.get(group);
        let was_kept = |number: &usize| told_kept.is_some_and(|kept| kept.contains(number));
        let mut nodes = Vec::new();
        let (mut is_news, mut can_push) = (false, false);
        for number in hopeful {
            let Err(refused) = self.fits(&wants, *number) else {
                nodes.push(*number);
                continue;
            };
            is_news = is_news
                || was_kept(number) != (refused == Refused::Kept)
                || was
                    .get(number)
                    .is_some_and(|was| self.is_news(&wants, was.as_deref(), *number));
            can_push = can_push || self.can_push_on(draft, &wants, *number);
        }
        if is_news {
            self.queue.unplaced.insert(group.clone());
        }
        if can_push {
            self.queue.may_push(group);
        }
        nodes
    }

    /// Whether a node now refuses a task for another reason than its earlier version `before` did.
    fn is_news(&self, wants: &Wants, before: Option<&Node>, number: usize) -> bool {
        let used = self.usage.at(number);
        match (before, self.nodes.get(number)) {
            (Some(before), Some(now)) => {
                before.hostname() != now.hostname()
                    || wants.fit(before, used) != wants.fit(now, used)
            }
            (before, now) => before.is_some() != now.is_some(),
        }
    }

    fn place_pinned(&mut self, draft: &mut Draft, id: &str) {
        let Some(task) = draft.world.task(id).cloned() else {
            return;
        };
        let Some(service) = draft.service(&task.service_id) else {
            return;
        };
        let mut wants = self.wants_now(draft, &service, task.template_version);
        let found = match volumes::spot(&draft.world, &task) {
            Spot::Anywhere => return self.sync(draft, &id.into()),
            Spot::On(node) => Ok(node),
            Spot::Avoiding(stale) => {
                let fit = |node: &Node| self.fits(&wants, self.usage.known(node.id()));
                let load = |node: &Node| self.usage.of(node.id()).live;
                let found = volumes::best_without(&draft.world, &stale, fit, load);
                found.map_err(|tally| tally.brief(&wants, draft.now, false))
            }
            Spot::Nowhere { reason, remedy } => Err(volumes::verdict(reason, remedy, draft.now)),
        };
        let node = match found.map(|node| draft.world.node(&node).cloned()) {
            Ok(Some(node)) => node,
            Ok(None) => return,
            Err(verdict) => {
                let promised = self.withdraw(&Owner::Task(id.to_owned()));
                self.refuse(draft, &[task], &verdict);
                return self.let_go(promised);
            }
        };
        if volumes::may_linger(&draft.world, &task) {
            Arc::make_mut(&mut wants).any_availability = true;
        }
        let mut verdict = held_back(&draft.world, &wants, &task, draft.now);
        if verdict.is_none() {
            let short = self.short_of_addresses_now(draft, &service, &wants, 1);
            verdict = short.map(|(_, verdict)| verdict);
        }
        if let Some(verdict) = verdict {
            self.await_address(id);
            self.refuse(draft, &[task], &verdict);
            return;
        }
        let promised = self.withdraw(&Owner::Task(id.to_owned()));
        let number = self.usage.number(node.id());
        match self.fits(&wants, number) {
            Ok(()) => self.assign(draft, &task, &node, number, &wants),
            Err(refused) => {
                self.make_room_on(draft, &task, &wants, number);
                let mut tally = Tally::default();
                tally.add(&node, refused);
                tally.add_away_from_home(&draft.world, &task, &node);
                let verdict = tally.brief(&wants, draft.now, task.slot == 0);
                self.refuse(draft, &[task], &verdict);
            }
        }
        self.let_go(promised);
    }

    /// Records why the tasks of a group were not placed.
    fn judge_group(&mut self, draft: &mut Draft, group: &Group) {
        self.queue.kept.remove(group);
        let Some(service) = draft.service(&group.0) else {
            return;
        };
        let tasks = self.waiting(draft, group, usize::MAX);
        let wants = self.wants_now(draft, &service, group.1);
        let mut tasks = self.tell_held_back(draft, &wants, tasks);
        if let Some((enough_for, verdict)) =
            self.short_of_addresses(&draft.world, &wants, tasks.len(), draft.now)
        {
            let others = tasks.split_off(enough_for);
            self.refuse(draft, &others, &verdict);
        }
        if tasks.is_empty() {
            return;
        }
        let is_kept = |number: &usize| self.fits(&wants, *number) == Err(Refused::Kept);
        let kept: BTreeSet<usize> = self.promises.keys().copied().filter(is_kept).collect();
        let verdict = self.judge(&wants, draft.now);
        if !kept.is_empty() {
            self.queue.kept.insert(group.clone(), kept);
        }
        self.refuse(draft, &tasks, &verdict);
    }

    fn judge(&self, wants: &Wants, now: Nanos) -> Verdict {
        let answers = self.usage.by_id().filter_map(|number| {
            let node = self.nodes.get(number)?;
            Some((&**node, self.fits(wants, number)))
        });
        Tally::of(answers).brief(wants, now, false)
    }

    /// Returns the requirements of a template's tasks, cached while the service is unchanged.
    pub(super) fn wants(&mut self, service: &Arc<Service>, template: u64) -> Arc<Wants> {
        let known = self.wants.get_or_default(&service.id().into());
        known.retain(|k| Arc::ptr_eq(&k.service, service));
        if let Some(known) = known.iter().find(|k| k.wants.template == template) {
            return known.wants.clone();
        }
        let wants = Arc::new(Wants::new(service, template));
        known.push(Known {
            service: service.clone(),
            wants: wants.clone(),
        });
        wants
    }

    fn assign(
        &mut self,
        draft: &mut Draft,
        task: &Task,
        node: &Node,
        number: usize,
        wants: &Wants,
    ) {
        let Ok(generic) = wants.generic(node, self.usage.at(number)) else {
            return;
        };
        let Some(addresses) = self.addresses_for(&draft.world, wants, task.slot) else {
            return;
        };
        let message = if task.node_id.is_empty() {
            "scheduler assigned task to node"
        } else {
            "scheduler confirmed task can run on preassigned node"
        };
        let applied = draft.patch(TaskPatch {
            id: task.id().to_owned(),
            node_id: Some(node.id().to_owned()),
            status: Some(TaskStatus {
                state: TaskState::Assigned.into(),
                at_ns: draft.now,
                applied_at_ns: draft.now,
                message: message.to_owned(),
                ..TaskStatus::default()
            }),
            reservations: Some(wants.reserved),
            host_ports: wants.host_ports.clone(),
            generic,
            priority: (wants.priority != 0).then_some(wants.priority),
            addresses,
            clear_verdict: task.verdict.is_some(),
            ..TaskPatch::default()
        });
        self.note_placed(draft, &applied);
        self.note_reserved(draft, task, node.id());
        draft.reasons.push(Reason::Placed {
            task: task.short_name(),
            node: name_of(node),
        });
    }

    /// Cheaper form of `observe` for a placement, because a replicated task's slot needs no
    /// evaluation until its node reports.
    fn note_placed(&mut self, draft: &Draft, applied: &Applied) {
        let [Changed::Task(_, Some(task))] = applied.changed.as_slice() else {
            self.observe(applied);
            return;
        };
        self.sync_with(draft, &task.id().into(), Some(&**task));
        let slot = SlotKey::of(task);
        if slot.slot == 0 || task.job_iteration != 0 {
            self.dirty.slots.insert(slot);
        }
    }

    /// Records on tasks why no node fits, unless they have the same reason already.
    pub(super) fn refuse(&mut self, draft: &mut Draft, tasks: &[Arc<Task>], verdict: &Verdict) {
        let mut told = 0;
        for task in tasks {
            if verdict::same(task.verdict.as_ref(), verdict) {
                continue;
            }
            told += 1;
            let applied = draft.patch(TaskPatch {
                id: task.id().to_owned(),
                verdict: Some(verdict.clone()),
                ..TaskPatch::default()
            });
            self.observe(&applied);
        }
        if let Some(task) = tasks.first().filter(|_| told > 0) {
            draft.reasons.push(Reason::Unplaced {
                service: task.service_name.clone(),
                tasks: told,
                verdict: verdict.summary.clone(),
            });
        }
    }
}

/// Returns the display name of a node: its given name, else its hostname, else its id.
pub(super) fn name_of(node: &Node) -> String {
    let name = node.spec.as_ref().map_or("", |s| s.name.as_str());
    let names = [name, node.hostname(), node.id()];
    names
        .into_iter()
        .find(|n| !n.is_empty())
        .unwrap_or_default()
        .to_owned()
}
