//! Records what the leader has done with the data of volumes: the steps of a move, and deletions.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::report_volume::Event;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::{Change, NodePatch, ReportVolume, SwarmVolume, Task};
use skep_proto::{Error, Result};

use super::{Context, ExecutedWrite, patch_node, put_change};
use crate::planner::volumes::target::{MoveBlocker, VolumeGroup};
use crate::resolve::{self, node_name};
use crate::state::volume::current_copy_node_id;
use crate::state::volume_move::ActiveMove;

pub(super) fn record_report(context: &Context<'_>, verb: &ReportVolume) -> Result<ExecutedWrite> {
    let changes = match verb.event() {
        Event::Deleted => record_deletion(context, verb),
        _ => record_move_step(context, verb)?,
    };
    Ok(context.respond_without_object(&verb.name, changes))
}

/// Forgets a node's copy, also in the node's last report, which would bring it back.
fn record_deletion(context: &Context<'_>, verb: &ReportVolume) -> Vec<Change> {
    let mut changes = Vec::new();
    let node = context.world.node(&verb.node_id);
    if let Some(node) = node.filter(|node| node.volume(&verb.name).is_some()) {
        let mut description = node.description.clone();
        if let Some(reported) = description.as_mut().and_then(|d| d.volumes.as_mut()) {
            reported.volumes.retain(|volume| volume.name != verb.name);
        }
        changes.push(patch_node(NodePatch {
            id: verb.node_id.clone(),
            description,
            ..NodePatch::default()
        }));
    }
    if let Some(found) = context.world.volume(&verb.name) {
        let mut volume = SwarmVolume::clone(found);
        // Earlier tasks on that node no longer tell where data is.
        if current_copy_node_id(found).is_none_or(|id| id == verb.node_id) {
            volume.emptied_at_ns = context.now;
        }
        if current_copy_node_id(found) == Some(&verb.node_id) {
            volume.backup = None;
        }
        volume.copies.retain(|copy| copy.node_id != verb.node_id);
        changes.push(put_change(volume));
    }
    changes
}

fn record_move_step(context: &Context<'_>, verb: &ReportVolume) -> Result<Vec<Change>> {
    let (world, now) = (context.world, context.now);
    let volume = resolve::volume(world, &verb.name)?;
    let state = volume
        .active_move()
        .filter(|m| m.id == verb.move_id && m.stage() < Stage::Starting);
    let state = state.ok_or_else(|| Error::precondition("the volume move has already ended"))?;
    let source = resolve::node(world, &state.from_node_id)?;
    let target = resolve::node(world, &state.to_node_id)?;
    let mut moving = ActiveMove::load(world, state.clone());
    moving.state.bytes = state.bytes.max(verb.bytes);
    let stays = || format!("the volume's data remains on {}", node_name(source));
    match (verb.event(), state.stage()) {
        (Event::Began, Stage::Copying) => {
            let is_taken = |volume: &SwarmVolume| {
                let copy = volume.copy_on_node(target.id());
                copy.is_some_and(|copy| copy.state() != State::Incoming)
            };
            if moving.volumes.iter().any(is_taken) {
                let message = format!(
                    "node {} already has another copy of the volume",
                    node_name(target)
                );
                return Err(Error::precondition(message));
            }
            moving.add_target_copies(target);
        }
        (Event::Copied, Stage::Copying) => {
            let group = VolumeGroup::for_volume(world, volume);
            let is_same = group
                .volumes
                .keys()
                .all(|name| state.volumes.contains(name));
            if let Some(why) = move_delay_reason(context, &moving, &group) {
                moving.set_error_and_hint("", why);
            } else if !is_same {
                moving.fail("its tasks now mount additional volumes", stays(), now);
            } else if let Some(blocker @ (MoveBlocker::Busy(_) | MoveBlocker::Unsuitable(_))) =
                group.blocker_for_node(world, target, now)
            {
                moving.fail(&blocker.explain(node_name(target)).0, stays(), now);
            } else {
                moving.set_error_and_hint("", String::new());
                moving.state.stopped_at_ns = now;
                moving.enter_stage(Stage::Stopping, now);
            }
        }
        (Event::Finished, Stage::Finishing) => {
            if moving.has_copies_in_state(source.id(), State::Current)
                && moving.has_copies_in_state(target.id(), State::Incoming)
            {
                moving.switch_to_target(target, now);
            } else {
                moving.fail(
                    "a copy of the volume was removed during the move",
                    stays(),
                    now,
                );
            }
        }
        (Event::Failed, _) => moving.fail(&verb.error, stays(), now),
        // Progress, or a repetition.
        _ => {}
    }
    Ok(moving.into_changes(world))
}

/// Returns why the tasks should not stop for the move yet; `None` if they may.
fn move_delay_reason(
    context: &Context<'_>,
    moving: &ActiveMove,
    group: &VolumeGroup,
) -> Option<String> {
    let world = context.world;
    let names = moving.state.volumes.iter();
    let mut tasks = names.flat_map(|name| world.active_tasks_mounting_volume(name));
    if let Some(job) = tasks.find(|task: &&Arc<Task>| task.job_iteration != 0 && task.is_live()) {
        return Some(format!(
            "the move is waiting for job task {} to finish",
            job.short_name()
        ));
    }
    for service in group.services.values() {
        if service.holds.iter().any(|hold| hold.until_ns > context.now) {
            return Some(format!(
                "the move is waiting for a backup or restore of service {}",
                service.name()
            ));
        }
        let is_down = |volume: &&Arc<SwarmVolume>| {
            let other = volume
                .active_move()
                .filter(|other| other.id != moving.state.id);
            volume.service_id == service.id()
                && other.is_some_and(|m| {
                    m.stage() > Stage::Copying && m.volumes.first() == Some(&volume.name)
                })
        };
        let budget = service.spec.as_ref().and_then(|spec| spec.max_unavailable);
        let down = world.volumes_with_pending_work().filter(is_down).count() as u64;
        if down >= budget.unwrap_or(1).max(1) {
            return Some(format!(
                "the move is waiting for another task of service {} to finish moving",
                service.name()
            ));
        }
    }
    None
}
