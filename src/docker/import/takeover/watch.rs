//! Judges the new tasks of a takeover: which services are there, and when to give up on one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use skep_proto::objects::Identified;
use skep_proto::v1::{Task, TaskState};
use skep_proto::{Error, Result};

use super::old::{ServiceActivity, SourceService};

/// Time after which a failed task is tried again, instead of after its restart delay.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A service's progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceProgress {
    /// Whether as many tasks have reached the goal as ran in the Docker Swarm.
    pub is_there: bool,
    /// Such as `1 of 2 running`.
    pub text: String,
    /// Ids of the tasks to replace now.
    pub retry: Vec<String>,
}

/// History of the new tasks.
#[derive(Debug)]
pub struct TaskMonitor {
    /// `Ready` for prepared tasks, or `Running`.
    goal: TaskState,
    /// How long a service may keep failing once all others are there.
    patience: Duration,
    /// When each service first had a task that failed or found no node.
    troubled: BTreeMap<String, Instant>,
    /// When a service without such trouble was last seen starting. Others may be waiting for it.
    starting_at: Option<Instant>,
    ended: BTreeSet<String>,
    /// When each task was first seen waiting for its restart delay.
    delayed: BTreeMap<String, Instant>,
}

impl TaskMonitor {
    pub fn new(goal: TaskState, patience: Duration) -> Self {
        Self {
            goal,
            patience,
            troubled: BTreeMap::new(),
            starting_at: None,
            ended: BTreeSet::new(),
            delayed: BTreeMap::new(),
        }
    }

    /// Returns the number of tasks that have ended so far.
    pub fn failure_count(&self) -> usize {
        self.ended.len()
    }

    /// Returns the progress of a service with these tasks, or an error if it is time to give up.
    pub fn check_progress(
        &mut self,
        old: &SourceService,
        tasks: &[&Task],
        now: Instant,
    ) -> Result<ServiceProgress> {
        let live = || tasks.iter().filter(|task| task.is_live());
        let required = match (old.activity, old.record.replicas) {
            (ServiceActivity::Dormant, _) => 0,
            (_, Some(replicas)) => old
                .record
                .running_count()
                .min(usize::try_from(replicas).unwrap_or(usize::MAX)),
            (_, None) => {
                let nodes: BTreeSet<&str> = tasks.iter().map(|t| t.node_id.as_str()).collect();
                old.record.running_count().min(nodes.len().max(1))
            }
        };
        let count = |state| live().filter(|task| task.state() >= state).count();
        let (goal, underway, word) = match self.goal {
            TaskState::Ready => (TaskState::Ready, TaskState::Assigned, "prepared"),
            _ => (TaskState::Running, TaskState::Starting, "running"),
        };
        let (reached, underway) = (count(goal), count(underway));
        let mut status = ServiceProgress {
            is_there: reached >= required,
            text: format!("{reached} of {} {word}", required.max(reached)),
            retry: Vec::new(),
        };
        if required == 0 {
            return Ok(status);
        }
        let ended = tasks.iter().filter(|task| has_failed(task));
        self.ended.extend(ended.map(|task| task.id().to_owned()));
        let Some(trouble) = failure_reason(tasks) else {
            if !status.is_there {
                self.starting_at = Some(now);
            }
            return Ok(status);
        };
        let since = *self.troubled.entry(old.name.clone()).or_insert(now);
        let since = self.starting_at.map_or(since, |at| at.max(since));
        if underway < required && now.saturating_duration_since(since) >= self.patience {
            return Err(Error::precondition(format!(
                "service {} failed to start: {trouble}",
                old.name
            )));
        }
        if !status.is_there {
            status.text = format!("{}; {trouble}", status.text);
        }
        for task in live().filter(|task| task.start_at_ns > 0) {
            let since = *self.delayed.entry(task.id().to_owned()).or_insert(now);
            if now.saturating_duration_since(since) >= RETRY_DELAY {
                status.retry.push(task.id().to_owned());
            }
        }
        Ok(status)
    }
}

/// Whether the task has ended although it should run.
fn has_failed(task: &Task) -> bool {
    task.is_terminal() && task.state() != TaskState::Shutdown
}

/// Returns why the newest task has failed, or why a task has no node.
fn failure_reason(tasks: &[&Task]) -> Option<String> {
    if tasks.is_empty() {
        return Some("no node meets the placement constraints".into());
    }
    let failed = tasks.iter().filter(|task| has_failed(task));
    if let Some(task) = failed.max_by_key(|task| task.meta().created_at_ns) {
        return match task.status_error() {
            "" => Some("the container exited".to_owned()),
            error => Some(error.to_owned()),
        };
    }
    let mut unplaced = tasks.iter().filter(|t| t.is_live() && !t.is_placed());
    unplaced.find_map(|task| Some(task.verdict.as_ref()?.summary.clone()))
}
