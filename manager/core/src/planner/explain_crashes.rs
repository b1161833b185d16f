//! Explains crash loops. Their tasks run for some of the time, so the number of running ones does
//! not show them.

use skep_proto::v1::{Service, Task, TaskState};

use super::backoff::{PATIENT, is_on_probation};
use super::explain::{Note, describe_outcome, task_note};
use super::restart;
use super::slot::records;
use crate::state::{Nanos, SlotKey, World};

/// Returns a note on a running task that follows several failures in a row, until it has run for long
/// enough to reset their count.
pub(super) fn crash_loop_note(
    world: &World,
    service: &Service,
    task: &Task,
    now: Nanos,
) -> Option<Note> {
    let times = task.restarts.as_ref()?.in_a_row;
    let is_in_loop = task.state() == TaskState::Running
        && times >= PATIENT
        && !service.is_job()
        && is_on_probation(&restart::policy(service), task, now);
    if !is_in_loop {
        return None;
    }
    let records = records(world, &SlotKey::for_task(task));
    // The task history may be too short to have it.
    let last = records.iter().rfind(|t| !t.is_live());
    let last = last.map_or_else(String::new, |last| {
        format!(", last: {}", describe_outcome(last))
    });
    let text = format!("is running again, but failed {times} times in a row{last}");
    Some(task_note(task, text))
}
