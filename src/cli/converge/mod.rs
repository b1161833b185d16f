//! Waits for a service to converge, and shows its progress.

mod hints;
mod job;
mod start_failures;
mod stop;
mod task;
mod update;
mod view;

use std::collections::BTreeSet;
use std::time::Duration;

use skep_client::{Client, filter_term};
use skep_proto::clock::to_duration;
use skep_proto::human;
use skep_proto::v1::{Event, Node, Service, Task, WatchRequest};
use skep_proto::{Code, Error, Result};
use tokio::time::Instant;
use tonic::Streaming;

use super::{CommandError, CommandResult, Exit};
use crate::cli::values::parse_duration;
use crate::ui::{Progress, Ui};
use job::JobProgress;
use update::UpdateProgress;
use view::ServiceProgress;

/// Polling interval; an event triggers a poll sooner.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Minimum polling interval, however many events arrive.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Time to keep waiting while no missing task has a node.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time to keep waiting while every missing task keeps failing before it runs, or is not restarted.
/// Without a restart delay a few attempts take only a moment, and a registry may just be
/// restarting.
const START_FAILURE_TIMEOUT: Duration = Duration::from_secs(5);
/// Default time to monitor tasks after the last one has started.
const DEFAULT_MONITOR: Duration = Duration::from_secs(5);

/// Flags for waiting until a service has converged.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct WaitFlags {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(long, short, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_value = "false", default_missing_value = "true", hide_default_value = true,
          hide_possible_values = true, action = clap::ArgAction::Set)]
    detach: bool,
    /// Wait without showing progress
    #[arg(long, short)]
    quiet: bool,
    /// Stop waiting after this long without progress; 0 waits forever
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    converge_timeout: Duration,
    #[arg(skip)]
    goal: WaitGoal,
}

/// Operation whose result is awaited.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum WaitGoal {
    /// Tasks run the newest task template; a rollback is a failure.
    #[default]
    Update,
    /// Tasks run the previous task template, so a rollback counts as success.
    Rollback,
    /// A job's newest run ends, even if the job has a schedule.
    Run,
    /// The number of tasks is right, whatever their task template, as an update may be in progress.
    Scale,
    /// The containers of a stopped service end.
    Stop,
}

impl WaitFlags {
    /// Sets what is awaited, instead of an update.
    #[must_use]
    pub fn with_goal(self, goal: WaitGoal) -> Self {
        Self { goal, ..self }
    }

    fn stall_timeout(&self) -> Option<Duration> {
        Some(self.converge_timeout).filter(|timeout| !timeout.is_zero())
    }
}

/// Waits for the service with this id to converge, unless `--detach` is set.
pub async fn wait_for_convergence(
    ui: &mut Ui,
    client: &Client,
    id: &str,
    waiting: &WaitFlags,
) -> CommandResult {
    if waiting.detach {
        return Ok(());
    }
    let mut progress = ui.progress(waiting.quiet);
    let mut warnings = Vec::new();
    let followed = async {
        if waiting.goal == WaitGoal::Stop {
            warnings = stop::wait_until_stopped(&mut progress, client, id, waiting.stall_timeout())
                .await?;
        }
        if warnings.is_empty() {
            poll_until_converged(&mut progress, client, id, waiting).await
        } else {
            Ok(())
        }
    };
    let result = tokio::select! {
        result = followed => result,
        _ = tokio::signal::ctrl_c() => Err(CommandError::already_reported(Exit::NotConverged)),
    };
    progress.finish();
    ui.print_warnings(&warnings);
    if let Err(CommandError {
        exit: Exit::NotConverged,
        error: None,
    }) = &result
    {
        ui.status("Operation continuing in background.");
        ui.status(&format!("Use `skep service ps {id}` to check progress."));
    }
    result
}

/// Waits for each service in turn. Reports every failure; the last one sets the exit status.
pub async fn wait_for_all_services(
    ui: &mut Ui,
    client: &Client,
    ids: &[String],
    waiting: &WaitFlags,
) -> CommandResult {
    let mut worst = Ok(());
    for id in ids {
        if let Err(error) = wait_for_convergence(ui, client, id, waiting).await {
            worst = Err(error.report(ui));
        }
    }
    worst
}

