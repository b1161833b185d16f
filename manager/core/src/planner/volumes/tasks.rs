//! Effects of volumes on the tasks of a slot: which volumes they mount, and when they have to stop or
//! may stay because of them.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Service, SwarmVolume, Task, TaskPatch, TaskState, volume_copy::State, volume_move::Stage,
};

use super::fence::{blocking_predecessor, self_fencing_timeout_ns};
use crate::planner::draft::PlanDraft;
use crate::planner::fit::locality::has_volume_on_other_node;
use crate::planner::task_records::{NewTask, occupies_slot};
use crate::planner::template_choice::template_for_restart;
use crate::planner::{Planner, TaskActionCause, hold};
use crate::state::service::tracked_volume_mounts;
use crate::state::volume::current_copy_node_id;
use crate::state::volume_move::is_frozen_for_move;
use crate::state::{Nanos, SlotKey, World};

/// Returns the sorted names of the volumes that a task mounts.
fn mounted_volume_names(service: &Service, task: &Task) -> Vec<String> {
    let spec = service.template_spec(task);
    let names = tracked_volume_mounts(service, spec, task.slot).map(|(name, _)| name);
    names.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Completes a new task: its volumes, and its wait for a predecessor that may still write to them.
pub(in crate::planner) fn init_task_volumes_and_fencing(
    world: &World,
    service: &Service,
    task: &mut Task,
    now: Nanos,
) {
    if !world.supports_volumes() {
        return;
    }
    task.volumes = mounted_volume_names(service, task);
    task.fence_after_ns = self_fencing_timeout_ns(world, service, task);
    if blocking_predecessor(world, service, task).map_or(0, |(at, _)| at) > now {
        task.set_desired(TaskState::Ready);
    }
}

/// Iterates over the task's volumes whose current copy is on its node.
fn local_volumes<'a>(
    world: &'a World,
    task: &'a Task,
) -> impl Iterator<Item = &'a Arc<SwarmVolume>> {
    let volumes = world.volumes_of_task(task);
    volumes.filter(|volume| current_copy_node_id(volume) == Some(&task.node_id))
}

/// Whether the task's node has the only copy of one of its volumes.
pub(in crate::planner) fn has_data_on_node(world: &World, task: &Task) -> bool {
    local_volumes(world, task).next().is_some()
}

/// Whether the task stays on its node when that is drained, until its data has moved.
pub(in crate::planner) fn is_waiting_for_volume_move(world: &World, task: &Task) -> bool {
    let is_stranded =
        |volume: &Arc<SwarmVolume>| volume.r#move.iter().any(|m| m.stage() == Stage::Stranded);
    has_data_on_node(world, task) && !local_volumes(world, task).any(is_stranded)
}

/// Returns why a task must not run on its node because of its volumes; `None` if it may.
pub(in crate::planner) fn stop_reason_from_volumes(
    world: &World,
    task: &Task,
) -> Option<TaskActionCause> {
    // The task of a global service has its node from the start. No update reaches one of an earlier
    // template on a node that the service has left, but a job's run goes on.
    let has_left = || {
        let (service, node) = (world.service(&task.service_id)?, world.node(&task.node_id)?);
        let applies = !task.is_placed() || (task.slot == 0 && !service.is_job());
        (applies && has_volume_on_other_node(world, service, node))
            .then_some(TaskActionCause::NodeUnfit)
    };
    if let Some(because) = has_left() {
        return Some(because);
    }
    if !task.is_placed() {
        return None;
    }
    world.volumes_of_task(task).find_map(|volume| {
        let is_elsewhere = current_copy_node_id(volume).is_some_and(|id| id != task.node_id);
        let is_stale = volume
            .copy_on_node(&task.node_id)
            .is_some_and(|c| c.state() != State::Current);
        if is_elsewhere || is_stale {
            Some(TaskActionCause::NodeUnfit)
        } else {
            is_frozen_for_move(volume).then_some(TaskActionCause::Held)
        }
    })
}

impl Planner {
    /// Brings a slot's tasks in line with their volumes.
    pub(in crate::planner) fn reconcile_slot_volumes(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        key: &SlotKey,
    ) {
        if !draft.world.supports_volumes() {
            return;
        }
        let mut stopped = None;
        for task in draft.slot_tasks(key) {
            self.annotate_task_volumes(draft, service, &task);
            if task.is_live()
                && let Some(because) = stop_reason_from_volumes(&draft.world, &task)
            {
                self.shut_down_task(draft, &task, because);
                stopped = Some((task, because));
            }
        }
        let Some((task, because)) = stopped else {
            return;
        };
        // The task did not end by itself, so it gets a successor whatever the restart policy is. Jobs
        // and global services create theirs anyway.
        let is_wanted = key.slot != 0
            && !service.is_job()
            && occupies_slot(service, &task)
            && hold::hold_expiry(service, key, draft.now).is_none();
        if is_wanted && !draft.slot_tasks(key).iter().any(|task| task.is_live()) {
            let template = template_for_restart(&draft.world, service, &task);
            let mut new = NewTask::new(template, TaskState::Ready, because);
            if template == task.template_version {
                new.start_at_ns = task.start_at_ns;
                new.restarts = task.restarts.clone().unwrap_or_default();
            }
            self.create_task(draft, service, key, new);
        }
    }

    /// Names the volumes of a task from before the state had any, and keeps its fence up to date.
    fn annotate_task_volumes(&mut self, draft: &mut PlanDraft, service: &Service, task: &Task) {
        let mut patch = TaskPatch::default();
        let mut named = Cow::Borrowed(task);
        if task.volumes.is_empty() {
            patch.volumes = mounted_volume_names(service, task);
            if patch.volumes.is_empty() {
                return;
            }
            named.to_mut().volumes.clone_from(&patch.volumes);
        }
        if task.is_live() {
            let after_ns = self_fencing_timeout_ns(&draft.world, service, &named);
            patch.fence_after_ns = (after_ns != task.fence_after_ns).then_some(after_ns);
        }
        if !patch.volumes.is_empty() || patch.fence_after_ns.is_some() {
            task.id().clone_into(&mut patch.id);
            self.observe(&draft.patch_task(patch));
        }
    }
}
