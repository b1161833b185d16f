//! A node gets no more tasks of a service than `max_replicas`.
//! Only new tasks count, because lowering the limit stops none.

use std::collections::BTreeMap;

use skep_proto::objects::Identified;
use skep_proto::v1::TaskState;

use crate::state::World;

pub(super) fn find_violations(world: &World) -> Vec<String> {
    let mut wrong = Vec::new();
    for service in world.services() {
        let most = service.placement().map_or(0, |p| p.max_replicas);
        if most == 0 {
            continue;
        }
        let mut tasks: BTreeMap<&str, (u64, bool)> = BTreeMap::new();
        for task in world.tasks_of_service(service.id()).filter(|t| t.is_live()) {
            if task.node_id.is_empty() {
                continue;
            }
            let made_since = task.meta().created_at_ns >= service.meta().updated_at_ns;
            let (count, new) = tasks.entry(&task.node_id).or_default();
            *count += 1;
            *new |= made_since && task.state() == TaskState::Assigned;
        }
        for (node, (count, new)) in tasks {
            if new && count > most {
                wrong.push(format!(
                    "service {} has {count} tasks on node {node}, at most {most} allowed",
                    service.name()
                ));
            }
        }
    }
    wrong
}
