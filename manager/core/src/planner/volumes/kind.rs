//! The kind of a volume: declared by a mount, or derived from its driver, its name and its services.
//!
//! A volume with a single copy keeps it when its service is scaled up, because new replicas would
//! otherwise start without the data. One that began with a copy per node has a single copy only for as
//! long as one task at a time mounts it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skep_proto::grants::StackOwned;
use skep_proto::objects::Identified;
use skep_proto::v1::{Mount, Service, SwarmVolume, Task, VolumeKind, volume_copy::State};
use skep_proto::volumes::is_shared_storage;

use crate::planner::settings::ignores_volume_locality;
use crate::state::owner::has_stack_prefix;
use crate::state::service::{
    is_singleton, tracked_volume_mounts, varies_by_slot, volumes_for_new_tasks,
};
use crate::state::volume::{current_copy_node_id, has_task_started};
use crate::state::{SlotKey, World};

/// A service that mounts the volume.
pub(super) struct VolumeUser<'a> {
    pub service: &'a Arc<Service>,
    pub slot: u64,
    pub mount: &'a Mount,
}

impl VolumeUser<'_> {
    fn is_singleton(&self) -> bool {
        self.service.spec.as_ref().is_some_and(is_singleton)
    }
}

/// Returns the services of these tasks, each with its mount of the volume.
pub(super) fn volume_users<'a>(
    world: &'a World,
    name: &str,
    tasks: impl Iterator<Item = &'a Arc<Task>>,
) -> Vec<VolumeUser<'a>> {
    let by_service: BTreeMap<&str, &Arc<Task>> =
        tasks.map(|t| (t.service_id.as_str(), t)).collect();
    let user = |task: &'a Arc<Task>| {
        let service = world.service(&task.service_id)?;
        let own = tracked_volume_mounts(service, service.template_spec(task), task.slot);
        let mut mounts = volumes_for_new_tasks(service, task.slot).chain(own);
        let (_, mount) = mounts.find(|(mounted, _)| mounted == name)?;
        Some(VolumeUser {
            service,
            slot: task.slot,
            mount,
        })
    };
    by_service.into_values().filter_map(user).collect()
}

/// Whether different slots use the volume on different nodes. `history`: a slot without a task counts
/// where it last ran, unless it is a job's.
fn is_used_on_multiple_nodes(tasks: &[&Arc<Task>], history: bool) -> bool {
    let mut newest: BTreeMap<SlotKey, &Arc<Task>> = BTreeMap::new();
    let rank = |task: &Task| {
        (
            task.is_live(),
            has_task_started(task),
            task.meta().created_at_ns,
        )
    };
    for task in tasks {
        let has_run = history && task.job_iteration == 0 && has_task_started(task);
        if has_run || (task.is_live() && task.is_placed()) {
            let known = newest.entry(SlotKey::for_task(task)).or_insert(task);
            if rank(task) > rank(known) {
                *known = task;
            }
        }
    }
    let nodes: BTreeSet<&str> = newest.values().map(|task| task.node_id.as_str()).collect();
    nodes.len() > 1
}

/// Returns whether the nodes that use the volume report it as shared; `None` if none has reported it.
/// Others are not believed, except about a volume that no task has used yet.
fn is_reported_as_shared(world: &World, volume: &SwarmVolume) -> Option<bool> {
    let name = &volume.name;
    let says = |id: &str| Some(world.node(id)?.volume(name)?.shared);
    if volume.kind() == VolumeKind::Unspecified {
        let nodes = world.nodes_reporting_volume(name);
        return nodes.filter_map(|node| says(node.id())).min();
    }
    match current_copy_node_id(volume) {
        Some(id) => says(id),
        None => world
            .active_tasks_mounting_volume(name)
            .filter_map(|task| says(&task.node_id))
            .max(),
    }
}

