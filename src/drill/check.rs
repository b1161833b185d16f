//! Safety check before a drill ends the leader.

use skep_proto::objects::Identified;
use skep_proto::v1::{Node, Reachability};
use skep_proto::{Error, Result};

/// The leader to end, and the managers that remain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailoverPlan {
    /// The leader's node id.
    pub leader: String,
    /// The leader's term.
    pub term: u64,
    /// Node ids of the other healthy managers.
    pub others: Vec<String>,
}

/// Finds the leader and the surviving managers; fails if those would be fewer than a quorum.
pub fn plan_failover(nodes: &[Node]) -> Result<FailoverPlan> {
    let managers: Vec<&Node> = nodes.iter().filter(|n| n.manager.is_some()).collect();
    let status = |node: &Node| node.manager.clone().unwrap_or_default();
    let leader = managers
        .iter()
        .find(|n| status(n).leader)
        .ok_or_else(|| Error::precondition("cannot run the drill: the swarm has no leader"))?;
    let others: Vec<String> = managers
        .iter()
        .filter(|n| n.id() != leader.id() && status(n).reachability() == Reachability::Reachable)
        .map(|n| n.id().to_owned())
        .collect();
    let quorum = managers.len() / 2 + 1;
    if others.len() < quorum {
        return Err(Error::precondition(format!(
            "taking down the leader {} would leave {} of {} managers, but a quorum needs {quorum}",
            leader.hostname(),
            others.len(),
            managers.len(),
        ))
        .hint(match managers.len() {
            1 | 2 => {
                "a swarm needs at least three managers to survive losing one; add one with skep \
                 swarm join-token manager, or promote a worker with skep node promote NODE"
            }
            _ => "bring the other managers back first; skep node ls shows which are unhealthy",
        }));
    }
    Ok(FailoverPlan {
        leader: leader.id().to_owned(),
        term: status(leader).term,
        others,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use skep_proto::v1::{ManagerStatus, Meta, NodeDescription};

    fn manager(name: &str, leader: bool, reachable: bool) -> Node {
        let reachability = if reachable {
            Reachability::Reachable
        } else {
            Reachability::Unreachable
        };
        Node {
            meta: Some(Meta {
                id: name.into(),
                ..Meta::default()
            }),
            description: Some(NodeDescription {
                hostname: name.into(),
                ..NodeDescription::default()
            }),
            manager: Some(ManagerStatus {
                leader,
                reachability: reachability.into(),
                term: if leader { 7 } else { 0 },
                ..ManagerStatus::default()
            }),
            ..Node::default()
        }
    }

    #[test]
    fn three_managers_survive_the_leader() {
        let nodes = [
            manager("a", false, true),
            manager("b", true, true),
            manager("c", false, true),
            Node::default(),
        ];
        let plan = plan_failover(&nodes).unwrap();
        assert_eq!((plan.leader.as_str(), plan.term), ("b", 7));
        assert_eq!(plan.others, ["a", "c"]);
    }

    #[test]
    fn drill_never_breaks_quorum() {
        for nodes in [
            vec![manager("a", true, true)],
            vec![manager("a", true, true), manager("b", false, true)],
            vec![
                manager("a", true, true),
                manager("b", false, true),
                manager("c", false, false),
            ],
        ] {
            let error = plan_failover(&nodes).unwrap_err();
            assert!(error.message.contains("quorum"), "{}", error.message);
            assert!(!error.hint.is_empty());
        }
    }
}