/// State of a wait between polls.
struct ConvergenceWaitState<'a> {
    flags: &'a WaitFlags,
    stable_since: Option<Instant>,
    blocked_since: Option<Instant>,
    failing_since: Option<Instant>,
    progress_at: Instant,
    most_running: u64,
    most_done: u64,
}

async fn poll_until_converged(
    progress: &mut Progress<'_>,
    client: &Client,
    id: &str,
    waiting: &WaitFlags,
) -> CommandResult {
    let mut events = client
        .watch_events(WatchRequest {
            filters: vec![filter_term("service", id)],
            tasks: true,
            ..WatchRequest::default()
        })
        .await
        .ok();
    let mut wait = ConvergenceWaitState {
        flags: waiting,
        stable_since: None,
        blocked_since: None,
        failing_since: None,
        progress_at: Instant::now(),
        most_running: 0,
        most_done: 0,
    };
    loop {
        let (service, tasks, nodes) = fetch_service_state(client, id).await?;
        if wait.blocked_since.is_some()
            && let Some(volume) = find_blocking_volume_move(client, &tasks).await?
        {
            progress.set_footer(&format!("waiting for volume {volume} to move"));
            wait.blocked_since = None;
        }
        let result = if service.is_job() {
            if let Some(reason) = reason_to_skip_wait(&service, waiting.goal) {
                progress.set_footer(&reason);
                return Ok(());
            }
            let view = JobProgress::new(&service, &tasks, &nodes);
            view.show_progress(progress);
            wait.job_wait_result(progress, &service, &view, &tasks)
        } else {
            let view =
                ServiceProgress::new(&service, &tasks, &nodes, waiting.goal == WaitGoal::Scale);
            view.show_progress(progress);
            wait.service_wait_result(progress, &service, &view)
        };
        if let Some(result) = result {
            return add_scheduler_explanation(client, &service, result).await;
        }
        wait_for_event(&mut events).await;
    }
}

/// Returns a volume that is being moved while a task that mounts it has no node.
async fn find_blocking_volume_move(client: &Client, tasks: &[Task]) -> Result<Option<String>> {
    let waiting = tasks.iter().filter(|t| t.is_live() && !t.is_placed());
    let names: BTreeSet<&String> = waiting.flat_map(|task| &task.volumes).collect();
    if names.is_empty() {
        return Ok(None);
    }
    let mut records = client.volume_records().await?.into_iter();
    let moving = records.find(|v| v.active_move().is_some() && names.contains(&v.name));
    Ok(moving.map(|volume| volume.name))
}

/// Returns why there is nothing to wait for, if the job is stopped or waits for its schedule.
fn reason_to_skip_wait(service: &Service, goal: WaitGoal) -> Option<String> {
    let name = service.name();
    if service.is_stopped() {
        return Some(format!("job {name} is stopped"));
    }
    let schedule = service.schedule()?;
    if goal == WaitGoal::Run {
        return None;
    }
    let next = service.next_run_at_ns();
    Some(match next {
        _ if schedule.suspended => format!("job {name} is suspended"),
        0 => format!("job {name} has no upcoming scheduled run"),
        at => format!("job {name} is scheduled to run at {}", human::rfc3339(at)),
    })
}

async fn fetch_service_state(client: &Client, id: &str) -> Result<(Service, Vec<Task>, Vec<Node>)> {
    let service = client.service(id);
    let tasks = client.tasks(vec![filter_term("service", id)]);
    let nodes = client.nodes(Vec::new());
    tokio::try_join!(service, tasks, nodes).map_err(|error| match error.code() {
        Code::NotFound => {
            error.hint("the service was removed while this command was waiting for its tasks")
        }
        _ => error,
    })
}

