//! Lists the tasks left on a drained node with the reason for each; waits until none are left.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_client::{Client, filter_term};
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{Availability, Node, NodeState, PlannedVolume, SwarmVolume, Task, TaskState};
use skep_proto::{Error, Result};
use tokio::time::Instant;

use super::volumes::{DrainVolumeMoves, outgoing_volume_move};
use crate::cli::rows::NameResolver;
use crate::cli::values::format_count;
use crate::cli::{CommandError, CommandResult, Exit};
use crate::ui::{Progress, Ui};

/// Polling interval for the tasks that leave the node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which a failed or blocked move may last, while no other one runs, before the wait fails.
const STUCK_MOVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until no tasks are left on `node` and its `planned` volumes have moved; zero `timeout`
/// means no timeout.
pub async fn wait_until_drained(
    ui: &mut Ui,
    client: &Client,
    node: &str,
    planned: &[PlannedVolume],
    timeout: Duration,
) -> CommandResult {
    let mut progress = ui.progress(false);
    let result = tokio::select! {
        result = poll_until_drained(&mut progress, client, node, planned, timeout) => result,
        _ = tokio::signal::ctrl_c() => Err(CommandError::already_reported(Exit::NotConverged)),
    };
    progress.finish();
    result
}

async fn poll_until_drained(
    progress: &mut Progress<'_>,
    client: &Client,
    reference: &str,
    planned: &[PlannedVolume],
    timeout: Duration,
) -> CommandResult {
    let since = Instant::now();
    let mut untroubled_at = since;
    loop {
        let node = client.node(reference).await?;
        let names = NameResolver::from_objects(Vec::new(), client.nodes(Vec::new()).await?);
        let records = client.volume_records().await?;
        let left = remaining_tasks(client, &node, &names, &records).await?;
        // Without a terminal, a line for every step of a copy would fill the log.
        let moves = DrainVolumeMoves::from_records(
            &node,
            &records,
            planned,
            &names,
            progress.is_interactive(),
        );
        let name = node.hostname();
        let volumes = moves.pending.iter();
        let volumes = volumes.map(|(name, text)| format!("volume {name} {text}"));
        let volumes: Vec<String> = volumes.collect();
        let tasks = left.iter().map(|l| (l.name.clone(), l.describe()));
        let others = volumes.iter().chain(&moves.settled);
        // Keeps a volume's row in place while its text changes.
        let key = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
        progress.set_rows(
            &tasks
                .chain(others.map(|line| (key(line), line.clone())))
                .collect(),
        );
        if left.is_empty() && volumes.is_empty() {
            progress.set_footer(&format!("{name} is drained: no tasks are left on it"));
            return Ok(());
        }
        let mut counts = format_count(left.len() as u64, "task");
        if !volumes.is_empty() {
            counts = format!(
                "{counts} and {}",
                format_count(volumes.len() as u64, "volume")
            );
        }
        progress.set_footer(&format!("{counts} left on {name}"));
        match moves.trouble.filter(|_| !moves.is_active) {
            Some(error) if untroubled_at.elapsed() >= STUCK_MOVE_TIMEOUT => {
                return Err(CommandError::new(Exit::NotConverged, error));
            }
            Some(_) => {}
            None => untroubled_at = Instant::now(),
        }
        if !timeout.is_zero() && since.elapsed() >= timeout {
            return Err(timeout_error(name, &left, volumes, timeout));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn timeout_error(
    name: &str,
    left: &[RemainingTask],
    volumes: Vec<String>,
    timeout: Duration,
) -> CommandError {
    let stuck = left.iter().any(|l| l.is_stuck);
    let which: Vec<String> = left
        .iter()
        .map(RemainingTask::describe)
        .chain(volumes)
        .collect();
    let error = Error::precondition(format!(
        "{name} did not finish draining within {} s: {}",
        timeout.as_secs(),
        which.join("; ")
    ))
    .hint(
        "the drain continues in the background; skep explain SERVICE shows what a task is waiting \
         for",
    );
    let exit = if stuck {
        Exit::NotPlaced
    } else {
        Exit::NotConverged
    };
    CommandError::new(exit, error)
}

/// A task that is still on the node.
#[derive(Debug, PartialEq, Eq)]
pub struct RemainingTask {
    pub task_id: String,
    pub name: String,
    /// Why the task is still on the node.
    pub why: String,
    /// Whether no node can run its replacement.
    is_stuck: bool,
}

impl RemainingTask {
    fn describe(&self) -> String {
        format!("{} {}", self.name, self.why)
    }
}

/// Returns the tasks left on `node` if it is drained, else none.
pub async fn remaining_tasks_if_drained(
    client: &Client,
    node: &Node,
    names: &NameResolver,
) -> Result<Vec<RemainingTask>> {
    if is_drained(node) {
        remaining_tasks(client, node, names, &client.volume_records().await?).await
    } else {
        Ok(Vec::new())
    }
}

pub fn is_drained(node: &Node) -> bool {
    node.availability() == Availability::Drain
}

async fn remaining_tasks(
    client: &Client,
    node: &Node,
    names: &NameResolver,
    records: &[SwarmVolume],
) -> Result<Vec<RemainingTask>> {
    let mut on_node = client.tasks(vec![filter_term("node", node.id())]).await?;
    on_node.retain(|t| t.is_placed() && !t.is_terminal());
    let mut left = Vec::new();
    let mut slots: BTreeMap<String, Vec<Task>> = BTreeMap::new();
    for task in &on_node {
        if !slots.contains_key(&task.service_id) {
            // Ignores errors, because the service's other tasks only make the reason more exact.
            let of_service = client
                .tasks(vec![filter_term("service", &task.service_id)])
                .await;
            slots.insert(task.service_id.clone(), of_service.unwrap_or_default());
        }
        let others = slots.get(&task.service_id).map_or(&[][..], Vec::as_slice);
        left.push(explain_remaining_task(node, task, others, names, records));
    }
    left.sort_by(|a, b| crate::ui::table::natural_cmp(&a.name, &b.name));
    Ok(left)
}

/// Explains why `task` is still on the node.
fn explain_remaining_task(
    node: &Node,
    task: &Task,
    others: &[Task],
    names: &NameResolver,
    records: &[SwarmVolume],
) -> RemainingTask {
    let next = others
        .iter()
        .find(|t| t.id() != task.id() && t.slot == task.slot && t.slot != 0 && t.is_live());
    let moving = records.iter().find(|record| {
        let leaves =
            outgoing_volume_move(record, node.id()).is_some_and(|m| m.stage() != Stage::Stranded);
        leaves && task.volumes.contains(&record.name)
    });
    let mut is_stuck = false;
    let why = match next {
        _ if node.state() == NodeState::Down => "may still be running: its node is down".to_owned(),
        _ if !task.is_live() => format!("is stopping ({})", task.state().word()),
        Some(next) if next.state() < TaskState::Assigned => {
            is_stuck = next.verdict.is_some();
            let verdict = next.verdict.as_ref().map_or("", |v| v.summary.as_str());
            match verdict {
                "" => "is waiting for its replacement to be scheduled".to_owned(),
                verdict => format!("is waiting for its replacement: {verdict}"),
            }
        }
        Some(next) => format!(
            "is waiting for its replacement on {}, which is {}",
            names.node_name(&next.node_id),
            next.state().word()
        ),
        None => match moving {
            Some(record) => format!("keeps running until its volume {} is copied", record.name),
            None => {
                "is waiting its turn: its service has reached the limit on unavailable replicas"
                    .to_owned()
            }
        },
    };
    RemainingTask {
        task_id: task.id().to_owned(),
        name: task.short_name(),
        why,
        is_stuck,
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Meta, TaskStatus, Verdict};

    use super::*;

    fn task(id: &str, state: TaskState, desired: TaskState) -> Task {
        Task {
            meta: Some(Meta {
                id: id.into(),
                ..Meta::default()
            }),
            slot: 1,
            service_name: "web".into(),
            node_id: "n2".into(),
            desired: desired.into(),
            status: Some(TaskStatus {
                state: state.into(),
                ..TaskStatus::default()
            }),
            ..Task::default()
        }
    }

    fn said(task: &Task, others: &[Task]) -> (String, bool) {
        let two = crate::cli::rows::tests::node("n2", "two", None);
        let names = NameResolver::from_objects(Vec::new(), vec![two]);
        let left = explain_remaining_task(&Node::default(), task, others, &names, &[]);
        (left.why, left.is_stuck)
    }

    #[test]
    fn remaining_tasks_show_what_they_wait_for() {
        let old = task("old", TaskState::Running, TaskState::Running);
        let mut next = task("new", TaskState::Preparing, TaskState::Running);
        let (why, stuck) = said(&old, &[next.clone()]);
        assert!(
            why.ends_with("on two, which is preparing") && !stuck,
            "{why}"
        );
        next.status = None;
        next.verdict = Some(Verdict {
            summary: "no suitable node".into(),
            ..Verdict::default()
        });
        let (why, stuck) = said(&old, &[next]);
        assert!(why.contains("no suitable node") && stuck, "{why}");
        assert!(said(&old, &[]).0.contains("its turn"));
        let going = task("old", TaskState::Running, TaskState::Shutdown);
        assert_eq!(said(&going, &[]).0, "is stopping (running)");
    }
}
