//! Explains crash loops. Their tasks run for some of the time, so the number of running ones does
//! not show them.

use skep_proto::names::Words;
use skep_proto::v1::{Service, Task, TaskState};

use super::backoff::{PATIENT, may_fail_again};
use super::explain::{Note, about};
use super::restart;
use super::slot::records;
use crate::state::{Nanos, SlotKey, World};

/// Returns a note on a running task that follows several failures in a row, until it has run for long
/// enough to reset their count.
pub(super) fn note(world: &World, service: &Service, task: &Task, now: Nanos) -> Option<Note> {
    let times = task.restarts.as_ref()?.in_a_row;
    let is_in_loop = task.state() == TaskState::Running
        && times >= PATIENT
        && !service.is_job()
        && may_fail_again(&restart::policy(service), task, now);
    if !is_in_loop {
        return None;
    }
    let records = records(world, &SlotKey::of(task));
    // The task history may be too short to have it.
    let last = records.iter().rfind(|t| !t.is_live()).map(|last| {
        let state = last.state().word();
        match last.status.as_ref().map_or("", |s| s.error.as_str()) {
            "" => format!(", last: {state}"),
            error => format!(", last: {state} ({error})"),
        }
    });
    let last = last.unwrap_or_default();
    let text = format!("runs again, but failed {times} times in a row{last}");
    Some(about(task, text))
}