/// Waits for the next event, or until the next poll is due.
async fn wait_for_event(events: &mut Option<Streaming<Event>>) {
    tokio::time::sleep(POLL_INTERVAL_MIN).await;
    let Some(stream) = events else {
        tokio::time::sleep(POLL_INTERVAL - POLL_INTERVAL_MIN).await;
        return;
    };
    match tokio::time::timeout(POLL_INTERVAL, stream.message()).await {
        Err(_) | Ok(Ok(Some(_))) => {}
        // Without the event stream, polling continues.
        Ok(Ok(None) | Err(_)) => *events = None,
    }
}

impl ConvergenceWaitState<'_> {
    /// Returns the result of waiting for a job, or `None` while its newest run is in progress.
    fn job_wait_result(
        &mut self,
        progress: &mut Progress<'_>,
        service: &Service,
        view: &JobProgress,
        tasks: &[Task],
    ) -> Option<CommandResult> {
        let name = service.name();
        match view.run_succeeded() {
            Some(true) => {
                progress.set_footer("job complete");
                return Some(Ok(()));
            }
            Some(false) => {
                let error = view.run_failed_error(name, tasks);
                return abort_wait(Exit::NotConverged, error);
            }
            None => {}
        }
        let now = Instant::now();
        if view.progress_score() != self.most_running || view.has_running_tasks() {
            self.most_running = view.progress_score();
            self.progress_at = now;
        }
        if self.has_scheduling_timed_out(view.is_unschedulable(), now) {
            return abort_wait(Exit::NotPlaced, view.unschedulable_error(name));
        }
        self.fail_if_error_persists(view.start_failure_error(name), now)
            .or_else(|| self.fail_if_stalled(now, |limit| view.stalled_error(name, limit)))
    }

    /// Returns the result of waiting for a service, or `None` while it may still converge.
    fn service_wait_result(
        &mut self,
        progress: &mut Progress<'_>,
        service: &Service,
        view: &ServiceProgress,
    ) -> Option<CommandResult> {
        let name = service.name();
        let now = Instant::now();
        let stalled = |limit| view.stalled_error(name, limit);
        let update = match self.flags.goal {
            WaitGoal::Scale => UpdateProgress::Nothing,
            goal => update::classify_update_status(name, service, goal == WaitGoal::Rollback),
        };
        match update {
            UpdateProgress::Failed(error) => return abort_wait(Exit::NotConverged, error),
            UpdateProgress::Canary(message) => {
                progress.set_footer(&format!("verify: {message}"));
                return Some(Ok(()));
            }
            UpdateProgress::Over => {
                let bad = service.update_status.as_ref().filter(|s| s.failures > 0);
                if let Some(status) = bad.filter(|_| !view.is_converged()) {
                    let error = update::partial_failure_error(name, status);
                    return abort_wait(Exit::NotConverged, error);
                }
                if view.is_converged() {
                    progress.set_footer(&format!("verify: Service {name} converged"));
                    return Some(Ok(()));
                }
            }
            UpdateProgress::UnderWay => {
                progress.set_footer(&update::format_update_progress(service));
                self.record_progress(service, view, now);
                // Time that the health check adds to the monitor period is no lack of progress.
                let excused = now
                    .checked_sub(extra_monitor_period(service))
                    .unwrap_or(now);
                return self
                    .fail_if_error_persists(view.start_failure_error(name), now)
                    .or_else(|| self.fail_if_stalled(excused, stalled));
            }
            UpdateProgress::Nothing => {}
        }
        if view.is_converged() {
            let since = *self.stable_since.get_or_insert(now);
            let monitor = monitor_period(service, view);
            let stable = now.saturating_duration_since(since);
            if stable >= monitor {
                progress.set_footer(&format!("verify: Service {name} converged"));
                return Some(Ok(()));
            }
            // In a log, shows the whole period once instead of a line per second.
            let left = if progress.is_interactive() {
                (monitor - stable).as_secs() + 1
            } else {
                monitor.as_secs().max(1)
            };
            progress.set_footer(&format!(
                "verify: Waiting {left} seconds to verify that tasks are stable..."
            ));
            return None;
        }
        if self.stable_since.take().is_some() {
            progress.set_footer("verify: Detected task failure");
        }
        self.record_progress(service, view, now);
        if self.has_scheduling_timed_out(view.is_unschedulable(), now) {
            return abort_wait(Exit::NotPlaced, view.unschedulable_error(name));
        }
        self.fail_if_error_persists(view.start_failure_error(name), now)
            .or_else(|| self.fail_if_stalled(now, stalled))
    }

    /// Ends the wait with `error` once it has persisted for `START_FAILURE_TIMEOUT`.
    fn fail_if_error_persists(
        &mut self,
        error: Option<Error>,
        now: Instant,
    ) -> Option<CommandResult> {
        let Some(error) = error else {
            self.failing_since = None;
            return None;
        };
        let since = *self.failing_since.get_or_insert(now);
        (now.saturating_duration_since(since) >= START_FAILURE_TIMEOUT)
            .then(|| Err(CommandError::new(Exit::NotConverged, error)))
    }

    fn record_progress(&mut self, service: &Service, view: &ServiceProgress, now: Instant) {
        let done = service.update_status.as_ref().map_or(0, |s| s.done);
        if view.running > self.most_running || done > self.most_done {
            self.most_running = self.most_running.max(view.running);
            self.most_done = self.most_done.max(done);
            self.progress_at = now;
        }
    }

    /// Ends the wait if there has been no progress for too long. `error` gets the timeout.
    fn fail_if_stalled(
        &self,
        now: Instant,
        error: impl FnOnce(Duration) -> Error,
    ) -> Option<CommandResult> {
        let stalled_for = now.saturating_duration_since(self.progress_at);
        let timeout = self.flags.stall_timeout();
        let limit = timeout.filter(|limit| stalled_for >= *limit)?;
        abort_wait(Exit::NotConverged, error(limit))
    }

    /// Whether the missing tasks have been without a node for too long.
    fn has_scheduling_timed_out(&mut self, is_blocked: bool, now: Instant) -> bool {
        self.blocked_since = is_blocked.then(|| self.blocked_since.unwrap_or(now));
        let limit = self.flags.stall_timeout().unwrap_or(Duration::MAX);
        let timeout = limit.min(PLACEMENT_TIMEOUT);
        self.blocked_since
            .is_some_and(|since| now.saturating_duration_since(since) >= timeout)
    }
}

