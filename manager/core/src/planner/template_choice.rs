//! Chooses the template of slots that an update does not reach for now. While the operator has
//! paused the update, or its canaries are watched, slots keep their template. After it has failed,
//! they get the previous one.

use skep_proto::v1::{Service, Task, Template, UpdateStatus, update_status::State};

use super::task_records::exited_without_stop_request;
use crate::state::service::requires_task_replacement;
use crate::state::update_phase::{is_in_canary_phase, is_paused, update_state};
use crate::state::{World, file};

/// Returns the task template that the update replaces.
fn previous_template(service: &Service) -> Option<u64> {
    let previous = service.previous_spec.as_ref()?;
    let is_its = |t: &&Template| {
        let old = (previous.task.as_ref(), previous.endpoint.as_ref());
        t.version != service.template_version
            && !requires_task_replacement(old, (t.task.as_ref(), t.endpoint.as_ref()))
    };
    service.templates.iter().rfind(is_its).map(|t| t.version)
}

/// Returns the task template that the update replaces, if its tasks can still start, because none
/// of their secrets and configs was removed.
pub(super) fn startable_previous_template(world: &World, service: &Service) -> Option<u64> {
    let previous = service.previous_spec.as_ref()?;
    previous_template(service).filter(|_| file::first_missing_reference(world, previous).is_none())
}

/// Whether the update is paused because too many of its tasks failed.
fn is_paused_by_failures(service: &Service) -> bool {
    let by_operator = |s: &UpdateStatus| s.by_operator;
    update_state(service) == Some(State::Paused)
        && !service.update_status.as_ref().is_some_and(by_operator)
}

/// Returns the task template for the successor of `task`.
pub(in crate::planner) fn template_for_restart(
    world: &World,
    service: &Service,
    task: &Task,
) -> u64 {
    let is_new = task.template_version == service.template_version;
    if is_new && exited_without_stop_request(task) && is_paused_by_failures(service) {
        return startable_previous_template(world, service).unwrap_or(service.template_version);
    }
    let is_held = is_paused(service) || is_in_canary_phase(service);
    if is_held && service.template(task.template_version).is_some() {
        task.template_version
    } else {
        service.template_version
    }
}

/// Returns the task template for a new slot. While canaries are watched, or after the update has
/// failed, that is the previous one.
pub(in crate::planner) fn template_for_new_slot(world: &World, service: &Service) -> u64 {
    let held = if is_paused_by_failures(service) {
        startable_previous_template(world, service)
    } else if is_in_canary_phase(service) {
        previous_template(service)
    } else {
        None
    };
    held.unwrap_or(service.template_version)
}
