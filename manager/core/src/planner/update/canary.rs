//! Canaries: the first few slots of an update, which show whether the other
//! slots may follow. These keep their tasks until the canaries are promoted.

use skep_proto::objects::Identified;
use skep_proto::v1::{Service, UpdateConfig, UpdateStatus, update_status::State};

use super::progress::RolloutProgress;
use crate::planner::Planner;
use crate::planner::dirty::TimerTarget;
use crate::planner::draft::PlanDraft;
use crate::state::update_phase::is_in_canary_phase;

/// Returns how many more slots may become canaries; unlimited if the update holds back no slots.
pub(super) fn remaining_canaries(
    service: &Service,
    config: &UpdateConfig,
    progress: &RolloutProgress,
) -> usize {
    if !is_in_canary_phase(service) || config.canary >= progress.slots {
        return usize::MAX;
    }
    let canaries = usize::try_from(config.canary).unwrap_or(usize::MAX);
    canaries.saturating_sub(progress.touched)
}

impl Planner {
    /// Advances the canary phase. Returns `true` if no more slots may be updated for now.
    pub(super) fn advance_canaries(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        config: &UpdateConfig,
        status: &UpdateStatus,
        progress: &RolloutProgress,
    ) -> bool {
        let watching = status.state() == State::Canary;
        let holding = remaining_canaries(service, config, progress) == 0;
        let at_rest = holding && progress.is_monitoring_done();
        if !(watching || at_rest) {
            return false;
        }
        let failures = progress.failure_count(status);
        let by_itself = config.auto_promote && failures == 0 && progress.is_monitoring_done();
        // If the service was changed to have no canaries, they count as promoted.
        if by_itself || (watching && config.canary == 0) {
            let status = UpdateStatus {
                state: State::Updating.into(),
                promoted: true,
                done: progress.finished_slots(status),
                message: "update in progress: the canaries were promoted automatically".to_owned(),
                ..status.clone()
            };
            self.set_update_status(draft, service, status);
            return true;
        }
        if !watching {
            let name = service.name();
            let mut well = format!("{} of {} tasks are new", progress.touched, progress.slots);
            if failures > 0 {
                well.push_str(&format!(", {failures} failed"));
            }
            let status = UpdateStatus {
                state: State::Canary.into(),
                done: progress.finished_slots(status),
                message: format!(
                    "canary: {well}; continue with skep service promote {name}, or revert \
                     with skep service abort {name}"
                ),
                ..status.clone()
            };
            self.set_update_status(draft, service, status);
            return true;
        }
        if let Some(at) = progress.next_check_at(draft.now) {
            self.dirty
                .set_timer(at, TimerTarget::Service(service.id().into()));
        }
        true
    }
}
