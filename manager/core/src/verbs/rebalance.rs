//! Rebalances services on request.

use std::sync::Arc;

use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::{Change, Kind, RebalanceService, Service};

use super::{Context, ExecutedWrite, patch_task};
use crate::planner::rebalance;
use crate::resolve;

/// Marks the tasks that the planner is to move. The
/// response's warnings list them, or say why there are none.
pub(super) fn rebalance(context: &Context<'_>, verb: &RebalanceService) -> Result<ExecutedWrite> {
    let mut changes = Vec::new();
    let mut lines = Vec::new();
    if verb.service.is_empty() {
        for service in context.world.services() {
            let left = verb
                .max_moves
                .saturating_sub(u64::try_from(changes.len()).unwrap_or(u64::MAX));
            if verb.max_moves > 0 && left == 0 {
                lines.push("run the command again to move more tasks".to_owned());
                break;
            }
            rebalance_service(context, service, left, &mut changes, &mut lines);
        }
        return Ok(context
            .respond_without_object("", changes)
            .with_warnings(lines));
    }
    let service = resolve::service(context.world, &verb.service)?;
    rebalance_service(context, service, verb.max_moves, &mut changes, &mut lines);
    Ok(context
        .respond(Kind::Service, service.id(), changes)
        .with_warnings(lines))
}

fn rebalance_service(
    context: &Context<'_>,
    service: &Arc<Service>,
    most: u64,
    changes: &mut Vec<Change>,
    lines: &mut Vec<String>,
) {
    let name = service.name();
    if let Some(why) = rebalance::rebalance_blocker(context.world, service) {
        lines.push(format!("{name}: cannot rebalance: {why}"));
        return;
    }
    let moves = rebalance::plan_moves(context.world, service, most, context.now);
    if moves.is_empty() {
        lines.push(format!("{name}: nothing to move"));
    }
    for one in moves {
        lines.push(format!(
            "{name}: moving task {} from {} to {}",
            one.name, one.from, one.to
        ));
        let patch = rebalance::mark_task_for_move(service, &one, context.now);
        changes.push(patch_task(patch));
    }
}
