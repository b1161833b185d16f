//! Replaces one task on request, whatever its restart policy says.

use skep_proto::objects::Identified;
use skep_proto::v1::{Kind, ReplaceTask};
use skep_proto::{Error, Result};

use super::{Context, ExecutedWrite};
use crate::resolve;
use crate::state::SlotKey;
use crate::state::change::request_task_removal;

/// Has the task's slot emptied, which the planner then fills as it does a new one: at once, and
/// without counting earlier failures.
pub(super) fn replace(context: &Context<'_>, verb: &ReplaceTask) -> Result<ExecutedWrite> {
    let found = resolve::task(context.world, &verb.task)?;
    let name = found.short_name();
    if !found.is_live() {
        return Err(
            Error::precondition(format!("task {name} has already stopped or is stopping"))
                .on(format!("task {name}"))
                .hint(format!(
                    "`skep service ps {}` shows its replacement",
                    found.service_name
                )),
        );
    }
    // Records of earlier tasks would put off the new one by the restart delay.
    let records = context.world.tasks_in_slot(&SlotKey::for_task(found));
    let gone = records.filter(|task| {
        let is_earlier = !task.is_live() && task.job_iteration == found.job_iteration;
        is_earlier || task.id() == found.id()
    });
    let changes = gone.map(|task| request_task_removal(task.id())).collect();
    Ok(context.respond(Kind::Service, &found.service_id, changes))
}
