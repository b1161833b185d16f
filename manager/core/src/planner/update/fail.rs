//! Failure detection for updates, and the configured failure action. A new task counts as
//! failed if it ends within the monitor period, or does not run before the progress deadline.

use std::sync::Arc;

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    FailureAction, Service, ServiceSpec, Task, TaskState, Template, UpdateStatus,
    update_status::State,
};

use super::progress::Rollout;
use super::{monitor_period_ns, progress_deadline_ns};
use crate::planner::Planner;
use crate::planner::draft::{PlanDraft, UpdateFailures};
use crate::planner::follow_image::{is_auto_update_in_progress, record_rollback};
use crate::state::service::requires_task_replacement;
use crate::state::service::sleep::was_scaled_from_zero_for_update;
use crate::state::update_phase::{
    active_update_config, active_update_started_at, is_awaiting_promotion,
};
use crate::state::{Nanos, file};
use crate::text::format_duration;

/// Counts a task that ended by itself against the update that created it. A
/// failed restart of such a task is the same failure, and not counted again.
pub(in crate::planner) fn record_update_failure(
    draft: &mut PlanDraft,
    service: &Service,
    task: &Task,
    ran_since: Option<Nanos>,
) {
    let Some(began) = active_update_started_at(service) else {
        return;
    };
    let made_by_it =
        task.template_version == service.template_version && task.meta().created_at_ns >= began;
    let is_first = task.restarts.as_ref().is_none_or(|r| r.count == 0);
    let monitor = monitor_period_ns(&active_update_config(service));
    let soon = is_awaiting_promotion(service)
        || ran_since.is_none_or(|since| draft.now.saturating_sub(since) <= monitor);
    if !made_by_it || !is_first || !soon || task.state() == TaskState::Shutdown {
        return;
    }
    let counted = draft.failures.entry(service.id().into());
    let counted = counted.or_insert_with(|| UpdateFailures {
        count: 0,
        first: describe_task_exit(task),
        last_task: String::new(),
    });
    counted.count = counted.count.saturating_add(1);
    task.id().clone_into(&mut counted.last_task);
}

impl Planner {
    /// Stores the failures that were counted since the last call: once per service, because the whole
    /// service is written each time.
    pub(in crate::planner) fn store_update_failures(&mut self, draft: &mut PlanDraft) {
        for (id, counted) in std::mem::take(&mut draft.failures) {
            let Some(mut service) = draft.service(&id).map(Arc::unwrap_or_clone) else {
                continue;
            };
            if let Some(status) = &mut service.update_status {
                if status.state() != State::RollbackStarted && status.first_failure.is_empty() {
                    status.first_failure = counted.first;
                }
                status.failures = status.failures.saturating_add(counted.count);
                status.failed_task = counted.last_task;
            }
            self.observe(&draft.put_service(service));
        }
    }

