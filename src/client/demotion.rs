//! Waits for demotions. A demotion is accepted at once but completes later, when the Raft group has
//! removed the node's manager. Only then can the node itself be removed.

use std::time::{Duration, Instant};

use skep_proto::v1::{Node, Role};
use skep_proto::{Code, Result};

use super::Client;

/// Polling interval for the end of a demotion.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Client {
    /// Waits until a node that is being demoted has left the Raft group. Returns `false` on
    /// timeout, and `true` at once for a node that is not being demoted.
    pub async fn wait_for_demotion(&self, reference: &str) -> Result<bool> {
        let deadline = Instant::now() + self.timeout();
        loop {
            match self.node(reference).await {
                Ok(node) if !is_being_demoted(&node) => return Ok(true),
                Ok(_) if Instant::now() >= deadline => return Ok(false),
                Ok(_) => tokio::time::sleep(POLL_INTERVAL).await,
                // The demoted node itself serves this client, and no longer runs a manager.
                Err(error) if error.code() == Code::NotManager => return Ok(true),
                Err(error) => return Err(error),
            }
        }
    }
}

fn is_being_demoted(node: &Node) -> bool {
    node.desired_role() == Role::Worker && node.manager.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use skep_proto::v1::{ManagerStatus, NodeSpec};

    #[test]
    fn only_a_manager_being_demoted_is_awaited() {
        let node = |role: Role, in_group: bool| Node {
            spec: Some(NodeSpec {
                role: role.into(),
                ..NodeSpec::default()
            }),
            manager: in_group.then(ManagerStatus::default),
            ..Node::default()
        };
        assert!(is_being_demoted(&node(Role::Worker, true)));
        assert!(!is_being_demoted(&node(Role::Worker, false)));
        assert!(!is_being_demoted(&node(Role::Manager, true)));
    }
}
