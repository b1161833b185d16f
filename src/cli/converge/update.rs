//! Interprets the status of a rolling update for a client that waits for it.
//!
//! Invariant: pure (no I/O), so that tests need no swarm.

use skep_proto::Error;
use skep_proto::v1::{Service, UpdateStatus, update_status::State};

use crate::cli::values::or_if_empty;

/// Meaning of an update status for the wait.
#[derive(Debug)]
pub enum UpdateProgress {
    /// There is no update status, so the tasks alone show whether the service has converged.
    Nothing,
    /// The update or rollback is in progress.
    UnderWay,
    /// The canaries run; the other tasks wait for a promotion.
    Canary(String),
    /// The update, or the requested rollback, has completed.
    Over,
    /// The update or rollback is paused, or the update was rolled back.
    Failed(Error),
}

/// Interprets the service's update status. `goes_back`: a rollback is the goal, not a failure.
pub fn classify_update_status(name: &str, service: &Service, goes_back: bool) -> UpdateProgress {
    let Some(status) = &service.update_status else {
        return UpdateProgress::Nothing;
    };
    match status.state() {
        State::Updating | State::RollbackStarted => UpdateProgress::UnderWay,
        State::Canary => UpdateProgress::Canary(status.message.clone()),
        State::Paused => UpdateProgress::Failed(update_paused_error(name, "update", status)),
        State::RollbackPaused => {
            UpdateProgress::Failed(update_paused_error(name, "rollback", status))
        }
        State::RollbackCompleted if !goes_back => {
            UpdateProgress::Failed(rolled_back_error(name, status))
        }
        State::Completed | State::RollbackCompleted => UpdateProgress::Over,
    }
}

/// Formats progress as `update: 3 of 10 done, 1 failed`; empty if nothing is in progress.
pub fn format_update_progress(service: &Service) -> String {
    let Some(status) = &service.update_status else {
        return String::new();
    };
    let what = match status.state() {
        State::Updating => "update",
        State::RollbackStarted => "rollback",
        _ => return String::new(),
    };
    let failed = match status.failures {
        0 => String::new(),
        failures => format!(", {failures} failed"),
    };
    format!(
        "{what}: {} of {} done{failed}",
        status.done.min(status.slots),
        status.slots
    )
}

fn update_paused_error(name: &str, what: &str, status: &UpdateStatus) -> Error {
    let error = Error::precondition(format!("service {what} paused: {}", status.message));
    error.hint(if status.by_operator {
        format!("to continue: skep service resume {name}")
    } else {
        format!(
            "skep service ps {name} shows the failed tasks; then update the service again, or run \
             skep service resume {name} or skep service rollback {name}"
        )
    })
}

/// Returns the error for an update that was rolled back, with its first failure.
fn rolled_back_error(name: &str, status: &UpdateStatus) -> Error {
    let why = or_if_empty(&status.first_failure, &status.message);
    Error::precondition(format!("service {name} was rolled back: {why}")).hint(format!(
        "run skep service ps {name} to list the failed tasks, and skep service logs {name} to see \
         their output"
    ))
}

/// Returns the error for an update that completed although some of its tasks failed.
pub fn partial_failure_error(name: &str, status: &UpdateStatus) -> Error {
    Error::precondition(format!("service {name}: {}", status.message)).hint(format!(
        "skep service ps {name} shows why the tasks failed; skep service rollback {name} reverts \
         the update"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::rows::tests::service;

    fn with(state: State) -> Service {
        Service {
            update_status: Some(UpdateStatus {
                state: state.into(),
                done: 3,
                slots: 10,
                failures: 1,
                message: "words".into(),
                ..UpdateStatus::default()
            }),
            ..service("s1", "web", 10)
        }
    }

    #[test]
    fn rollback_fails_an_update_but_completes_a_rollback() {
        let back = with(State::RollbackCompleted);
        assert!(matches!(
            classify_update_status("web", &back, false),
            UpdateProgress::Failed(_)
        ));
        assert!(matches!(
            classify_update_status("web", &back, true),
            UpdateProgress::Over
        ));
        let paused = with(State::RollbackPaused);
        assert!(matches!(
            classify_update_status("web", &paused, true),
            UpdateProgress::Failed(_)
        ));
    }

    #[test]
    fn rolled_back_update_reports_its_first_failure() {
        let mut back = with(State::RollbackCompleted);
        let status = back.update_status.as_mut().unwrap();
        status.first_failure = "web.2 is failed: task: non-zero exit (1)".into();
        let UpdateProgress::Failed(error) = classify_update_status("web", &back, false) else {
            panic!("it is no success");
        };
        assert_eq!(
            error.message,
            "service web was rolled back: web.2 is failed: task: non-zero exit (1)"
        );
    }

    #[test]
    fn progress_is_reported_while_the_update_advances() {
        assert_eq!(
            format_update_progress(&with(State::Updating)),
            "update: 3 of 10 done, 1 failed"
        );
        assert_eq!(format_update_progress(&with(State::Completed)), "");
    }
}