/// Ends the wait with an error.
fn abort_wait(exit: Exit, error: Error) -> Option<CommandResult> {
    Some(Err(CommandError::new(exit, error)))
}

/// Returns by how much the service's health check prolongs the default monitor period.
fn extra_monitor_period(service: &Service) -> Duration {
    let spec = service.spec.as_ref();
    let ns = spec.map_or(0, |spec| spec.update_monitor_period_ns(None));
    to_duration(ns).saturating_sub(DEFAULT_MONITOR)
}

/// Returns how long tasks are watched outside an update. Nothing is rolled back then, so the health
/// check does not prolong it.
fn monitor_period(service: &Service, view: &ServiceProgress) -> Duration {
    if view.wanted == 0 {
        return Duration::ZERO;
    }
    let spec = service.spec.as_ref();
    let config = spec.and_then(|s| {
        if view.is_rollback {
            s.rollback
        } else {
            s.update
        }
    });
    let ns = config.and_then(|c| c.monitor_ns).filter(|ns| *ns > 0);
    ns.map_or(DEFAULT_MONITOR, to_duration)
}

/// Adds the scheduler's explanation to an error about tasks without a node.
async fn add_scheduler_explanation(
    client: &Client,
    service: &Service,
    mut result: CommandResult,
) -> CommandResult {
    if let Err(CommandError {
        exit: Exit::NotPlaced,
        error: Some(error),
    }) = &mut result
        && let Ok(explanation) = client.explain(service.name()).await
        && let Some(note) = explanation.notes.first()
        && !error.message.contains(note.as_str())
    {
        error.message = format!("{}; {note}", error.message);
    }
    result
}
