//! Drains tasks before they stop: a worker is told to stop a task only once no host sends it new
//! connections.
//!
//! A task that leaves is first removed from the tables of all hosts; each host confirms when its
//! kernel has applied them. A silent host delays this no longer than the workers' own timeout.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_core::state::World;
use skep_proto::id::NodeId;
use skep_proto::v1::{Node, NodeState};

use super::leadership_term::LeadershipTerm;

/// Maximum pending changes; beyond that the oldest are dropped, and the workers of their tasks fall
/// back to their own timeout.
const WAITING_MAX: usize = 256;

/// A task id and the id of its node.
type TaskOnNode = (String, String);

/// Tasks that are being drained, and the hosts that have not confirmed yet.
#[derive(Debug, Default)]
pub struct DrainTracker(Mutex<VecDeque<PendingDrain>>);

#[derive(Debug)]
struct PendingDrain {
    /// State version from which the tasks get no new connections.
    version: u64,
    tasks: Vec<TaskOnNode>,
    hosts: BTreeSet<NodeId>,
}

impl DrainTracker {
    /// Records tasks to drain from `version` on, until `hosts` have confirmed its network tables.
    fn begin_drain(&self, version: u64, tasks: &[TaskOnNode], hosts: BTreeSet<NodeId>) {
        let mut all = self.0.lock();
        all.push_back(PendingDrain {
            version,
            tasks: tasks.to_vec(),
            hosts,
        });
        if all.len() > WAITING_MAX {
            all.pop_front();
        }
    }

    /// Records that a host's kernel has applied the network tables of `revision`. Returns the tasks
    /// to which no host sends new connections any more.
    fn ack_tables_and_take_drained(&self, node_id: &str, revision: u64) -> Vec<TaskOnNode> {
        let mut done = Vec::new();
        self.0.lock().retain_mut(|waiting| {
            if waiting.version <= revision {
                waiting.hosts.remove(node_id);
            }
            let is_open = !waiting.hosts.is_empty();
            if !is_open {
                done.append(&mut waiting.tasks);
            }
            is_open
        });
        done
    }
}

impl LeadershipTerm {
    /// Starts to drain tasks that get no new connections from `version` on; `hosts` are being sent
    /// that change.
    pub(super) fn start_drain(
        &self,
        world: &World,
        version: u64,
        tasks: &[TaskOnNode],
        hosts: &BTreeSet<NodeId>,
    ) {
        if tasks.is_empty() {
            return;
        }
        // Hosts without a session count as well, because one may reconnect soon, and its kernel
        // keeps the old tables until then.
        let is_behind = |id: &&NodeId| {
            let session = self.nodes.session(id);
            let report = session.and_then(|s| s.network_sync_state().report);
            let is_up = |node: &Arc<Node>| node.state() != NodeState::Down;
            world.node(id).is_some_and(is_up) && report.is_none_or(|r| r.revision < version)
        };
        let hosts = hosts.iter().filter(is_behind).cloned().collect();
        self.drains.begin_drain(version, tasks, hosts);
        self.on_network_tables_applied("", version);
    }

    /// Handles a host's confirmation that it has applied the network tables of `revision`.
    pub(super) fn on_network_tables_applied(&self, node_id: &str, revision: u64) {
        for (task_id, node_id) in self.drains.ack_tables_and_take_drained(node_id, revision) {
            if let Some(session) = self.nodes.session(&node_id) {
                session.mailbox.notify_drained(task_id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(task: &str) -> TaskOnNode {
        (task.to_owned(), "n1".to_owned())
    }

    #[test]
    fn a_task_is_unlisted_once_the_last_host_knows() {
        let unlisting = DrainTracker::default();
        let hosts = |ids: &[&str]| ids.iter().map(|&id| NodeId::from(id)).collect();
        unlisting.begin_drain(5, &[place("a")], hosts(&["n1", "n2"]));
        unlisting.begin_drain(7, &[place("b")], hosts(&["n1"]));
        assert_eq!(unlisting.ack_tables_and_take_drained("n1", 5), []);
        assert_eq!(
            unlisting.ack_tables_and_take_drained("n2", 4),
            [],
            "an older word says nothing"
        );
        assert_eq!(unlisting.ack_tables_and_take_drained("n2", 6), [place("a")]);
        assert_eq!(unlisting.ack_tables_and_take_drained("n1", 9), [place("b")]);
        unlisting.begin_drain(9, &[place("c")], hosts(&[]));
        assert_eq!(
            unlisting.ack_tables_and_take_drained("", 0),
            [place("c")],
            "nobody has to know"
        );
    }

    #[test]
    fn unacknowledged_unlisting_times_out() {
        let unlisting = DrainTracker::default();
        for version in 0..=WAITING_MAX as u64 {
            unlisting.begin_drain(version, &[place("a")], [NodeId::from("n2")].into());
        }
        assert_eq!(
            unlisting.ack_tables_and_take_drained("n2", u64::MAX).len(),
            WAITING_MAX
        );
    }
}
