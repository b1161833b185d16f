//! Commits the task statuses that workers report.
//!
//! Each session has one write in flight; reports that arrive meanwhile are merged, only the newest
//! status of each task is kept, and they go with the next write. So a node's reports stay in order,
//! and a burst costs few writes: the proposer batches writes of different sessions into one log
//! entry.

use std::collections::BTreeSet;
use std::time::Duration;

use skep_core::state::World;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ReportStatuses, StatusBatch, TaskReport, TaskState, TaskStatus};
use skep_proto::{Code, Result};
use tokio::sync::mpsc;

use super::leadership_term::LeadershipTerm;
use super::node_registry::Session;
use super::rate_limit::RateLimiter;

/// Maximum queued batches per session; beyond that the worker has to wait. Workers send as many before
/// the first is acknowledged.
pub(super) const BATCHES_MAX: usize = 4;
/// Maximum reports per write.
const REPORTS_MAX: usize = 1_024;
/// Timeout of a write, after which it is retried.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two writes of one session, once it has made many without a pause: more reports
/// are merged, so that a node with constantly changing statuses cannot fill the Raft log.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);
const WRITE_BURST: u32 = 200;
/// Pause before a failed write is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Commits batches in order and then acknowledges them. Ends when the channel is closed.
pub(super) async fn commit_status_batches(
    term: &LeadershipTerm,
    node_id: &str,
    session: &Session,
    mut batches: mpsc::Receiver<StatusBatch>,
) {
    let mut pace = RateLimiter::new(WRITE_INTERVAL, WRITE_BURST);
    while let Some(first) = batches.recv().await {
        pace.acquire().await;
        let mut sequences = vec![first.sequence];
        let mut reports = first.reports;
        while reports.len() < REPORTS_MAX {
            let Ok(next) = batches.try_recv() else { break };
            sequences.push(next.sequence);
            reports.extend(next.reports);
        }
        let reports = latest_reports_for_node(&term.world(), node_id, reports);
        for chunk in reports.chunks(REPORTS_MAX) {
            while commit_task_reports(term, node_id, chunk).await.is_err() {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        session.mailbox.ack_status_batches(sequences);
    }
}

/// Commits, at the start of a session, the tasks that ended while the node was disconnected.
pub(super) async fn commit_ended_tasks(
    term: &LeadershipTerm,
    world: &World,
    node_id: &str,
    mut ended: Vec<TaskReport>,
) -> Result<()> {
    ended.retain(|report| {
        world.task(&report.task_id).is_some_and(|task| {
            task.status.as_ref().map(without_timestamp)
                != report.status.as_ref().map(without_timestamp)
        })
    });
    for chunk in ended.chunks(REPORTS_MAX) {
        commit_task_reports(term, node_id, chunk).await?;
    }
    Ok(())
}

/// Returns the newest report of each task on this node, in order of arrival. Drops reports on other
/// tasks, because the node cannot know their state.
pub(super) fn latest_reports_for_node(
    world: &World,
    node_id: &str,
    mut reports: Vec<TaskReport>,
) -> Vec<TaskReport> {
    let mut seen = BTreeSet::new();
    reports.reverse();
    reports.retain(|report| seen.insert(report.task_id.clone()));
    reports.reverse();
    let mut foreign = 0;
    reports.retain(|report| {
        let is_own = world.task(&report.task_id).map(|t| t.node_id == node_id);
        foreign += usize::from(is_own == Some(false));
        is_own == Some(true)
    });
    if foreign > 0 {
        tracing::warn!(
            node_id,
            foreign,
            "ignored a node's status reports for tasks that belong to other nodes"
        );
    }
    reports
}

/// Returns the reports of live tasks that the state lacks.
pub(super) fn reports_for_unknown_tasks(world: &World, reports: &[TaskReport]) -> Vec<TaskReport> {
    let is_newer = |report: &&TaskReport| {
        report.place.is_some() && !has_task_ended(report) && world.task(&report.task_id).is_none()
    };
    reports.iter().filter(is_newer).cloned().collect()
}

/// Whether the task has ended.
pub(super) fn has_task_ended(report: &TaskReport) -> bool {
    matches!(&report.status, Some(status) if status.state() > TaskState::Running)
}

/// Commits reports. Fails only if a retry may help; rejected reports are dropped.
async fn commit_task_reports(
    term: &LeadershipTerm,
    node_id: &str,
    reports: &[TaskReport],
) -> Result<()> {
    let verb = Verb::ReportStatuses(ReportStatuses {
        node_id: node_id.to_owned(),
        reports: reports.to_vec(),
    });
    match term.write(verb, WRITE_TIMEOUT).await {
        Ok(response) => {
            for warning in response.warnings {
                tracing::warn!(node_id, "{warning}");
            }
        }
        Err(error) if error.is_retryable() || error.code() == Code::Timeout => return Err(error),
        Err(error) => {
            tracing::warn!(%error, node_id, count = reports.len(), "cannot commit task status reports");
        }
    }
    Ok(())
}

fn without_timestamp(status: &TaskStatus) -> TaskStatus {
    TaskStatus {
        at_ns: 0,
        applied_at_ns: 0,
        ..status.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dispatch::testkit::{
        put_service, put_task, task_report as report, world_from_changes,
    };

    #[test]
    fn only_newest_reports_of_own_tasks_are_accepted() {
        let world = world_from_changes([
            put_service("s1", "web", 1),
            put_task("t1", "s1", "n1", 1),
            put_task("t2", "s1", "n2", 1),
        ]);
        let reports = latest_reports_for_node(
            &world,
            "n1",
            vec![
                report("t1", TaskState::Preparing),
                report("t2", TaskState::Failed),
                report("t3", TaskState::Failed),
                report("t1", TaskState::Running),
            ],
        );
        assert_eq!(reports, [report("t1", TaskState::Running)]);
    }

    #[test]
    fn a_running_task_has_not_ended() {
        assert!(!has_task_ended(&report("t", TaskState::Running)));
        assert!(has_task_ended(&report("t", TaskState::Complete)));
    }
}
