//! No live task is on a node that does not exist, and no task is assigned without a node.

use skep_proto::objects::Identified;
use skep_proto::v1::TaskState;

use crate::state::World;

pub(super) fn find_violations(world: &World) -> Vec<String> {
    let mut wrong = Vec::new();
    for task in world.tasks().filter(|t| !t.is_terminal()) {
        let (id, node) = (task.id(), &task.node_id);
        if !node.is_empty() && world.node(node).is_none() {
            wrong.push(format!(
                "task {id} is on node {node}, which no longer exists"
            ));
        }
        if task.state() >= TaskState::Assigned && node.is_empty() {
            wrong.push(format!("task {id} is assigned but has no node"));
        }
    }
    wrong
}
