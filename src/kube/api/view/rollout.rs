//! How the rollout of a Deployment goes. Clients read it from the condition `Progressing`: `kubectl
//! rollout status` fails if its reason is `ProgressDeadlineExceeded`, and waits or succeeds by the counts.

mod available;

use serde_json::Value;
use skep_proto::v1::update_status::State as Update;
use skep_proto::v1::{TaskState, UpdateStatus};

use super::super::history::rolled_back_update_status;
use super::super::state::SwarmObjects;
use super::super::workload::{Workload, is_paused};
use super::status_condition;
use super::tasks::{LastFailureBySlot, TaskCounts};
use crate::json::set_field;
pub(in crate::api) use available::next_pod_available_time;
pub(super) use available::{count_stable_tasks, count_tasks_in_monitor_period};

/// Returns the status of a workload's last update if that failed: it stands still, or was rolled back.
fn failed_update_status<'a>(workload: &Workload<'a>) -> Option<&'a UpdateStatus> {
    let stopped = workload.service.update_status.as_ref().filter(|update| {
        let is_paused = matches!(update.state(), Update::Paused | Update::RollbackPaused);
        is_paused && !update.by_operator
    });
    stopped.or_else(|| rolled_back_update_status(workload))
}

/// Returns the condition `Progressing`.
pub(super) fn progressing_condition(
    workload: &Workload<'_>,
    state: &SwarmObjects,
    wanted: usize,
    counts: &TaskCounts,
    since: i64,
) -> Value {
    let progressing = |is_true: bool, reason: &str, message: &str| {
        status_condition("Progressing", is_true, reason, message, since)
    };
    let paused = |message: &str| {
        let mut paused = progressing(false, "DeploymentPaused", message);
        set_field(&mut paused, "status", "Unknown");
        paused
    };
    if let Some(update) = failed_update_status(workload) {
        return progressing(false, "ProgressDeadlineExceeded", &update.message);
    }
    if is_paused(&workload.record.object) {
        return paused("Deployment is paused");
    }
    if let Some(update) = &workload.service.update_status
        && [Update::Paused, Update::RollbackPaused, Update::Canary].contains(&update.state())
    {
        return paused(&update.message);
    }
    let (updated, ready, available) = (counts.updated, counts.ready, counts.available);
    if updated >= wanted && available >= wanted {
        let message = "all tasks are up to date and ready";
        return progressing(true, "NewReplicaSetAvailable", message);
    }
    let mut message = format!("{updated} of {wanted} tasks are updated, {ready} are ready");
    if let Some(why) = first_not_running_task_reason(workload, state) {
        message.push_str(&format!("; {why}"));
    } else if updated >= wanted && ready >= wanted {
        message.push_str("; waiting to confirm that they stay ready");
    }
    progressing(true, "ReplicaSetUpdated", &message)
}

/// Returns why the first task that should run does not, as `skep explain` tells it.
fn first_not_running_task_reason(workload: &Workload<'_>, state: &SwarmObjects) -> Option<String> {
    let tasks = workload.tasks(state);
    let failures = LastFailureBySlot::from_tasks(tasks);
    let late = tasks.iter().filter(|task| task.is_live());
    let mut late = late.filter(|task| task.state() != TaskState::Running);
    late.find_map(|task| {
        let verdict = task.verdict.as_ref().map(|own| own.summary.as_str());
        let failure = failures.previous_error(task);
        let status = Some(task.status_message());
        let mut reasons = [verdict, failure, status].into_iter().flatten();
        let why = reasons.find(|why| !why.is_empty())?;
        Some(format!("{}: {why}", task.short_name()))
    })
}

/// Adds a space to the manifest that `kubectl apply` keeps in an annotation, so that applying the same
/// manifest again is a write. After a rollback, only a write ends the report of the failure.
pub(super) fn alter_last_applied_annotation(object: &mut Value) {
    let pointer = "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration";
    if let Some(Value::String(applied)) = object.pointer_mut(pointer) {
        applied.push(' ');
    }
}
