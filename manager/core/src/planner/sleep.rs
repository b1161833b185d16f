//! Services that have scaled to zero: their task records stay as history, a service that depends on
//! one wakes it, and a start that failed is reported until the next one.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::Service;

use super::draft::PlanDraft;
use super::{Planner, TaskActionCause};
use crate::state::SlotKey;
use crate::state::service::sleep;

impl Planner {
    /// Stops the slot's tasks from before the service went to sleep, and keeps their records.
    pub(super) fn stop_idle_service_tasks(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        key: &SlotKey,
    ) {
        let slept_at = sleep::last_scaled_to_zero_at(service);
        if slept_at == 0 {
            return;
        }
        for task in draft.slot_tasks(key) {
            if task.should_run() && task.meta().created_at_ns < slept_at {
                self.shut_down_task(draft, &task, TaskActionCause::ScaleDown);
            }
        }
    }

    /// Wakes the service with this name if it sleeps, because tasks of `dependent` wait for it.
    pub(super) fn scale_dependency_from_zero(
        &mut self,
        draft: &mut PlanDraft,
        name: &str,
        dependent: &Service,
    ) {
        let found = draft.world.service_named(name);
        let Some(service) = found.filter(|service| sleep::is_scaled_to_zero(service)) else {
            return;
        };
        let mut service = Service::clone(service);
        let cause = format!("service {} depends on it", dependent.name());
        sleep::set_replicas_without_update(&mut service, 0, 1, &cause, draft.now);
        self.observe(&draft.put_service(service));
    }

    /// Drops the failure of a service's last start once it is awake again.
    pub(super) fn clear_scale_from_zero_failure(
        &mut self,
        draft: &mut PlanDraft,
        service_id: &str,
    ) {
        let has_failed = |s: &Service| s.sleep.iter().any(|sleep| !sleep.failure.is_empty());
        let service = draft.service(service_id);
        let Some(service) = service.filter(|s| has_failed(s) && s.replicas() > 0) else {
            return;
        };
        let mut service = Arc::unwrap_or_clone(service);
        service.sleep.get_or_insert_default().failure.clear();
        self.observe(&draft.put_service(service));
    }
}
