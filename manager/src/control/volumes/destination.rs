//! Tries the destination of scheduled backups on every manager, because any of them may lead when
//! one is due.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use skep_core::resolve::node_name;
use skep_core::state::{World, backup};
use skep_proto::backup::DESTINATION_PROBLEM;
use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::{Node, NodeState, Problem, TryBackupDestination};
use tokio::sync::Mutex;

use super::node_stream::VolumeStream;
use crate::control::dependencies::ControlDependencies;

/// Timeout for a manager's answer; longer than its own for the disk.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the result of a trial is reused, because dashboards ask all the time.
const VALID: Duration = Duration::from_secs(30);
/// How long a failure is reused; briefly, because the operator is about to correct it.
const FAILURE_VALID: Duration = Duration::from_secs(1);
/// Maximum length of a manager's reason, in characters.
const REASON_CHARS_MAX: usize = 200;

/// The last trial of the destination.
#[derive(Default)]
pub(in crate::control) struct BackupDestinationChecker(Mutex<Option<BackupDestinationCheck>>);

struct BackupDestinationCheck {
    asked: TryBackupDestination,
    node_ids: Vec<String>,
    valid_until: Instant,
    problems: Vec<Problem>,
}

impl BackupDestinationChecker {
    /// Returns a problem for each reason why managers cannot write backups. Those that do not answer
    /// are left out. Gives up half-way to `deadline`.
    pub async fn problems(
        &self,
        parts: &ControlDependencies,
        world: &World,
        deadline: Instant,
    ) -> Vec<Problem> {
        let limit = deadline.saturating_duration_since(Instant::now()) / 2;
        let tried = tokio::time::timeout(limit, self.check_destination_on_managers(parts, world));
        tried.await.unwrap_or_default()
    }

    async fn check_destination_on_managers(
        &self,
        parts: &ControlDependencies,
        world: &World,
    ) -> Vec<Problem> {
        let Some(schedule) = world
            .cluster()
            .and_then(|found| backup::cluster_backup_schedule(found))
        else {
            return Vec::new();
        };
        let asked = TryBackupDestination {
            directory: schedule.directory.clone(),
            command: schedule.command.clone(),
        };
        let mut nodes: Vec<&Node> = world.managers().map(AsRef::as_ref).collect();
        nodes.retain(|node| node.state() != NodeState::Down);
        let node_ids: Vec<String> = nodes.iter().map(|node| node.id().to_owned()).collect();
        let mut last = self.0.lock().await;
        if let Some(last) = &*last
            && (&last.asked, &last.node_ids) == (&asked, &node_ids)
            && Instant::now() < last.valid_until
        {
            return last.problems.clone();
        }
        let reasons: Vec<_> = node_ids
            .iter()
            .map(|id| probe_destination_on_node(parts, id, &asked))
            .collect();
        let mut failed = BTreeMap::<String, Vec<&str>>::new();
        for (reason, node) in join_all(reasons).await.into_iter().zip(nodes) {
            if let Some(reason) = reason {
                failed.entry(reason).or_default().push(node_name(node));
            }
        }
        let valid = if failed.is_empty() {
            VALID
        } else {
            FAILURE_VALID
        };
        let problems = failed
            .into_iter()
            .map(|(why, on)| destination_problem(&asked, on, &why));
        let problems: Vec<Problem> = problems.collect();
        *last = Some(BackupDestinationCheck {
            asked,
            node_ids,
            valid_until: Instant::now() + valid,
            problems: problems.clone(),
        });
        problems
    }
}

/// Returns why a node cannot write backups; `None` if it can, or does not say.
async fn probe_destination_on_node(
    parts: &ControlDependencies,
    node_id: &str,
    asked: &TryBackupDestination,
) -> Option<String> {
    let answer = async {
        let what = What::TryBackupDestination(asked.clone());
        let mut line = VolumeStream::open(parts, node_id, what).await?;
        line.from.next(TRIAL_TIMEOUT).await
    };
    let answer = tokio::time::timeout(TRIAL_TIMEOUT, answer).await;
    let answer = answer.ok()?.ok()??;
    let text = String::from_utf8_lossy(&answer.data);
    Some(text.chars().take(REASON_CHARS_MAX).collect())
}

fn destination_problem(
    asked: &TryBackupDestination,
    mut hosts: Vec<&str>,
    reason: &str,
) -> Problem {
    hosts.sort_unstable();
    let (action, remedy) = match asked.directory.as_str() {
        "" => (
            "run the backup command".to_owned(),
            "install its dependencies on every manager, or fix it: skep swarm update \
             --backup-command COMMAND",
        ),
        directory => (
            format!("write backups to {directory}"),
            "create or mount it on every manager, or choose another: skep swarm update \
             --backup-to DIRECTORY",
        ),
    };
    Problem {
        about: DESTINATION_PROBLEM.to_owned(),
        what: format!("{} cannot {action}: {reason}", hosts.join(", ")),
        notes: vec![format!("try: {remedy}")],
    }
}
