//! Phase of a service's rolling update, as stored in its update status.

use skep_proto::v1::{Service, ServiceSpec, UpdateConfig, UpdateStatus, update_status::State};

use super::Nanos;

pub(crate) fn update_state(service: &Service) -> Option<State> {
    service.update_status.as_ref().map(UpdateStatus::state)
}

/// Returns the status of an update of this many slots that begins now.
pub(crate) fn new_update_status(slots: u64, now: Nanos) -> UpdateStatus {
    UpdateStatus {
        state: State::Updating.into(),
        started_at_ns: now,
        state_since_ns: now,
        message: "update in progress".to_owned(),
        slots,
        ..UpdateStatus::default()
    }
}

/// Returns when the active update began; `None` when there is none.
pub(crate) fn active_update_started_at(service: &Service) -> Option<Nanos> {
    let status = service.update_status.as_ref()?;
    matches!(
        status.state(),
        State::Updating | State::RollbackStarted | State::Canary
    )
    .then_some(status.started_at_ns)
}

/// Whether the update is paused, and has to be resumed by an operator.
pub(crate) fn is_paused(service: &Service) -> bool {
    matches!(
        update_state(service),
        Some(State::Paused | State::RollbackPaused)
    )
}

/// Whether the canaries are updated, and the other slots wait for their promotion.
pub(crate) fn is_awaiting_promotion(service: &Service) -> bool {
    update_state(service) == Some(State::Canary)
}

/// Returns the settings of the current update or rollback.
pub(crate) fn active_update_config(service: &Service) -> UpdateConfig {
    let back = matches!(
        update_state(service),
        Some(State::RollbackStarted | State::RollbackPaused)
    );
    let spec = service.spec.as_ref();
    let config = spec.and_then(|s| if back { s.rollback } else { s.update });
    UpdateConfig {
        monitor_ns: spec.map(|spec| spec.update_monitor_period_ns(config.as_ref())),
        ..config.unwrap_or(UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        })
    }
}

/// Whether the current update holds back all slots but its canaries.
pub(crate) fn is_in_canary_phase(service: &Service) -> bool {
    let promoted = service.update_status.as_ref().is_some_and(|s| s.promoted);
    match update_state(service) {
        Some(State::Canary) => true,
        Some(State::Updating | State::Paused) => {
            !promoted && active_update_config(service).canary > 0
        }
        _ => false,
    }
}

/// Whether an update is replacing tasks, during which the service must not lose replicas.
pub(crate) fn is_updating(service: &Service) -> bool {
    let status = service.update_status.as_ref();
    status.is_some_and(|s| !matches!(s.state(), State::Completed | State::RollbackCompleted))
}

/// Whether a failing update may roll back to the previous spec.
pub(crate) fn may_roll_back(service: &Service) -> bool {
    matches!(
        update_state(service),
        Some(State::Updating | State::Paused | State::Canary)
    )
}

/// Iterates over the service's spec and, if a failing update may roll back to it, the previous one.
pub(crate) fn current_and_rollback_specs(service: &Service) -> impl Iterator<Item = &ServiceSpec> {
    let previous = service.previous_spec.as_ref();
    service
        .spec
        .iter()
        .chain(previous.filter(|_| may_roll_back(service)))
}
