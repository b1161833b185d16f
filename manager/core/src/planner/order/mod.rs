//! Start order of services. Tasks of a service that depends on others wait,
//! without a node, until its dependencies meet their conditions. This applies
//! until one task of the service has had a node, and again after the service was
//! stopped or asleep. A dependency that sleeps is woken. Running services are not affected when
//! their dependencies fail later.

mod census;

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::id::{ServiceId, TaskId};
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{Condition, Dependency, Service, Task, TaskState};

use super::collections::remove_member;
use super::dirty::TimerTarget;
use super::draft::PlanDraft;
use super::task_records::new_task_status;
use super::{DecisionReason, Planner};
use crate::state::service::job::last_ended_run;
use crate::state::{Nanos, SECOND_NS, World};
use census::ServiceTaskCounts;

/// Prefix of the status message of a task that waits for dependencies.
pub(super) const WAITING: &str = "waiting for ";
/// Status message of a task that waits for a node.
pub(super) const PENDING: &str = "pending task scheduling";
const GAVE_UP: &str = "gave up waiting";

/// Whether the task has failed because its dependencies were not met in time.
pub(super) fn has_dependency_wait_timed_out(task: &Task) -> bool {
    task.status_message() == GAVE_UP
}

/// Gate of a service that depends on others. While it is closed, the service's tasks get no node.
#[derive(Debug, Default)]
struct DependencyGate {
    /// Names of the dependencies, in lower case.
    on: BTreeSet<String>,
    open: bool,
    /// Status message last set on the waiting tasks; empty if none.
    message: String,
    /// Tasks that may not have the current status message yet.
    unnotified: BTreeSet<TaskId>,
}

/// Dependencies between services, and the gates that enforce them.
#[derive(Debug, Default)]
pub(super) struct DependencyTracker {
    gates: BTreeMap<ServiceId, DependencyGate>,
    /// Ids of the services that depend on a service, by its name.
    waiters: BTreeMap<String, BTreeSet<ServiceId>>,
    /// Task counts of services with dependencies, and of these dependencies.
    census: BTreeMap<ServiceId, ServiceTaskCounts>,
    /// Service of each task counted in `census`.
    service_of: BTreeMap<TaskId, ServiceId>,
    /// Services whose dependencies have to be checked again.
    dirty: BTreeSet<ServiceId>,
    /// Number of tasks that gates evaluated; tests compare it with the number of changes.
    #[cfg(test)]
    pub looks: usize,
}

impl DependencyTracker {
    /// Handles a service that was created, changed or removed. Returns the tasks
    /// that need not wait any more, because the service has no dependencies left.
    pub fn handle_service_change(&mut self, world: &World, service_id: &str) -> BTreeSet<TaskId> {
        let mut freed = BTreeSet::new();
        let service = world.service(service_id);
        let name = service.map(|s| s.name().to_lowercase());
        let spec = service.and_then(|s| s.spec.as_ref());
        let dependencies = spec.into_iter().flat_map(|s| &s.depends_on);
        let on: BTreeSet<String> = dependencies.map(|d| d.service.to_lowercase()).collect();
        if self.gates.get(service_id).is_some_and(|g| g.on != on) {
            self.remove_dependency_gate(service_id);
            let census = self.census.get(service_id).filter(|_| on.is_empty());
            freed.extend(census.into_iter().flat_map(|c| c.waiting_tasks().cloned()));
        }
        if !on.is_empty() {
            for name in &on {
                let waiters = self.waiters.entry(name.clone()).or_default();
                waiters.insert(service_id.into());
                if let Some(service) = world.service_named(name) {
                    self.ensure_task_counts(world, service.id(), name);
                }
            }
            let gate = self.gates.entry(service_id.into()).or_default();
            gate.on = on;
            self.dirty.insert(service_id.into());
        }
        let name = match name {
            Some(name)
                if self.gates.contains_key(service_id) || self.waiters.contains_key(&name) =>
            {
                self.ensure_task_counts(world, service_id, &name);
                Some(name)
            }
            name => {
                let counts = self.census.remove(service_id);
                name.or(counts.map(|counts| counts.name))
            }
        };
        if let Some(waiters) = name.and_then(|name| self.waiters.get(&name)) {
            self.dirty.extend(waiters.iter().cloned());
        }
        freed
    }

    fn ensure_task_counts(&mut self, world: &World, service_id: &str, name: &str) {
        let known = self.census.get(service_id);
        if known.is_none_or(|census| census.is_stale(world, service_id)) {
            let census = ServiceTaskCounts::new(world, service_id, name);
            let ids = world.tasks_of_service(service_id).map(|t| t.id());
            self.service_of
                .extend(ids.map(|id| (TaskId::from(id), ServiceId::from(service_id))));
            self.census.insert(service_id.into(), census);
        }
    }

    fn remove_dependency_gate(&mut self, service_id: &str) {
        let Some(gate) = self.gates.remove(service_id) else {
            return;
        };
        self.dirty.remove(service_id);
        for name in gate.on {
            remove_member(&mut self.waiters, &name, service_id);
        }
    }

