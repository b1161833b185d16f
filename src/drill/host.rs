//! `skep drill host`: the leader drops one node's packets until its tasks run elsewhere.
//!
//! The cut is a short lease that the drill renews, so it ends by itself if the drill does.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use skep_client::filter_term;
use skep_proto::clock::to_nanos;
use skep_proto::objects::Identified;
use skep_proto::v1::{EndManagerRequest, Node, NodeState, Reachability, Task, end_manager_request};
use skep_proto::{Error, Result};

use super::round::{find_manager, is_running};
use super::{CHECK_TIMEOUT, Manager, with_timeout};

/// Duration of the cut after each renewal.
const LEASE: Duration = Duration::from_secs(10);
/// Interval between renewals of the cut.
const RENEW_INTERVAL: Duration = Duration::from_secs(2);
/// Polling interval for the node and the tasks, and so the resolution of the results.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A host drill that is ready to run.
#[derive(Debug)]
pub(crate) struct NodeIsolationDrill {
    leader: Manager,
    /// Node to cut off.
    pub node: Node,
    /// Tasks on the node that other nodes have to take over.
    pub tasks: Vec<Task>,
}

/// Result of a host drill. `None`: not within the timeout.
#[derive(Debug)]
pub(crate) struct NodeIsolationReport {
    /// Time from the cut until the node was down.
    pub down_after: Option<Duration>,
    /// Outcome for each of [`NodeIsolationDrill::tasks`].
    pub tasks: Vec<TaskReplacement>,
    /// Time from the end of the cut until the node was ready, and no slot ran twice.
    pub back_after: Option<Duration>,
}

/// Outcome for one task of the lost host.
#[derive(Debug)]
pub(crate) struct TaskReplacement {
    /// Name of the slot, such as `web.1`.
    pub name: String,
    /// Hostname of the node that took over, and the time from the cut until the task ran there.
    pub running: Option<(String, Duration)>,
}

impl NodeIsolationDrill {
    /// Prepares the loss of `node`, and changes nothing. The leader makes further checks when the
    /// drill runs.
    pub async fn prepare(managers: &[Manager], all: &[Node], node: Node) -> Result<Self> {
        let leader = find_manager(managers, check_safe_to_isolate(all, &node)?)?.clone();
        let mut tasks = leader
            .list_tasks(vec![filter_term("node", node.id())])
            .await?;
        // The tasks of global services have no slot, and stay.
        tasks.retain(|task| is_running(task) && task.slot != 0);
        tasks.sort_by_key(Task::short_name);
        if tasks.is_empty() {
            let name = node.hostname();
            return Err(Error::precondition(format!(
                "node {name} has no running task that could be rescheduled"
            ))
            .hint("choose another host: skep node ps NODE shows its tasks"));
        }
        Ok(Self {
            leader,
            node,
            tasks,
        })
    }

    /// Cuts the node off until its tasks run elsewhere, then waits for its return; each for
    /// `patience` at most.
    pub async fn run(&self, patience: Duration) -> Result<NodeIsolationReport> {
        self.isolate_node(LEASE).await?;
        let watched = self.watch_rescheduling(patience).await;
        if let Err(error) = self.isolate_node(Duration::ZERO).await {
            tracing::warn!(
                %error,
                "cannot remove the network partition; it expires within {LEASE:?}"
            );
        }
        let mut report = watched?;
        let healed_at = Instant::now();
        while report.back_after.is_none() && healed_at.elapsed() < patience {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (nodes, tasks) = self.fetch_nodes_and_tasks().await?;
            let is_left_over = |task: &Task| {
                task.node_id == self.node.id() && !task.is_terminal() && !task.should_run()
            };
            if self.node_has_state(&nodes, NodeState::Ready) && !tasks.iter().any(is_left_over) {
                report.back_after = Some(healed_at.elapsed());
            }
        }
        Ok(report)
    }

