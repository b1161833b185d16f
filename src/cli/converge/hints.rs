//! Hints of the errors that end a wait for a service or a job.

/// Returns the hint for tasks that keep failing before they run.
pub(super) fn failing_tasks_hint(name: &str) -> String {
    format!(
        "the swarm keeps retrying: run skep explain {name} to see why the tasks fail, or skep \
         service update {name} to change the service"
    )
}

/// Returns the hint for tasks that no node can take.
pub(super) fn unscheduled_tasks_hint(name: &str) -> String {
    format!(
        "skep explain {name} shows what is missing; the tasks start as soon as a suitable node is \
         available"
    )
}

/// Returns the hint for tasks that take longer than the wait.
pub(super) fn slow_tasks_hint(name: &str) -> String {
    format!(
        "the operation continues in the background: see skep service ps {name} and skep explain \
         {name}"
    )
}
