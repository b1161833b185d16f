//! Queue of tasks that wait for a node, grouped by their requirements.
//! Groups that may fit by now are marked for another attempt.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use skep_proto::id::{NodeId, ServiceId, TaskId};
use skep_proto::objects::Identified;
use skep_proto::v1::{Service, Task, TaskState};

use crate::planner::collections::remove_member;
use crate::planner::fit::locality::{AllowedNodes, allowed_nodes};
use crate::state::{Id, IdMap, World};

/// Tasks with the same requirements: (service, task template version).
pub(in crate::planner) type TaskGroup = (Id, u64);

/// Group or task for which a node is reserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::planner) enum ReservationOwner {
    Group(TaskGroup),
    Task(TaskId),
}

/// Position of a waiting task in the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
enum QueuePosition {
    Group(TaskGroup, u64),
    Node(NodeId),
}

/// Tasks that wait for a node.
#[derive(Debug, Default)]
pub(in crate::planner) struct PendingQueue {
    /// Tasks of each group, in the order of their slots.
    pub(super) groups: BTreeMap<TaskGroup, BTreeSet<(u64, Id)>>,
    /// Tasks that may run on one node only, by that node. Under "" are those that are placed one by one
    /// because their volumes rule out some nodes, or all.
    pub(super) pinned: BTreeMap<NodeId, BTreeSet<TaskId>>,
    pub(super) dirty_groups: BTreeSet<TaskGroup>,
    pub(super) dirty_pinned: BTreeSet<TaskId>,
    /// Task groups that fit nowhere; the reason is recorded at the end of the decision.
    pub(in crate::planner) unplaced: BTreeSet<TaskGroup>,
    /// Task groups that fit nowhere, and may get room where tasks of a lower priority stop: those of the
    /// highest priority first. Each is tried once after a change that may help it.
    pub(super) preempting: BTreeSet<(Reverse<i32>, TaskGroup)>,
    /// Nodes that the verdict of each group counts as reserved for tasks of a higher priority.
    pub(super) reserved: BTreeMap<TaskGroup, BTreeSet<usize>>,
    /// Priorities of services, except those with the default of 0.
    prioritised: BTreeMap<ServiceId, i32>,
    /// Index of `prioritised` by priority.
    by_priority: BTreeSet<(i32, ServiceId)>,
    places: IdMap<QueuePosition>,
}

impl PendingQueue {
    /// Updates a task; `None` when its record was deleted, or it may not have a node yet.
    pub(in crate::planner) fn sync_task(&mut self, world: &World, id: &Id, task: Option<&Task>) {
        let after = task.and_then(|task| queue_position(world, task));
        if after.is_some() && self.places.get(id) == after.as_ref() {
            return;
        }
        match self.places.remove(id) {
            Some(QueuePosition::Group(group, slot)) => {
                remove_member(&mut self.groups, &group, &(slot, id.clone()));
                if !self.groups.contains_key(&group) {
                    self.dirty_groups.remove(&group);
                    self.unplaced.remove(&group);
                    self.reserved.remove(&group);
                }
            }
            Some(QueuePosition::Node(node)) => {
                self.dirty_pinned.remove(&**id);
                remove_member(&mut self.pinned, &node, &**id);
            }
            None => {}
        }
        let Some(after) = after else { return };
        match &after {
            QueuePosition::Group(group, slot) => {
                let tasks = self.groups.entry(group.clone()).or_default();
                tasks.insert((*slot, id.clone()));
                self.dirty_groups.insert(group.clone());
            }
            QueuePosition::Node(node) => {
                let tasks = self.pinned.entry(node.clone()).or_default();
                tasks.insert(TaskId::from(&**id));
                self.dirty_pinned.insert(TaskId::from(&**id));
            }
        }
        self.places.insert(id.clone(), after);
    }

    /// Marks a task group for another placement attempt, if it still waits.
    pub(in crate::planner) fn retry_group(&mut self, group: &TaskGroup) {
        if self.groups.contains_key(group) {
            self.dirty_groups.insert(group.clone());
        }
    }

    /// Marks a pinned task for another placement attempt, if it still waits.
    pub(in crate::planner) fn retry_task(&mut self, id: &str) {
        if matches!(self.places.get(&id.into()), Some(QueuePosition::Node(_))) {
            self.dirty_pinned.insert(id.into());
        }
    }

    /// Whether any task waits for a particular node.
    pub(in crate::planner) fn has_pinned_tasks(&self) -> bool {
        !self.pinned.is_empty()
    }

    /// Marks the tasks that wait for a node because of their volumes, whose verdicts may be outdated.
    pub(in crate::planner) fn retry_volume_bound_tasks(&mut self, world: &World, node_id: &str) {
        let waiting = self.pinned.get(node_id).into_iter().flatten();
        let bound = waiting.filter(|id| world.task(id).is_some_and(|t| !t.volumes.is_empty()));
        self.dirty_pinned.extend(bound.cloned());
    }

