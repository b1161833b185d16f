//! Changes of a service's replicas that no operator asks for: by load, to zero, and back.

use skep_proto::objects::Identified;
use skep_proto::v1::{ScaleByLoad, Service, Sleep, scale_by_load::Step};
use skep_proto::{Error, Result};

use super::{Context, ExecutedWrite, put_change};
use crate::explain::service::no_ready_task_reason;
use crate::resolve;
use crate::state::service::{REPLICAS_MAX, addresses, sleep};
use crate::state::update_phase::new_update_status;

/// Sets the number of replicas that load asks for, or takes a step towards zero. This is no update:
/// a rollback still reverts an operator's last change, and keeps the new number.
pub(super) fn scale(context: &Context<'_>, verb: &ScaleByLoad) -> Result<ExecutedWrite> {
    let found = resolve::service(context.world, &verb.service)?;
    if verb.waited_ns > 0 {
        return Ok(record_scale_from_zero_latency(
            context,
            found,
            verb.waited_ns,
        ));
    }
    let spec = found
        .spec
        .as_ref()
        .filter(|spec| spec.scaling.is_some() && !spec.stopped && spec.replicas() == verb.from);
    let is_reopened = verb.step() == Step::Sleep && !sleep::is_scaling_to_zero(found);
    if spec.is_none() || verb.replicas > REPLICAS_MAX || is_reopened {
        let message = format!("service {} was changed in the meantime", found.name());
        return Err(Error::precondition(message));
    }
    let mut service = Service::clone(found);
    let (from, cause, now) = (verb.from, &verb.cause, context.now);
    match verb.step() {
        Step::None => {
            sleep::set_replicas_without_update(&mut service, from, verb.replicas, cause, now)
        }
        Step::Close => service.sleep.get_or_insert_default().closing = true,
        Step::Reopen => service.sleep.get_or_insert_default().closing = false,
        Step::Sleep => {
            sleep::set_replicas_without_update(&mut service, from, 0, cause, now);
            service.sleep = Some(Sleep {
                closing: false,
                at_ns: now,
                failure: no_ready_task_reason(context.world, found, now).unwrap_or_default(),
            });
        }
    }
    for spec in service.spec.iter().chain(&service.previous_spec) {
        addresses::validate(spec).map_err(|e| e.on(format!("service {}", found.name())))?;
    }
    Ok(context.respond_without_object(found.id(), vec![put_change(service)]))
}

/// Wakes a sleeping service whose tasks `updated` changes. Its first task is then monitored like that
/// of any update, instead of failing for the next visitor.
pub(super) fn scale_from_zero_for_update(
    context: &Context<'_>,
    found: &Service,
    mut updated: Service,
) -> Service {
    let replicas = updated
        .replicas()
        .max(sleep::is_scaled_to_zero(&updated).into());
    let is_release = updated.template_version != found.template_version;
    if !sleep::is_scaled_to_zero(found) || !is_release || replicas == 0 {
        return updated;
    }
    let cause = "a task must run to verify the update";
    sleep::set_replicas_without_update(&mut updated, 0, replicas, cause, context.now);
    updated
        .update_status
        .get_or_insert_with(|| new_update_status(replicas, context.now));
    updated
}

/// Records how long the connection that started the first task was held. Ignores later reports of
/// other connections.
fn record_scale_from_zero_latency(
    context: &Context<'_>,
    found: &Service,
    waited_ns: i64,
) -> ExecutedWrite {
    let mut service = found.clone();
    match &mut service.scaled {
        Some(last) if last.from == 0 && last.waited_ns == 0 => last.waited_ns = waited_ns,
        _ => return context.respond_without_object(found.id(), Vec::new()),
    }
    context.respond_without_object(found.id(), vec![put_change(service)])
}