    /// Applies the service's failure action if too many new tasks failed. Returns whether it did.
    pub(super) fn apply_failure_action(
        &mut self,
        draft: &mut PlanDraft,
        rollout: &Rollout<'_>,
    ) -> bool {
        let (service, config, status) = (rollout.service, &rollout.config, rollout.status);
        let back = status.state() == State::RollbackStarted;
        // Nobody would resume an automatic update. One that woke its service would keep it awake
        // without a task that works.
        let cannot_pause =
            is_auto_update_in_progress(service) || was_scaled_from_zero_for_update(service);
        let action = match config.failure_action() {
            FailureAction::Pause if !back && cannot_pause => FailureAction::Rollback,
            action => action,
        };
        let failures = rollout.failure_count();
        #[allow(clippy::cast_precision_loss)]
        let ratio = failures as f64 / status.slots.max(1) as f64;
        if failures == 0 || action == FailureAction::Continue || ratio <= config.max_failure_ratio {
            return false;
        }
        let (task, mut why) = last_failed_task_and_reason(draft, rollout);
        let first = match status.first_failure.as_str() {
            "" if !back => why.trim_start_matches(": ").to_owned(),
            first => first.to_owned(),
        };
        if !first.is_empty() && !why.ends_with(&first) {
            let what = if back { "the update" } else { "the first task" };
            why.push_str(&format!("; {what} had failed: {first}"));
        }
        let (state, what) = match (back, action, &service.previous_spec) {
            (true, _, _) => (State::RollbackPaused, "rollback paused"),
            (false, FailureAction::Rollback, Some(previous)) => {
                let Some(gone) = file::first_missing_reference(&draft.world, previous) else {
                    let previous = previous.clone();
                    self.roll_back(draft, service, previous, (&task, &why), first);
                    return true;
                };
                // Tasks of the previous spec could not start, so new tasks that run are kept.
                why.push_str(&format!(
                    "; cannot roll back: the previous spec refers to {}, which was removed",
                    gone.name
                ));
                (State::Paused, "update paused")
            }
            (false, _, _) => (State::Paused, "update paused"),
        };
        if !back && !self.restore_previous_template(draft, service) {
            self.dirty.services.insert(service.id().into());
            return true;
        }
        let status = UpdateStatus {
            state: state.into(),
            message: format!("{what} due to failure or early termination of task {task}{why}"),
            failures,
            failed_task: task,
            done: rollout.finished_slots(),
            by_operator: false,
            first_failure: first,
            ..status.clone()
        };
        self.set_update_status(draft, service, status);
        true
    }

    fn roll_back(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        spec: ServiceSpec,
        (task, why): (&str, &str),
        first_failure: String,
    ) {
        let mut service = service.clone();
        record_rollback(&mut service, &first_failure, draft.now);
        // Reuses a task template that tasks still have, so that these tasks need not be replaced.
        let new = (spec.task.as_ref(), spec.endpoint.as_ref());
        let fits =
            |t: &&Template| !requires_task_replacement((t.task.as_ref(), t.endpoint.as_ref()), new);
        let reused = service.templates.iter().rfind(fits);
        let version = reused.map_or(draft.version, |t| t.version);
        service.template_version = version;
        service.templates.retain(|t| t.version != version);
        service.templates.push(Template {
            version,
            task: spec.task.clone(),
            endpoint: spec.endpoint.clone(),
        });
        service.spec = Some(spec);
        service.wording = service.previous_wording.take();
        service.previous_spec = None;
        let status = UpdateStatus {
            state: State::RollbackStarted.into(),
            started_at_ns: draft.now,
            message: format!(
                "update rolled back due to failure or early termination of task {task}{why}"
            ),
            first_failure,
            ..UpdateStatus::default()
        };
        self.set_update_status(draft, &service, status);
    }
}

/// Returns the last task that failed, and the reason as the continuation of a sentence.
pub(super) fn last_failed_task_and_reason(
    draft: &PlanDraft,
    rollout: &Rollout<'_>,
) -> (String, String) {
    let late = rollout.late.as_ref();
    if let Some(task) = late.and_then(|key| draft.live_tasks(key).pop()) {
        let limit = format_duration(progress_deadline_ns(&rollout.config).unwrap_or_default());
        let what = not_running_reason(&task).unwrap_or(task.state().word());
        let name = task.short_name();
        let why = format!(": {name} is still not running after {limit}: {what}");
        return (task.id().to_owned(), why);
    }
    let id = &rollout.status.failed_task;
    let task = draft.world.task(id);
    let why = task.map(|t| format!(": {}", describe_task_exit(t)));
    (id.clone(), why.unwrap_or_default())
}

/// Describes how a task ended, and why.
fn describe_task_exit(task: &Task) -> String {
    let what = format!("{} is {}", task.short_name(), task.state().word());
    match not_running_reason(task) {
        None => what,
        Some(why) => format!("{what}: {why}"),
    }
}

/// Returns the reason why a task does not run, as far as it is known.
fn not_running_reason(task: &Task) -> Option<&str> {
    let verdict = task.verdict.as_ref().map_or("", |v| v.summary.as_str());
    let message = if task.is_terminal() {
        ""
    } else {
        task.status_message()
    };
    [verdict, task.status_error(), message]
        .into_iter()
        .find(|text| !text.is_empty())
}
