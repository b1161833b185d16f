//! Rules for moving tasks off nodes that are drained or silent.

use skep_proto::Result;
use skep_proto::v1::{ServiceSpec, UpdateOrder, WhenBack};

use super::REPLICAS_MAX;
use crate::state::check;

pub(super) fn validate(spec: &ServiceSpec) -> Result<()> {
    validate_max_unavailable(spec)?;
    validate_disconnect_policy(spec)
}

/// Returns the mode of a service that is not replicated, for errors; `None` if it is.
fn mode_name_unless_replicated(spec: &ServiceSpec) -> Option<&'static str> {
    match (spec.is_global(), spec.is_job()) {
        (false, false) => None,
        (true, false) => Some("global"),
        (true, true) => Some("global_job"),
        (false, true) => Some("replicated_job"),
    }
}

fn validate_max_unavailable(spec: &ServiceSpec) -> Result<()> {
    let field = "max_unavailable";
    let Some(most) = spec.max_unavailable else {
        return Ok(());
    };
    check::check_at_most(field, most, REPLICAS_MAX)?;
    if let Some(mode) = mode_name_unless_replicated(spec) {
        let what = "controls how the service's tasks are moved off a node";
        return Err(check::conflict_error(field, mode, what));
    }
    let order = spec.update.map_or(UpdateOrder::StopFirst, |u| u.order());
    if most == 0 && order == UpdateOrder::StopFirst {
        let what = "is 0, so no task may stop before its replacement runs";
        return Err(check::incompatible_field_error(field, "update.order", what)
            .hint("set update.order to start-first, or allow 1 unavailable task"));
    }
    Ok(())
}

fn validate_disconnect_policy(spec: &ServiceSpec) -> Result<()> {
    let Some(policy) = &spec.disconnect else {
        return Ok(());
    };
    check::parse_enum::<WhenBack>("disconnect.when_back", policy.when_back)?;
    let after = policy.replace_after_ns.unwrap_or(0);
    check::check_duration("disconnect.replace_after_ns", after)?;
    if policy.never_replace && policy.replace_after_ns.is_some() {
        return Err(check::conflict_error(
            "disconnect.replace_after_ns",
            "disconnect.never_replace",
            "controls when tasks on an unreachable node are replaced",
        ));
    }
    if let Some(mode) = mode_name_unless_replicated(spec) {
        let what = "controls what happens to tasks on an unreachable node";
        return Err(check::conflict_error("disconnect", mode, what));
    }
    Ok(())
}
