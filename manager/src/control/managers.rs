//! Adds the managers' health, which is not part of the World, to nodes and explanations.

use std::collections::BTreeSet;

use skep_core::resolve::node_name;
use skep_core::state::World;
use skep_proto::v1::{Explanation, Node, Object, Problem, Reachability, object};

use super::dependencies::MemberHealth;
use crate::consensus::{self, UnhealthyMembers};

/// Adds the reason to each manager among `objects` that is shown as unreachable.
pub(super) fn add_health_to_managers<'a>(
    objects: impl IntoIterator<Item = &'a mut Object>,
    members: &dyn MemberHealth,
) {
    for object in objects {
        if let Some(object::Object::Node(node)) = &mut object.object
            && let Some(manager) = &mut node.manager
            && manager.reachability() == Reachability::Unreachable
        {
            let problem = members.problems().remove(&manager.raft_id);
            manager.problem = problem.unwrap_or_default();
        }
    }
}

/// Returns the problem of a node, if it is an unhealthy manager.
pub(super) fn manager_health_problem(node: &Node, unhealthy: &UnhealthyMembers) -> Option<Problem> {
    let problem = unhealthy.get(&node.raft_id()?)?;
    Some(Problem {
        about: format!("manager {}", node_name(node)),
        what: problem.clone(),
        notes: Vec::new(),
    })
}

/// Adds the unhealthy managers to an explanation of the whole swarm, and how many more losses its
/// quorum would survive.
pub(super) fn add_health_to_explanation(
    explanation: &mut Explanation,
    world: &World,
    voters: &BTreeSet<u64>,
    unhealthy: &UnhealthyMembers,
) {
    let healthy = voters.iter().filter(|id| !unhealthy.contains_key(id));
    let quorum = match healthy.count().saturating_sub(voters.len() / 2 + 1) {
        0 => "quorum would not survive the loss of one more".to_owned(),
        spare => format!("quorum would survive the loss of {spare} more"),
    };
    let learners = unhealthy.keys().filter(|id| !voters.contains(id));
    let all = voters.len() + learners.count();
    if !unhealthy.is_empty() {
        let name = |raft_id: u64| {
            let node = world.managers().find(|n| n.raft_id() == Some(raft_id));
            node.map_or("a removed node", |node| node_name(node))
        };
        let mut named: Vec<_> = unhealthy.iter().map(|(id, why)| (name(*id), why)).collect();
        named.sort();
        let names: Vec<&str> = named.iter().map(|(name, _)| *name).collect();
        let unreachable = consensus::HealthProblem::Unreachable.to_string();
        let mut notes = Vec::new();
        let state = if unhealthy.values().all(|why| *why == unreachable) {
            "cannot be reached"
        } else {
            notes.extend(named.iter().map(|(name, why)| format!("{name}: {why}")));
            match named.len() {
                1 => "is not healthy",
                _ => "are not healthy",
            }
        };
        notes.push(quorum.clone());
        let problem = Problem {
            about: "managers".to_owned(),
            what: format!("{} of {all} {state}: {}", names.len(), names.join(", ")),
            notes,
        };
        explanation.problems.insert(0, problem);
    }
    if let Some(scope) = explanation.notes.first_mut() {
        let word = if all == 1 { "manager" } else { "managers" };
        scope.push_str(&format!(" and {all} {word}; {quorum}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::HealthProblem::{DiskFull, Learner, Unreachable};
    use crate::control::explanation::summarize_swarm_problems;

    fn explained(voters: u64, unhealthy: &[(u64, consensus::HealthProblem)]) -> Explanation {
        let mut explanation = Explanation {
            notes: vec!["checked 2 services, 3 nodes".to_owned()],
            ..Explanation::default()
        };
        let unhealthy = unhealthy.iter().map(|(id, why)| (*id, why.to_string()));
        let (voters, unhealthy) = ((1..=voters).collect(), unhealthy.collect());
        add_health_to_explanation(&mut explanation, &World::default(), &voters, &unhealthy);
        summarize_swarm_problems(&mut explanation);
        explanation
    }

    #[test]
    fn reports_whether_quorum_survives_another_loss() {
        let well = explained(3, &[]);
        assert_eq!(well.headline, "nothing is wrong");
        assert_eq!(
            well.notes,
            ["checked 2 services, 3 nodes and 3 managers; quorum would survive the loss of 1 more"]
        );
        let short = explained(3, &[(2, Unreachable)]);
        assert_eq!(short.headline, "1 thing is wrong");
        let problem = &short.problems[0];
        assert!(problem.what.starts_with("1 of 3 cannot be reached"));
        assert_eq!(
            problem.notes,
            ["quorum would not survive the loss of one more"]
        );
        let alone = explained(1, &[]);
        assert!(
            alone.problems.is_empty(),
            "one manager is what was asked for"
        );
        assert!(alone.notes[0].contains("would not survive"));
    }

    #[test]
    fn only_healthy_voters_count_towards_the_quorum() {
        let full = explained(5, &[(2, DiskFull), (6, Learner)]);
        let problem = &full.problems[0];
        assert!(problem.what.starts_with("2 of 6 are not healthy"));
        assert!(problem.notes.concat().contains("its disk is full"));
        assert_eq!(problem.notes[2], "quorum would survive the loss of 1 more");
    }
}
