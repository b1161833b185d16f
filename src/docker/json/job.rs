//! Schedules and runs of jobs, and start dependencies between services.

use serde::Serialize;
use skep_proto::human;
use skep_proto::names::Words;
use skep_proto::v1;

use super::{Version, View, format_time, is_default};

/// Schedule of a job.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Schedule {
    cron: String,
    timezone: String,
    concurrency: &'static str,
    missed: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    history_limit: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    suspended: bool,
}

impl From<&v1::Schedule> for Schedule {
    fn from(schedule: &v1::Schedule) -> Self {
        Self {
            cron: schedule.cron.clone(),
            timezone: match schedule.timezone.as_str() {
                "" => "UTC".to_owned(),
                zone => zone.to_owned(),
            },
            concurrency: schedule.concurrency().word(),
            missed: schedule.missed().word(),
            history_limit: schedule.history_limit,
            suspended: schedule.suspended,
        }
    }
}

/// Condition that must hold before a service starts.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Dependency {
    service: String,
    condition: &'static str,
    /// Timeout in nanoseconds.
    #[serde(skip_serializing_if = "is_default")]
    timeout: i64,
}

impl From<&v1::Dependency> for Dependency {
    fn from(dependency: &v1::Dependency) -> Self {
        Self {
            service: dependency.service.clone(),
            condition: dependency.condition().word(),
            timeout: dependency.timeout_ns,
        }
    }
}

/// Latest run of a job.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct JobStatus {
    job_iteration: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_execution: Option<String>,
}

impl JobStatus {
    pub fn new(status: v1::JobStatus, view: View) -> Self {
        let last = status.last_execution_at_ns;
        Self {
            job_iteration: iteration_version(status.iteration, view),
            last_execution: match view {
                View::Api => Some(human::rfc3339(last)),
                View::Inspect => format_time(last),
            },
        }
    }
}

/// Converts the number of a job's run. Docker's API counts them from 0, Skep from 1.
pub(super) fn iteration_version(iteration: u64, view: View) -> Version {
    let index = match view {
        View::Api => iteration.saturating_sub(1),
        View::Inspect => iteration,
    };
    Version {
        index: view.always_in_inspect(index),
    }
}

/// History of runs, and the time of the next one.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ScheduleStatus {
    #[serde(skip_serializing_if = "Option::is_none")]
    next_at: Option<String>,
    missed: u64,
    skipped: u64,
    runs: Vec<Run>,
}

#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Run {
    iteration: u64,
    planned_at: Option<String>,
    started_at: Option<String>,
    ended_at: Option<String>,
    succeeded: bool,
    completed: u64,
    failed: u64,
}

impl From<&v1::ScheduleStatus> for ScheduleStatus {
    fn from(status: &v1::ScheduleStatus) -> Self {
        let run = |run: &v1::JobRun| Run {
            iteration: run.iteration,
            planned_at: format_time(run.planned_at_ns),
            started_at: format_time(run.started_at_ns),
            ended_at: format_time(run.ended_at_ns),
            succeeded: run.succeeded,
            completed: run.completed,
            failed: run.failed,
        };
        Self {
            next_at: format_time(status.next_at_ns),
            missed: status.missed,
            skipped: status.skipped,
            runs: status.runs.iter().map(run).collect(),
        }
    }
}
