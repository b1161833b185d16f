//! A named generic resource belongs to one task at a time, and a node that accepts tasks has
//! enough of each kind for its tasks.

use std::collections::BTreeMap;

use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, NodeState};

use crate::state::World;

pub(super) fn find_violations(world: &World) -> Vec<String> {
    let mut wrong = Vec::new();
    for node in world.nodes() {
        let mut owners: BTreeMap<(&str, &str), &str> = BTreeMap::new();
        let mut live: BTreeMap<&str, i64> = BTreeMap::new();
        for task in world.tasks_on_node(node.id()).filter(|t| !t.is_terminal()) {
            for held in &task.generic {
                for name in &held.names {
                    if let Some(other) = owners.insert((&held.kind, name), task.id()) {
                        wrong.push(format!(
                            "node {}: {} {name} is allocated to both {other} and {}",
                            node.id(),
                            held.kind,
                            task.id()
                        ));
                    }
                }
                if task.is_live() {
                    let names = i64::try_from(held.names.len()).unwrap_or(i64::MAX);
                    *live.entry(&held.kind).or_default() += held.count + names;
                }
            }
        }
        if node.state() != NodeState::Ready || node.availability() != Availability::Active {
            continue;
        }
        for (kind, given) in live {
            let all = node.description.iter().flat_map(|d| &d.generic);
            let has: i64 = all
                .filter(|g| g.kind == kind)
                .map(|g| g.count + i64::try_from(g.names.len()).unwrap_or(i64::MAX))
                .sum();
            if given > has {
                let id = node.id();
                wrong.push(format!("node {id}: {given} of {has} {kind} allocated"));
            }
        }
    }
    wrong
}
