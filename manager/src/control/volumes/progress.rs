//! Starts a move for a client, and streams its progress from the replicated state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::Stream;
use skep_core::resolve;
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::transport::Caller;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    ChangeVolume, MoveVolumeRequest, NodeState, VolumeMove, VolumeMoved, volume_moved,
};
use skep_proto::{Error, Result};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::mover::affects_volumes;
use super::{WRITE_TIMEOUT, commit_write, list_node_volumes};
use crate::control::dependencies::ControlDependencies;
use crate::control::reach::describe_caller;
use crate::control::stream::shutdown_error;
use crate::seam::wait_for_change;

/// Maximum time between two messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// How long the end of a move waits for the copy that it discarded to be deleted.
const DELETE_WAIT: Duration = Duration::from_secs(90);

/// Starts a move, or finds the one with this id. It goes on when the caller disconnects.
pub async fn start_move(
    parts: &Arc<ControlDependencies>,
    world: Arc<World>,
    caller: &Caller,
    asked: MoveVolumeRequest,
) -> Result<impl Stream<Item = Result<VolumeMoved>> + use<>> {
    let (name, id) = (asked.name.clone(), asked.id.clone());
    if world.volume(&name).is_none() {
        let source = resolve::node(&world, &asked.from)?;
        let found = list_node_volumes(parts, source, &name, false).await?;
        let volume = found.iter().find(|volume| volume.name == name);
        let volume = volume.ok_or_else(|| Error::not_found("volume", &name))?;
        if volume.driver != "local" || !volume.options.is_empty() {
            let text = format!("volume {name} cannot be moved: it has a custom driver or options");
            return Err(Error::precondition(text));
        }
    }
    let who = describe_caller(caller);
    tracing::info!(who, volume = name, to = asked.to, "volume move requested");
    let change = ChangeVolume {
        name: name.clone(),
        action: Some(Action::Move(asked)),
    };
    commit_write(parts, Verb::ChangeVolume(change)).await?;
    let deadline = Instant::now() + WRITE_TIMEOUT;
    parts.follow.fresh_world(deadline).await?;
    let (sender, receiver) = mpsc::channel(4);
    let parts = parts.clone();
    tokio::spawn(async move {
        let moved = tokio::select! {
            moved = stream_progress(&parts, &name, &id, &sender) => moved,
            () = sender.closed() => return,
            () = parts.shutdown.cancelled() => Err(shutdown_error()),
        };
        let _ = sender.send(moved).await;
    });
    Ok(ReceiverStream::new(receiver))
}

fn progress_message(moving: &VolumeMove, stage: volume_moved::Stage) -> VolumeMoved {
    VolumeMoved {
        stage: stage.into(),
        bytes: moving.bytes,
        task: moving.task.clone(),
        stopped_ns: moving.downtime_ns,
    }
}

/// Sends the progress of a move, and returns its outcome.
async fn stream_progress(
    parts: &ControlDependencies,
    name: &str,
    id: &str,
    sender: &mpsc::Sender<Result<VolumeMoved>>,
) -> Result<VolumeMoved> {
    use volume_moved::Stage as Reported;
    let mut applied = parts.follow.applied();
    let mut reported = Reported::Copying;
    let mut ended: Option<(VolumeMove, Instant)> = None;
    loop {
        let world = parts.follow.world();
        let recorded = world.volume(name).and_then(|volume| volume.r#move.as_ref());
        let moving = recorded
            .filter(|moving| moving.id == id)
            .or(ended.as_ref().map(|(moving, _)| moving));
        let moving = moving.cloned().ok_or_else(|| {
            let text = format!(
                "the move of volume {name} has ended, but its result is no longer available"
            );
            let hint = format!("skep volume ls --filter name={name} shows where it is");
            Error::precondition(text).hint(hint)
        })?;
        let reached = match moving.stage() {
            Stage::Copying => Reported::Copying,
            Stage::Stopping => Reported::Stopping,
            Stage::Finishing => Reported::Finishing,
            Stage::Starting if !moving.error.is_empty() => return Err(volume_move_error(&moving)),
            Stage::Starting | Stage::Returning | Stage::Done => Reported::Starting,
            Stage::Failed | Stage::Blocked | Stage::Stranded => reported,
        };
        // Each stage is reported, however short it was; without a task, two of them mean nothing.
        let stages = [
            Reported::Copying,
            Reported::Stopping,
            Reported::Finishing,
            Reported::Starting,
        ];
        let passed = reported..=reached;
        for stage in stages.into_iter().filter(|stage| passed.contains(stage)) {
            let is_of_task = matches!(stage, Reported::Stopping | Reported::Starting);
            let is_news = stage > reported || stage == reached;
            if is_news && !(is_of_task && moving.task.is_empty()) {
                let _ = sender.send(Ok(progress_message(&moving, stage))).await;
            }
        }
        reported = reached;
        if !moving.is_active() {
            let (_, since) = ended.get_or_insert_with(|| (moving.clone(), Instant::now()));
            if let Some(outcome) =
                volume_move_outcome(&world, &moving, since.elapsed() > DELETE_WAIT)
            {
                return outcome;
            }
        }
        drop(world);
        let changed = wait_for_change(&mut applied, affects_volumes);
        if let Ok(false) = tokio::time::timeout(REPORT_INTERVAL, changed).await {
            return Err(shutdown_error());
        }
    }
}

fn volume_move_error(moving: &VolumeMove) -> Error {
    Error::precondition(&moving.error).hint(&moving.hint)
}

/// Returns the outcome of a move that has ended; `None` while a copy that it discarded can be expected
/// to be deleted soon.
fn volume_move_outcome(
    world: &World,
    moving: &VolumeMove,
    is_late: bool,
) -> Option<Result<VolumeMoved>> {
    let volumes = moving.volumes.iter().filter_map(|name| world.volume(name));
    let mut discarded = volumes.flat_map(|volume| &volume.copies).filter(|copy| {
        copy.state() == State::Discarded
            && [&moving.from_node_id, &moving.to_node_id].contains(&&copy.node_id)
    });
    let left = discarded.next().and_then(|copy| world.node(&copy.node_id));
    if left.is_some_and(|node| node.state() != NodeState::Down) && !is_late {
        return None;
    }
    Some(match (moving.stage(), left) {
        (Stage::Done, Some(node)) if node.id() == moving.from_node_id && is_late => {
            let host = resolve::node_name(node);
            let text = format!("the volume has moved, but its old copy is still on {host}");
            Err(Error::precondition(text)
                .hint("the old copy will be deleted as soon as no container uses it"))
        }
        (Stage::Done, _) => Ok(progress_message(moving, volume_moved::Stage::Done)),
        _ => Err(volume_move_error(moving)),
    })
}