    async fn watch_rescheduling(&self, patience: Duration) -> Result<NodeIsolationReport> {
        let (cut_at, mut renewed_at) = (Instant::now(), Instant::now());
        let waiting = |task: &Task| TaskReplacement {
            name: task.short_name(),
            running: None,
        };
        let mut report = NodeIsolationReport {
            down_after: None,
            tasks: self.tasks.iter().map(waiting).collect(),
            back_after: None,
        };
        while report.tasks.iter().any(|t| t.running.is_none()) && cut_at.elapsed() < patience {
            tokio::time::sleep(POLL_INTERVAL).await;
            if renewed_at.elapsed() >= RENEW_INTERVAL {
                renewed_at = Instant::now();
                self.isolate_node(LEASE).await?;
            }
            let (nodes, tasks) = self.fetch_nodes_and_tasks().await?;
            let elapsed = cut_at.elapsed();
            if self.node_has_state(&nodes, NodeState::Down) {
                report.down_after.get_or_insert(elapsed);
            }
            for (old, outcome) in self.tasks.iter().zip(&mut report.tasks) {
                let new = tasks.iter().find(|new| {
                    (&new.service_id, new.slot) == (&old.service_id, old.slot)
                        && new.node_id != old.node_id
                        && is_running(new)
                });
                if let Some(node) = new.and_then(|new| nodes.iter().find(|n| n.id() == new.node_id))
                {
                    outcome
                        .running
                        .get_or_insert_with(|| (node.hostname().to_owned(), elapsed));
                }
            }
        }
        Ok(report)
    }

    /// Returns all nodes, and the tasks of the affected services.
    async fn fetch_nodes_and_tasks(&self) -> Result<(Vec<Node>, Vec<Task>)> {
        let services = self.tasks.iter().map(|task| task.service_id.as_str());
        let services = BTreeSet::from_iter(services).into_iter();
        let filters = services.map(|id| filter_term("service", id)).collect();
        let tasks = self.leader.list_tasks(filters).await?;
        Ok((self.leader.list_nodes(CHECK_TIMEOUT).await?, tasks))
    }

    fn node_has_state(&self, nodes: &[Node], state: NodeState) -> bool {
        nodes
            .iter()
            .any(|node| node.id() == self.node.id() && node.state() == state)
    }

    async fn isolate_node(&self, duration: Duration) -> Result<()> {
        let cut = EndManagerRequest {
            mode: end_manager_request::Mode::Cut.into(),
            cut_for_ns: to_nanos(duration),
            // A leader of an older version ignores the node and would cut itself off, but for this.
            term: u64::MAX,
            isolate_node_number: self.node.number,
        };
        let request = with_timeout(cut, LEASE);
        let response = self.leader.control_client().end_manager(request).await;
        match response.map_err(Error::from) {
            Err(error) if error.message.contains("a drill ends only the leader") => Err(
                Error::precondition("the leader's version of Skep does not support host drills")
                    .hint("upgrade the managers first"),
            ),
            answer => answer.map(drop),
        }
    }
}

/// Refuses to cut off a node that is not ready, or a manager that the quorum may need. Returns the
/// leader's node id.
fn check_safe_to_isolate<'a>(all: &'a [Node], node: &Node) -> Result<&'a str> {
    let name = node.hostname();
    if node.state() != NodeState::Ready {
        return Err(Error::precondition(format!("{name} is not ready"))
            .hint("choose another host: skep node ls shows which are ready"));
    }
    let managers = || {
        all.iter()
            .filter_map(|n| Some((n.id(), n.manager.as_ref()?)))
    };
    let left = managers()
        .filter(|(id, m)| *id != node.id() && m.reachability() == Reachability::Reachable)
        .count();
    let quorum = managers().count() / 2 + 1;
    if left < quorum {
        return Err(Error::precondition(format!(
            "disconnecting node {name} would leave {left} managers reachable, but a quorum needs \
             {quorum}"
        ))
        .hint("choose a worker, or add managers first"));
    }
    let leader = managers().find(|(_, manager)| manager.leader);
    leader
        .map(|(id, _)| id)
        .ok_or_else(|| Error::precondition("the swarm has no leader"))
}