    /// Updates a task; `None` when its record was deleted. Returns whether it waits for
    /// dependencies.
    pub fn sync_task(&mut self, world: &World, task_id: &str, task: Option<&Task>) -> bool {
        if self.census.is_empty() && self.service_of.is_empty() {
            return false;
        }
        let counted = match task {
            Some(task) if self.census.contains_key(task.service_id.as_str()) => {
                let service_id = ServiceId::from(&task.service_id);
                self.service_of.insert(task_id.into(), service_id.clone());
                Some(service_id)
            }
            Some(_) => None,
            None => self.service_of.remove(task_id),
        };
        let Some(service_id) = counted else {
            return false;
        };
        self.recount_task(world, &service_id, task_id);
        let waits = task.is_some_and(|t| t.state() < TaskState::Assigned);
        let Some(gate) = self.gates.get_mut(&service_id) else {
            return false;
        };
        if waits {
            gate.unnotified.insert(task_id.into())
        } else {
            gate.unnotified.remove(task_id)
        };
        waits && !gate.open
    }

    /// Returns the waiting tasks of `service_id` that may not have
    /// `message` yet, and whether the message is new.
    fn set_gate_and_take_unnotified(
        &mut self,
        service_id: &str,
        open: bool,
        message: &str,
    ) -> (Vec<TaskId>, bool) {
        let (Some(gate), Some(census)) =
            (self.gates.get_mut(service_id), self.census.get(service_id))
        else {
            return (Vec::new(), false);
        };
        let is_new = gate.message != message || gate.open != open;
        message.clone_into(&mut gate.message);
        gate.open = open;
        let unnotified = std::mem::take(&mut gate.unnotified);
        let recipients: Vec<TaskId> = if is_new {
            census.waiting_tasks().cloned().collect()
        } else {
            let ids = unnotified.into_iter();
            ids.filter(|id| census.is_waiting(id)).collect()
        };
        #[cfg(test)]
        {
            self.looks += recipients.len();
        }
        (recipients, is_new)
    }

    /// Updates the counts for a task, and marks the services that may wait for it.
    fn recount_task(&mut self, world: &World, service_id: &str, task_id: &str) {
        let Some(census) = self.census.get_mut(service_id) else {
            return;
        };
        let task = world.task(task_id).map(|t| &**t);
        let service = world.service(service_id).map(|s| &**s);
        if census.sync_task(service, task_id, task) {
            self.mark_dependents_dirty(service_id);
            self.mark_gate_dirty(service_id);
        }
    }

    /// Marks the services that depend on the one with this id: on its tasks or, for a job, its runs.
    pub fn mark_dependents_dirty(&mut self, service_id: &str) {
        let counts = self.census.get(service_id);
        if let Some(waiters) = counts.and_then(|counts| self.waiters.get(&counts.name)) {
            self.dirty.extend(waiters.iter().cloned());
        }
    }

    /// Marks a service, if it has dependencies, to have them and their timeouts checked again.
    fn mark_gate_dirty(&mut self, service_id: &str) {
        if self.gates.contains_key(service_id) {
            self.dirty.insert(service_id.into());
        }
    }

    fn oldest_waiting_task(&self, service_id: &str) -> Option<&(Nanos, TaskId)> {
        self.census.get(service_id)?.oldest_waiting_task()
    }

    fn is_dependency_met(&self, world: &World, dependency: &Dependency) -> bool {
        let Some(service) = world.service_named(&dependency.service) else {
            return false;
        };
        let census = self.census.get(service.id());
        census.is_some_and(|census| is_condition_met(service, census, dependency.condition()))
    }
}

fn is_condition_met(service: &Service, census: &ServiceTaskCounts, condition: Condition) -> bool {
    let wanted = usize::try_from(service.replicas()).unwrap_or(usize::MAX);
    match condition {
        // A job may have completed before the first check.
        Condition::Started if service.is_job() => census.started + census.complete > 0,
        Condition::Started => census.started > 0,
        Condition::Healthy if service.is_job() => census.running + census.complete > 0,
        Condition::Healthy => {
            census.running > 0 && census.running == census.live && census.running >= wanted
        }
        Condition::Completed if service.is_job() => {
            last_ended_run(service).is_some_and(|r| r.succeeded)
        }
        Condition::Completed => {
            census.live == 0 && census.complete > 0 && census.complete >= wanted
        }
    }
}

/// Formats the message of a waiting task: `waiting for db (healthy), migrate (completed)`.
fn format_waiting_message(unmet: &[&Dependency]) -> String {
    let what: Vec<String> = unmet
        .iter()
        .map(|d| format!("{} ({})", d.service, d.condition().word()))
        .collect();
    format!("{WAITING}{}", what.join(", "))
}

/// Returns the status message of a task that waits for
/// its service's dependencies; `None` when it does not.
pub fn dependency_wait_message(task: &Task) -> Option<&str> {
    let message = task.status_message();
    (task.state() < TaskState::Assigned && message.starts_with(WAITING)).then_some(message)
}

