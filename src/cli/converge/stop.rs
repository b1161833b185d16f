//! Waits until the containers of a stopped service have ended.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_client::Client;
use skep_proto::Error;
use skep_proto::objects::Identified;
use skep_proto::v1::{Node, NodeState, Task};
use tokio::time::Instant;

use super::{POLL_INTERVAL, fetch_service_state, hints};
use crate::cli::{CommandError, Exit};
use crate::ui::Progress;

/// Maximum tasks shown by name.
const ROWS_MAX: usize = 20;

/// Tasks that have not ended.
#[derive(Debug, Default)]
struct RemainingTasks {
    /// Progress lines of those whose node is up, by task id.
    stopping: BTreeMap<String, String>,
    /// Warnings about those whose node is down.
    lost: Vec<String>,
}

impl RemainingTasks {
    fn from_tasks(tasks: &[Task], nodes: &[Node]) -> Self {
        let mut remaining = Self::default();
        for task in tasks.iter().filter(|t| t.is_placed() && !t.is_terminal()) {
            let Some(node) = nodes.iter().find(|node| node.id() == task.node_id) else {
                continue;
            };
            let (name, host) = (task.short_name(), node.hostname());
            if node.state() == NodeState::Down {
                remaining.lost.push(format!(
                    "task {name} may still be running: node {host} is down and will stop the task \
                     when it reconnects"
                ));
            } else {
                let line = format!("{name} is stopping on {host}");
                remaining.stopping.insert(task.id().to_owned(), line);
            }
        }
        remaining
    }
}

/// Waits for the tasks on nodes that are up. Returns warnings about the others.
pub async fn wait_until_stopped(
    progress: &mut Progress<'_>,
    client: &Client,
    id: &str,
    timeout: Option<Duration>,
) -> Result<Vec<String>, CommandError> {
    let (mut fewest, mut progress_at) = (usize::MAX, Instant::now());
    loop {
        let (service, tasks, nodes) = fetch_service_state(client, id).await?;
        let name = service.name();
        let failed = |message| {
            let error = Error::precondition(message).hint(hints::slow_tasks_hint(name));
            Err(CommandError::new(Exit::NotConverged, error))
        };
        if !service.is_stopped() {
            return failed(format!(
                "service {name} was started again before it had stopped"
            ));
        }
        let RemainingTasks { stopping, lost } = RemainingTasks::from_tasks(&tasks, &nodes);
        progress.set_rows(&stopping.clone().into_iter().take(ROWS_MAX).collect());
        let Some(first) = stopping.values().next() else {
            return Ok(lost);
        };
        if stopping.len() < fewest {
            (fewest, progress_at) = (stopping.len(), Instant::now());
        }
        if let Some(timeout) = timeout.filter(|timeout| progress_at.elapsed() >= *timeout) {
            return failed(format!(
                "service {name} has not stopped after {timeout:?}: {first}"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::TaskState::{Running, Shutdown};

    use super::*;
    use crate::cli::rows::tests::{node, task};

    #[test]
    fn tasks_are_awaited_until_they_end_unless_their_node_is_down() {
        let tasks = [
            task("a", 1, Running, Shutdown, 1),
            task("b", 2, Shutdown, Shutdown, 1),
        ];
        let mut alpha = node("n1", "alpha", None);
        let up = RemainingTasks::from_tasks(&tasks, std::slice::from_ref(&alpha));
        assert_eq!(
            Vec::from_iter(up.stopping.values()),
            ["web.1 is stopping on alpha"]
        );
        assert!(up.lost.is_empty());
        alpha.status.as_mut().unwrap().set_state(NodeState::Down);
        let down = RemainingTasks::from_tasks(&tasks, &[alpha]);
        assert!(down.stopping.is_empty());
        assert!(down.lost[0].starts_with("task web.1 may still be running: node alpha is down"));
    }
}