/// Updates the kind of a volume that `users` mount with `tasks`.
pub(super) fn update_volume_kind(
    world: &World,
    volume: &mut SwarmVolume,
    users: &[VolumeUser<'_>],
    tasks: &[&Arc<Task>],
) {
    if users.is_empty() || volume.active_move().is_some() {
        return;
    }
    let before = volume.kind();
    let exists =
        !volume.copies.is_empty() || world.nodes_reporting_volume(&volume.name).next().is_some();
    let mut mounts = users.iter().map(|user| user.mount);
    let defining = mounts.find(|m| !m.volume_driver.is_empty() || !m.volume_options.is_empty());
    if let Some(mount) = defining.filter(|_| volume.service_name.is_empty() || !exists) {
        volume.driver.clone_from(&mount.volume_driver);
        volume.options.clone_from(&mount.volume_options);
    }
    if let Some(user) = users.iter().find(|user| varies_by_slot(&user.mount.source)) {
        volume.slot = user.slot;
    }
    let precedence = [VolumeKind::Single, VolumeKind::Shared, VolumeKind::PerNode];
    let is_declared =
        |kind: &VolumeKind| users.iter().any(|user| user.mount.volume_kind() == *kind);
    let declared = precedence.into_iter().find(is_declared);
    volume.declared = declared.is_some();
    let kind = match declared {
        // Choosing one of the copies would stop the tasks on the others.
        Some(VolumeKind::Single)
            if before != VolumeKind::Single && is_used_on_multiple_nodes(tasks, false) =>
        {
            VolumeKind::PerNode
        }
        Some(kind) => kind,
        None => infer_volume_kind(world, volume, users, tasks),
    };
    volume.was_per_node = match (kind, declared) {
        (VolumeKind::PerNode, _) => true,
        (_, Some(_)) => false,
        _ => volume.was_per_node,
    };
    volume.set_kind(kind);
    if kind != VolumeKind::Single {
        volume.copies.retain(|c| c.state() == State::Discarded);
    }
}

fn infer_volume_kind(
    world: &World,
    volume: &mut SwarmVolume,
    users: &[VolumeUser<'_>],
    tasks: &[&Arc<Task>],
) -> VolumeKind {
    let before = volume.kind();
    let reported = is_reported_as_shared(world, volume);
    if is_shared_storage(&volume.driver, &volume.options)
        || reported.unwrap_or(before == VolumeKind::Shared)
    {
        return VolumeKind::Shared;
    }
    if volume.slot != 0 {
        return VolumeKind::Single;
    }
    if ignores_volume_locality(world) {
        return VolumeKind::PerNode;
    }
    let is_single = if before == VolumeKind::Shared || volume.service_name.is_empty() {
        users.iter().any(VolumeUser::is_singleton) && !is_used_on_multiple_nodes(tasks, true)
    } else if !volume.was_per_node {
        true
    } else {
        // Jobs follow the service, if they run one task at a time.
        let mut others = users
            .iter()
            .filter(|user| !(user.service.is_job() && user.is_singleton()));
        match (others.next(), others.next()) {
            (None, _) => before == VolumeKind::Single,
            (Some(user), None) if user.is_singleton() && before == VolumeKind::Single => {
                user.service.name() == volume.service_name
            }
            (Some(user), None)
                if user.is_singleton() && !is_used_on_multiple_nodes(tasks, false) =>
            {
                set_owner(volume, user.service);
                true
            }
            _ => false,
        }
    };
    if is_single {
        VolumeKind::Single
    } else {
        VolumeKind::PerNode
    }
}

/// Names the owner. Its id is recorded only once one of its tasks has used the volume.
pub(super) fn set_owner(volume: &mut SwarmVolume, service: &Service) {
    set_stack(volume, service.owner_stack());
    if volume.service_name != service.name() {
        service.name().clone_into(&mut volume.service_name);
        volume.service_id.clear();
    }
}

/// Gives the volume to a stack that mounts it. The first one keeps it, unless another turns out to
/// have named it; so does one that an operator has chosen.
pub(super) fn set_stack(volume: &mut SwarmVolume, stack: &str) {
    let is_namesake =
        has_stack_prefix(&volume.name, stack) && !has_stack_prefix(&volume.name, &volume.stack);
    if volume.meta().owner.is_none() && (volume.stack.is_empty() || is_namesake) {
        stack.clone_into(&mut volume.stack);
    }
}
