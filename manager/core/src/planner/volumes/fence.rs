//! Fencing of shared volumes that have one writer. A node that has lost the managers stops such a task
//! by itself, and the replacement waits until it must have.

use skep_proto::objects::Identified;
use skep_proto::v1::{NodeState, Service, SwarmVolume, Task, TaskSpec, TaskState, VolumeKind};

use crate::planner::Planner;
use crate::planner::draft::PlanDraft;
use crate::planner::settings::ignores_volume_locality;
use crate::state::service::{STOP_GRACE_PERIOD_NS_DEFAULT, is_singleton, tracked_volume_mounts};
use crate::state::{Nanos, SECOND_NS, World};

/// Time without an answer from a leader after which a node stops a fenced task. Covers an election, or
/// the restart of a lone manager.
const FENCE_AFTER_NS: Nanos = 15 * SECOND_NS;
/// Allowance for the node's timers, and for a deposed leader that answers a little longer.
const MARGIN_NS: Nanos = 5 * SECOND_NS;

/// Returns how long the task may run without contact to a leader; 0: for ever.
pub(super) fn self_fencing_timeout_ns(world: &World, service: &Service, task: &Task) -> Nanos {
    let Some(spec) = service.spec.as_ref().filter(|spec| !spec.is_job()) else {
        return 0;
    };
    let has_one_writer = |volume: &SwarmVolume| {
        volume.kind() == VolumeKind::Shared
            && (is_singleton(spec) || volume.slot != 0)
            && (volume.declared || !ignores_volume_locality(world))
    };
    let policy = spec.disconnect.unwrap_or_default();
    if policy.never_replace || !world.volumes_of_task(task).any(|v| has_one_writer(v)) {
        return 0;
    }
    let mut mounts = tracked_volume_mounts(service, service.template_spec(task), task.slot);
    let writes = mounts.any(|(name, mount)| {
        !mount.read_only && world.volume(&name).is_some_and(|v| has_one_writer(v))
    });
    if !writes {
        return 0;
    }
    FENCE_AFTER_NS.saturating_add(policy.replace_after_ns.unwrap_or(0).max(0))
}

/// Returns how long a fenced task may take to stop. Its other containers stop after the main one, and
/// get no more time than that.
fn fence_grace_ns(spec: &TaskSpec) -> Nanos {
    let main = spec.container.as_ref().and_then(|c| c.stop_grace_period_ns);
    let main = main.unwrap_or(STOP_GRACE_PERIOD_NS_DEFAULT).max(0);
    main.saturating_mul(if spec.companions.is_empty() { 1 } else { 2 })
}

/// Returns the earlier task that holds `task` up longest, with the time by which it must have stopped:
/// `Nanos::MAX` while its node can still report that it has.
pub(crate) fn blocking_predecessor<'a>(
    world: &'a World,
    service: &Service,
    task: &Task,
) -> Option<(Nanos, &'a Task)> {
    if task.fence_after_ns == 0 {
        return None;
    }
    let stopped_by = |old: &'a Task| {
        let lost_at = if old.state() == TaskState::Orphaned {
            old.status.as_ref()?.applied_at_ns
        } else if old.is_terminal() {
            return None;
        } else {
            let node = world.node(&old.node_id)?;
            let status = node.status.as_ref()?;
            // A node without an engine may be unable to stop the task.
            if status.state() != NodeState::Down || node.is_engine_unavailable() {
                return Some((Nanos::MAX, old));
            }
            status.since_ns
        };
        // The service may have been removed and created again.
        let template = service
            .template(old.template_version)
            .or(service.current_template());
        let grace = fence_grace_ns(template?.task.as_ref()?);
        let wait = old.fence_after_ns.saturating_add(grace);
        let wait = wait.saturating_add(MARGIN_NS);
        Some((lost_at.saturating_add(wait).min(Nanos::MAX - 1), old))
    };
    let names = task.volumes.iter();
    let others = names.flat_map(|name| world.tasks_mounting_volume(name));
    let earlier = others.filter(|old| {
        old.fence_after_ns > 0
            && old.id() != task.id()
            && old.service_name == task.service_name
            && old.is_placed()
            && !old.is_live()
    });
    earlier
        .filter_map(|old| stopped_by(old))
        .max_by_key(|(at, _)| *at)
}

impl Planner {
    /// Returns the time before which a prepared task must not start. If its predecessor's node was
    /// removed, the time is stored with the task, because that record may be deleted before.
    pub(in crate::planner) fn resolve_fencing_deadline(
        &mut self,
        draft: &mut PlanDraft,
        service: &Service,
        task: &Task,
    ) -> Nanos {
        let Some((at, old)) = blocking_predecessor(&draft.world, service, task) else {
            return 0;
        };
        if old.state() == TaskState::Orphaned && at > task.start_at_ns.max(draft.now) {
            self.patch_task(draft, task.id(), |patch| patch.start_at_ns = Some(at));
        }
        at
    }
}