/// Whether tasks of another service wait for their dependencies, of which `service` is one.
pub fn has_waiting_dependents(world: &World, service: &Service) -> bool {
    let names_it = |d: &Dependency| d.service.eq_ignore_ascii_case(service.name());
    world
        .services()
        .filter(|other| other.spec.iter().flat_map(|s| &s.depends_on).any(names_it))
        .flat_map(|other| world.tasks_of_service(other.id()))
        .any(|task| task.is_live() && dependency_wait_message(task).is_some())
}

impl Planner {
    /// Checks the dependencies of one marked service; returns `false` when none is left.
    pub(super) fn check_next_dependency_gate(&mut self, draft: &mut PlanDraft) -> bool {
        while let Some(id) = self.dirty.gates.pop_first() {
            self.order.mark_gate_dirty(&id);
        }
        let Some(id) = self.order.dirty.pop_first() else {
            return false;
        };
        self.dirty.cancel_timer(&TimerTarget::Gate(id.clone()));
        let Some(service) = draft.service(&id) else {
            return true;
        };
        let depends_on = service.spec.iter().flat_map(|s| &s.depends_on);
        let unmet = depends_on.filter(|d| !self.order.is_dependency_met(&draft.world, d));
        let unmet: Vec<&Dependency> = unmet.collect();
        let started = self.order.census.get(&id).is_some_and(|c| c.placed > 0);
        let open = started || unmet.is_empty();
        let message = if open {
            PENDING.to_owned()
        } else {
            format_waiting_message(&unmet)
        };
        let was_open = self.order.gates.get(&id).is_some_and(|g| g.open);
        let (recipients, is_new) = self.order.set_gate_and_take_unnotified(&id, open, &message);
        if was_open != open {
            let woken = recipients.iter().map(|id| id.as_str().into());
            self.dirty.tasks.extend(woken);
        }
        let mut notified = 0;
        for task_id in recipients {
            let Some(task) = draft.world.task(&task_id).cloned() else {
                continue;
            };
            let said = task.status_message();
            if said != message && (!open || said.starts_with(WAITING)) {
                notified += 1;
                self.set_waiting_message(draft, &task, &message);
                self.order.recount_task(&draft.world, &id, &task_id);
            }
        }
        if !open {
            self.fail_timed_out_tasks(draft, &id, &unmet);
            if self.order.oldest_waiting_task(&id).is_some() {
                for dependency in &unmet {
                    self.scale_dependency_from_zero(draft, &dependency.service, &service);
                }
            }
        }
        if notified > 0 && is_new && !open {
            draft.reasons.push(DecisionReason::Held {
                service: service.name().to_owned(),
                tasks: notified,
                message,
            });
        }
        true
    }

    /// Updates the start order after a service was created, changed or removed.
    pub(super) fn sync_service_dependencies(&mut self, draft: &mut PlanDraft, service_id: &str) {
        self.dirty
            .cancel_timer(&TimerTarget::Gate(service_id.into()));
        for id in self.order.handle_service_change(&draft.world, service_id) {
            if let Some(task) = draft.world.task(&id).cloned()
                && dependency_wait_message(&task).is_some()
            {
                self.set_waiting_message(draft, &task, PENDING);
            }
            self.dirty.tasks.insert(id.as_str().into());
        }
    }

    fn set_waiting_message(&mut self, draft: &mut PlanDraft, task: &Task, message: &str) {
        let mut status = task.status.clone().unwrap_or_default();
        // The dependency timeout counts from the time at which the task began to wait.
        if !status.message.starts_with(WAITING) {
            status.at_ns = draft.now;
            status.applied_at_ns = draft.now;
        }
        status.message = message.to_owned();
        self.patch_task(draft, task.id(), |patch| patch.status = Some(status));
    }

    /// Fails the tasks whose dependency timeout is over.
    fn fail_timed_out_tasks(
        &mut self,
        draft: &mut PlanDraft,
        service_id: &str,
        unmet: &[&Dependency],
    ) {
        let limits = unmet.iter().filter(|d| d.timeout_ns > 0);
        let Some(first) = limits.min_by_key(|d| d.timeout_ns) else {
            return;
        };
        let error = format!(
            "dependency {} was not {} within {} s",
            first.service,
            first.condition().word(),
            first.timeout_ns / SECOND_NS
        );
        while let Some((since, task_id)) = self.order.oldest_waiting_task(service_id).cloned() {
            let at: Nanos = since.saturating_add(first.timeout_ns);
            if at > draft.now {
                self.dirty
                    .set_timer(at, TimerTarget::Gate(service_id.into()));
                return;
            }
            let mut status = new_task_status(TaskState::Failed, GAVE_UP, draft.now);
            status.error.clone_from(&error);
            self.patch_task(draft, &task_id, |patch| patch.status = Some(status));
            self.order.recount_task(&draft.world, service_id, &task_id);
        }
    }
}
