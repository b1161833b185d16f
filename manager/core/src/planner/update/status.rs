//! Stored status of an update: its beginning, its completion, and its messages.

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, UpdateStatus, update_status::State};

use super::progress::RolloutProgress;
use crate::planner::draft::PlanDraft;
use crate::planner::{DecisionReason, Planner};
use crate::state::update_phase::active_update_config;

impl Planner {
    pub(super) fn begin_update(&mut self, draft: &mut PlanDraft, service: &Service, slots: usize) {
        let status = UpdateStatus {
            state: State::Updating.into(),
            started_at_ns: draft.now,
            state_since_ns: draft.now,
            message: "update in progress".to_owned(),
            slots: u64::try_from(slots).unwrap_or(u64::MAX),
            ..UpdateStatus::default()
        };
        self.set_update_status(draft, service, status);
    }

    pub(super) fn complete_update(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        status: &UpdateStatus,
        progress: &RolloutProgress,
    ) {
        let (state, mut message) = match status.state() {
            State::RollbackStarted => (State::RollbackCompleted, "rollback completed".to_owned()),
            _ => (State::Completed, "update completed".to_owned()),
        };
        let failures = progress.failure_count(status);
        let mut failed_task = status.failed_task.clone();
        if failures > 0 {
            let (task, why) =
                self.last_failure(draft, &active_update_config(service), status, progress);
            message.push_str(&format!(
                " with failures: {failures} of {} tasks, most recently task {task}{why}",
                status.slots
            ));
            failed_task = task;
        }
        if state == State::RollbackCompleted && !status.first_failure.is_empty() {
            // Only this message explains why the service does not run its updated spec.
            message.push_str("; the update had failed: ");
            message.push_str(&status.first_failure);
        }
        let status = UpdateStatus {
            state: state.into(),
            completed_at_ns: draft.now,
            message,
            failures,
            failed_task,
            done: progress.finished_slots(status),
            ..status.clone()
        };
        self.set_update_status(draft, service, status);
    }

    pub(super) fn set_update_status(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        mut status: UpdateStatus,
    ) {
        let before = draft
            .service(service.id())
            .and_then(|s| s.update_status.clone());
        if before.as_ref().map(|s| s.state) != Some(status.state) {
            status.state_since_ns = draft.now;
        }
        let said = |s: &UpdateStatus| (s.state, s.message.clone());
        if before.as_ref().map(said) != Some(said(&status)) {
            draft.reasons.push(DecisionReason::Update {
                service: service.name().to_owned(),
                message: status.message.clone(),
            });
        }
        let mut service = service.clone();
        service.update_status = Some(status);
        self.observe(&draft.put_service(service));
    }
}