    /// Whether a task waits as part of its group.
    pub(super) fn is_queued_in_group(&self, id: &str) -> bool {
        matches!(self.places.get(&id.into()), Some(QueuePosition::Group(..)))
    }

    /// Whether more than `than` tasks of a group wait.
    pub(super) fn is_group_larger_than(&self, group: &TaskGroup, than: usize) -> bool {
        self.groups
            .get(group)
            .is_some_and(|tasks| tasks.len() > than)
    }

    pub(super) fn is_waiting(&self, owner: &ReservationOwner) -> bool {
        match owner {
            ReservationOwner::Group(group) => self.groups.contains_key(group),
            ReservationOwner::Task(id) => self.places.contains(&id.as_str().into()),
        }
    }

    pub(super) fn group_priority(&self, group: &TaskGroup) -> i32 {
        self.prioritised.get(&*group.0).copied().unwrap_or(0)
    }

    /// Whether there may be tasks of a lower priority than this.
    pub(super) fn may_have_tasks_below_priority(&self, priority: i32) -> bool {
        let lowest = self.by_priority.first().map_or(0, |(lowest, _)| *lowest);
        priority > lowest.min(0)
    }

    /// Marks a task group that fits nowhere: tasks of a lower priority may make room for it.
    pub(super) fn mark_for_preemption(&mut self, group: &TaskGroup) {
        let priority = self.group_priority(group);
        if self.may_have_tasks_below_priority(priority) {
            self.preempting.insert((Reverse(priority), group.clone()));
        }
    }

    /// Handles a service that was created, changed or removed.
    pub(in crate::planner) fn handle_service_change(&mut self, world: &World, service_id: &str) {
        let after = world.service(service_id).map_or(0, |s| service_priority(s));
        let before = match after {
            0 => self.prioritised.remove(service_id),
            _ => self.prioritised.insert(service_id.into(), after),
        };
        if let Some(before) = before {
            self.by_priority
                .remove(&(before, ServiceId::from(service_id)));
        }
        if after != 0 {
            self.by_priority.insert((after, service_id.into()));
        }
        if after < before.unwrap_or(0) {
            // Because its priority is lower now, its tasks may be preempted by others.
            let waiting: Vec<TaskGroup> = self.groups.keys().cloned().collect();
            for group in &waiting {
                self.mark_for_preemption(group);
            }
            self.unplaced.extend(waiting);
            self.dirty_pinned
                .extend(self.pinned.values().flatten().cloned());
        }
        self.retry_service(world, service_id);
    }

    /// Marks the waiting tasks of a service for another attempt, after its placement changed.
    pub(in crate::planner) fn retry_service(&mut self, world: &World, service_id: &str) {
        let from = (Id::from(service_id), 0);
        let groups = self.groups.range(from..).map(|(group, _)| group);
        let of_service = groups.take_while(|(service, _)| **service == *service_id);
        self.dirty_groups.extend(of_service.cloned());
        if self.has_pinned_tasks() {
            for task in world.tasks_of_service(service_id) {
                self.retry_task(task.id());
            }
        }
    }
}

fn queue_position(world: &World, task: &Task) -> Option<QueuePosition> {
    if task.state() >= TaskState::Assigned || !task.is_live() {
        return None;
    }
    Some(match allowed_nodes(world, task) {
        AllowedNodes::On(node) => QueuePosition::Node(node.into()),
        AllowedNodes::Avoiding(_) | AllowedNodes::Nowhere { .. } => {
            QueuePosition::Node(NodeId::default())
        }
        AllowedNodes::Anywhere => {
            let group = (task.service_id.as_str().into(), task.template_version);
            QueuePosition::Group(group, task.slot)
        }
    })
}

/// Returns the current priority of a service, which applies to tasks of every template.
pub(super) fn service_priority(service: &Service) -> i32 {
    service.placement().map_or(0, |p| p.priority)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_task_leaves_the_queue() {
        let mut queue = PendingQueue::default();
        let mut world = World::default();
        let task = Task {
            slot: 1,
            service_id: "s".into(),
            desired: TaskState::Running.into(),
            meta: Some(skep_proto::v1::Meta {
                id: "t".into(),
                ..Default::default()
            }),
            ..Task::default()
        };
        let put = |world: &mut World, task: &Task| {
            world.apply(&skep_proto::v1::Transaction {
                changes: vec![skep_proto::v1::Change {
                    change: Some(skep_proto::v1::change::Change::Put(Box::new(
                        task.clone().into(),
                    ))),
                }],
                ..Default::default()
            });
        };
        put(&mut world, &task);
        queue.sync_task(&world, &"t".into(), world.task("t").map(|t| &**t));
        assert_eq!(queue.dirty_groups.len(), 1);
        put(
            &mut world,
            &Task {
                desired: TaskState::Shutdown.into(),
                ..task
            },
        );
        queue.sync_task(&world, &"t".into(), world.task("t").map(|t| &**t));
        assert!(queue.groups.is_empty() && queue.dirty_groups.is_empty());
    }
}
