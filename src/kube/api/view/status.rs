//! Status of workloads, counted from their tasks.

use serde_json::{Value, json};
use skep_proto::objects::Identified;
use skep_proto::v1::{JobRun, Task, TaskState};

use super::super::history::rolled_back_update_status;
use super::super::state::SwarmObjects;
use super::super::workload::Workload;
use super::tasks::TaskCounts;
use super::{format_time, rollout, status_condition};
use crate::json::{object_without_nulls, set_field};

/// Returns the status of a workload.
pub(super) fn workload_status(workload: &Workload<'_>, state: &SwarmObjects) -> Value {
    let service = workload.service;
    let tasks = workload.tasks(state);
    match workload.kind {
        "Job" | "Pod" => return job_status(workload, tasks),
        "CronJob" => return cron_job_status(workload),
        _ => {}
    }
    let mut counts = TaskCounts::from_tasks(tasks.iter(), service.template_version);
    let watched = rollout::count_tasks_in_monitor_period(workload, state);
    let stable = rollout::count_stable_tasks(workload, state, tasks.iter());
    counts.available = stable.saturating_sub(watched);
    if workload.kind == "StatefulSet" {
        // Clients do not ask how many of its pods are available.
        counts.updated = counts.updated.saturating_sub(watched);
    }
    // Other kinds than Deployments have no condition that would tell of a failed update. After one, no pod
    // counts as updated until somebody writes the workload, so that clients do not take it for a success.
    let has_failed = workload.kind != "Deployment" && rolled_back_update_status(workload).is_some();
    if has_failed || !workload.record.waiting.is_null() {
        counts.updated = 0;
    }
    let (live, updated) = (counts.live, counts.updated);
    let (ready, available) = (counts.ready, counts.available);
    let generation = service.meta().version;
    if workload.kind == "DaemonSet" {
        return json!({
            "observedGeneration": generation,
            "desiredNumberScheduled": live,
            "currentNumberScheduled": live,
            "updatedNumberScheduled": updated,
            "numberReady": ready,
            "numberAvailable": available,
            "numberUnavailable": live - available,
            "numberMisscheduled": 0,
        });
    }
    let wanted = usize::try_from(service.replicas()).unwrap_or(usize::MAX);
    let mut status = json!({
        "observedGeneration": generation,
        "replicas": live,
        "updatedReplicas": updated,
        "readyReplicas": ready,
        "availableReplicas": available,
    });
    if workload.kind == "StatefulSet" {
        let revision = format!("{}-{}", workload.name, service.template_version);
        let is_done = updated == live;
        let current = if is_done { revision.as_str() } else { "" };
        set_field(&mut status, "currentReplicas", updated);
        set_field(&mut status, "updateRevision", revision.as_str());
        set_field(&mut status, "currentRevision", current);
        return status;
    }
    if wanted > available {
        set_field(&mut status, "unavailableReplicas", wanted - available);
    }
    let conditions = workload_conditions(workload, state, wanted, &counts);
    set_field(&mut status, "conditions", conditions);
    status
}

fn workload_conditions(
    workload: &Workload<'_>,
    state: &SwarmObjects,
    wanted: usize,
    counts: &TaskCounts,
) -> Value {
    let service = workload.service;
    let update = service.update_status.as_ref();
    let since = update.map_or(service.meta().created_at_ns, |update| update.started_at_ns);
    // Kubernetes lets a quarter of the replicas be unavailable during a rollout. Here, ready ones count: an
    // old task stops as soon as the new one is ready, and not only when that is available.
    let is_available = counts.ready >= wanted - wanted / 4;
    let available = if is_available {
        let message = "Deployment has minimum availability.";
        ("MinimumReplicasAvailable", message)
    } else {
        let message = "Deployment does not have minimum availability.";
        ("MinimumReplicasUnavailable", message)
    };
    json!([
        status_condition("Available", is_available, available.0, available.1, since),
        rollout::progressing_condition(workload, state, wanted, counts, since),
    ])
}

/// Returns the status of a job's current run.
fn job_status(workload: &Workload<'_>, tasks: &[Task]) -> Value {
    let run = workload.service.job_status.unwrap_or_default();
    let started_at_ns = match run.last_execution_at_ns {
        0 => workload.service.meta().created_at_ns,
        at => at,
    };
    let run = JobRun {
        iteration: run.iteration,
        started_at_ns,
        ..JobRun::default()
    };
    job_run_status(workload, tasks, &run)
}

/// Returns the status of a run of a job.
pub(super) fn job_run_status(workload: &Workload<'_>, tasks: &[Task], run: &JobRun) -> Value {
    let is_current = |task: &&Task| task.job_iteration == run.iteration;
    let current = || tasks.iter().filter(is_current);
    let count = |fits: &dyn Fn(&Task) -> bool| current().filter(|task| fits(task)).count();
    let succeeded = count(&|task| task.state() == TaskState::Complete);
    let failed = count(&|task| task.state() > TaskState::Complete && task.should_run());
    let active = count(&|task| task.is_live());
    let spec = workload.service.spec.as_ref();
    let wanted = spec.map_or(1, |spec| spec.total_completions().max(1));
    let ended = current()
        .filter_map(|task| Some(task.status.as_ref()?.at_ns))
        .max();
    let started = run.started_at_ns;
    let is_over = run.ended_at_ns != 0;
    let is_complete = if is_over {
        run.succeeded
    } else {
        usize::try_from(wanted).is_ok_and(|wanted| succeeded >= wanted)
    };
    let ended = ended.unwrap_or(started);
    let completed = is_complete.then(|| format_time(ended));
    let has_failed = is_over || (active == 0 && failed > 0);
    let condition = |kind, reason| json!([status_condition(kind, true, reason, "", ended)]);
    let conditions = match (is_complete, has_failed) {
        (true, _) => condition("Complete", "CompletionsReached"),
        (_, true) => condition("Failed", "BackoffLimitExceeded"),
        _ => Value::Null,
    };
    object_without_nulls([
        ("active", json!(active)),
        ("succeeded", json!(succeeded)),
        ("failed", json!(failed)),
        ("startTime", format_time(started)),
        ("completionTime", json!(completed)),
        ("conditions", conditions),
    ])
}

fn cron_job_status(workload: &Workload<'_>) -> Value {
    let runs = workload.service.schedule_status.as_ref();
    let runs = runs.map_or(&[][..], |status| status.runs.as_slice());
    let active = runs.iter().filter(|run| run.ended_at_ns == 0).map(|run| {
        json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": workload.space,
            "name": format!("{}-{}", workload.name, run.iteration)})
    });
    let scheduled = runs.last().map(|run| format_time(run.started_at_ns));
    let succeeded = runs.iter().rev().find(|run| run.succeeded);
    let succeeded = succeeded.map(|run| format_time(run.ended_at_ns));
    object_without_nulls([
        ("active", json!(active.collect::<Vec<_>>())),
        ("lastScheduleTime", json!(scheduled)),
        ("lastSuccessfulTime", json!(succeeded)),
    ])
}
