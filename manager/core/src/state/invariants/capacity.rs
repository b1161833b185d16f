//! Reservations on a node that accepts tasks do not exceed its capacity.

use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, NodeState};

use crate::state::World;

pub(super) fn find_violations(world: &World) -> Vec<String> {
    let mut wrong = Vec::new();
    for node in world.nodes() {
        if node.state() != NodeState::Ready || node.availability() != Availability::Active {
            continue;
        }
        let (mut cpus, mut memory) = (0i64, 0i64);
        let live = world.tasks_on_node(node.id()).filter(|t| t.is_live());
        for task in live {
            cpus = cpus.saturating_add(task.reserved_resources().nano_cpus);
            memory = memory.saturating_add(task.reserved_resources().memory_bytes);
        }
        let (id, has) = (node.id(), node.capacity());
        for (reserved, has, unit) in [
            (cpus, has.nano_cpus, "nano CPUs"),
            (memory, has.memory_bytes, "bytes of memory"),
        ] {
            if reserved > has {
                wrong.push(format!("node {id}: {reserved} of {has} {unit} reserved"));
            }
        }
    }
    wrong
}
