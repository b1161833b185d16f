//! A volume has at most one current copy, and exactly one while it moves. No task is meant to run on
//! another copy, nor while the last changes are copied.

use skep_proto::objects::Identified;
use skep_proto::v1::VolumeKind;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;

use crate::state::World;

pub(super) fn find_violations(world: &World) -> Vec<String> {
    let mut wrong = Vec::new();
    for volume in world.volumes() {
        let name = &volume.name;
        let copies = volume.copies.iter();
        let current: Vec<_> = copies.filter(|c| c.state() == State::Current).collect();
        let most = usize::from(volume.kind() == VolumeKind::Single);
        let least = usize::from(volume.active_move().is_some());
        if !(least..=most).contains(&current.len()) {
            let count = current.len();
            wrong.push(format!("volume {name} has {count} current copies"));
        }
        let stage = volume.active_move().map(|moving| moving.stage());
        for task in world.active_tasks_mounting_volume(name) {
            let id = task.id();
            let is_here = current.iter().any(|copy| copy.node_id == task.node_id);
            if stage == Some(Stage::Finishing) && is_here {
                wrong.push(format!(
                    "task {id} may write to volume {name} during the final copy of its move"
                ));
            }
            let is_other = !current.is_empty() || volume.copy_on_node(&task.node_id).is_some();
            if task.is_live() && is_other && !is_here {
                wrong.push(format!(
                    "task {id} is not on the node that has the current copy of volume {name}"
                ));
            }
        }
    }
    wrong
}
