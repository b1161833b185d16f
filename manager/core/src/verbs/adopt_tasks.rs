//! Adopts running tasks that the state lacks because it was restored from an older backup. A task
//! keeps its slot if that is still wanted, so that its container runs on and no second one is
//! started.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::{
    Change, NetworkAddress, SwarmVolume, Task, TaskPatch, TaskPlace, TaskReport, TaskState,
    TaskStatus,
};

use super::session::sanitize_status;
use super::{Context, new_meta, patch_task, put_change};
use crate::planner::task_records::{slot_key, slot_key_on_node};
use crate::state::World;
use crate::state::change::terminal_status_patch;
use crate::state::volume::make_copy_current;

/// Returns the changes that adopt tasks among `reports` of `node_id` that the state lacks.
pub(super) fn adopt_tasks(
    context: &Context<'_>,
    node_id: &str,
    reports: &[TaskReport],
) -> Vec<Change> {
    let is_live = |report: &&TaskReport| {
        let state = report.status.as_ref().map(TaskStatus::state);
        state.is_some_and(|state| state <= TaskState::Running)
    };
    let live: Vec<&TaskReport> = reports.iter().filter(is_live).collect();
    let ids: BTreeSet<&str> = live.iter().map(|r| r.task_id.as_str()).collect();
    let mut after = context.world.clone();
    let mut changes = Vec::new();
    for report in live {
        let (Some(place), Some(status)) = (&report.place, &report.status) else {
            continue;
        };
        let Some(before) = live_task_in_slot(&after, node_id, place) else {
            continue;
        };
        if after.task(&report.task_id).is_some() {
            continue;
        }
        // The node has replaced this task since the backup.
        if before.node_id == node_id && !ids.contains(before.id()) {
            let message = "replaced after the backup that the swarm was restored from";
            let replaced = patch_task(TaskPatch {
                desired: Some(TaskState::Shutdown.into()),
                ..terminal_status_patch(&before, TaskState::Shutdown, message, context.now)
            });
            after.apply_change(&replaced, context.now);
            changes.push(replaced);
        }
        let task = put_change(Task {
            meta: Some(new_meta(report.task_id.clone())),
            node_id: node_id.to_owned(),
            desired: before.desired_state_after_start().into(),
            status: Some(TaskStatus {
                applied_at_ns: context.now,
                ..sanitize_status(status)
            }),
            addresses: unassigned_addresses(&after, &place.addresses),
            generic: place.generic.clone(),
            verdict: None,
            ..Task::clone(&before)
        });
        after.apply_change(&task, context.now);
        changes.push(task);
        // The task has its data with it, wherever that was when the backup was made.
        for found in after.clone().volumes_of_task(&before) {
            let elsewhere = found
                .current_copy()
                .is_some_and(|copy| copy.node_id != node_id);
            if let Some(node) = context.world.node(node_id).filter(|_| elsewhere) {
                let mut volume = SwarmVolume::clone(found);
                make_copy_current(&mut volume, node, State::Outdated);
                let change = put_change(volume);
                after.apply_change(&change, context.now);
                changes.push(change);
            }
        }
    }
    changes
}

/// Returns the live task that has the slot in the restored state; `None`: the slot is not wanted.
fn live_task_in_slot(world: &World, node_id: &str, place: &TaskPlace) -> Option<Arc<Task>> {
    let service = world.service(&place.service_id).filter(|s| !s.is_job())?;
    let key = match place.slot {
        0 => slot_key_on_node(service.id(), 0, node_id),
        slot => slot_key(service.id(), slot),
    };
    let live = world.tasks_in_slot(&key).filter(|task| task.is_live());
    live.max_by_key(|task| task.meta().created_at_ns).cloned()
}

/// Returns the addresses on existing networks that are not assigned to anything else.
fn unassigned_addresses(world: &World, addresses: &[NetworkAddress]) -> Vec<NetworkAddress> {
    let is_free = |addr: &String| {
        addr.parse::<Ipv4Addr>()
            .map_or(true, |addr| !world.addresses().is_allocated(addr.into()))
    };
    let usable = |on: &&NetworkAddress| {
        world.network(&on.network_id).is_some() && on.addrs.iter().all(is_free)
    };
    addresses.iter().filter(usable).cloned().collect()
}
