//! `skep volume move`

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap_complete::ArgValueCandidates;
use skep_client::{Client, NodeVolume};
use skep_proto::human;
use skep_proto::v1::volume_moved::Stage;
use skep_proto::v1::{MoveVolumeRequest, VolumeMoved};
use skep_proto::{Error, Result};

use crate::cli::values::format_bytes;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::{Progress, Ui};

/// Time without progress after which a move that broke off is given up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Move a volume to another node, with the tasks that mount it and their other volumes
///
/// The volume is copied while its tasks run. Then they stop, what has changed is copied, and they
/// start on the new node. The old copy is removed once they are healthy. The volume of a stopped
/// service is only copied.
///
/// The managers carry out the move, so it continues if this command is interrupted.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print nothing but errors and warnings
    #[arg(long, short)]
    quiet: bool,
    /// NAME for the current copy, or NODE/NAME
    #[arg(value_name = "VOLUME", add = ArgValueCandidates::new(completion::complete_volume_names))]
    volume: String,
    /// Node to move it to: id, name or unique prefix
    #[arg(value_name = "NODE", add = ArgValueCandidates::new(completion::complete_node_names))]
    node: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let held = client.volume(&args.volume, false).await?;
    let request = MoveVolumeRequest {
        id: format!("{:032x}", rand::random::<u128>()),
        name: held.volume.name.clone(),
        from: held.node_id.clone(),
        to: args.node.clone(),
    };
    let mut progress = ui.progress(args.quiet);
    let moved = tokio::select! {
        moved = follow_move_with_failover(&client, request, &mut progress) => moved,
        _ = tokio::signal::ctrl_c() => Err(
            Error::precondition("interrupted; the volume move continues in the background")
                .hint(move_status_hint(&held.volume.name)),
        ),
    };
    progress.finish();
    let moved = moved?;
    if !args.quiet {
        ui.status(&describe_move(&held, &moved, &args.node));
    }
    Ok(())
}

fn move_status_hint(name: &str) -> String {
    format!("skep volume ls --filter name={name} shows the state of the move")
}

fn describe_move(held: &NodeVolume, moved: &VolumeMoved, to: &str) -> String {
    let (name, from) = (&held.volume.name, &held.node);
    let bytes = format_bytes(moved.bytes);
    let text = format!("Moved volume {name} from {from} to {to}: {bytes}");
    let (task, ms) = (&moved.task, moved.stopped_ns / 1_000_000);
    // The downtime is unknown if the move was continued through another manager.
    if task.is_empty() || ms < 1 {
        return format!("{text}.");
    }
    let downtime = human::format_exact_duration(ms * 1_000_000);
    format!("{text}; {task} was down for {downtime}.")
}

/// Follows the move to its end, and continues it through another manager if one is lost.
async fn follow_move_with_failover(
    client: &Client,
    request: MoveVolumeRequest,
    progress: &mut Progress<'_>,
) -> Result<VolumeMoved> {
    let mut heard = Instant::now();
    loop {
        let error = match follow_move(client, &request, progress, &mut heard).await {
            Ok(moved) => return Ok(moved),
            Err(error) => error,
        };
        if !error.is_retryable() {
            return Err(error);
        }
        if heard.elapsed() > RETRY_TIMEOUT {
            return Err(error.hint(move_status_hint(&request.name)));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn follow_move(
    client: &Client,
    request: &MoveVolumeRequest,
    progress: &mut Progress<'_>,
    heard: &mut Instant,
) -> Result<VolumeMoved> {
    let mut updates = client.move_volume(request.clone()).await?;
    while let Some(moved) = updates.message().await? {
        *heard = Instant::now();
        if moved.stage() == Stage::Done {
            return Ok(moved);
        }
        let bytes = format_bytes(moved.bytes);
        let task = &moved.task;
        let text = match moved.stage() {
            // A line for every step of the progress would fill a log.
            Stage::Copying if progress.is_interactive() => format!("copying: {bytes}"),
            Stage::Copying => "copying".to_owned(),
            Stage::Stopping | Stage::Starting if task.is_empty() => continue,
            Stage::Stopping => format!("stopping {task}"),
            Stage::Finishing => "copying final changes".to_owned(),
            Stage::Starting => format!("starting {task} on its new node"),
            Stage::Done => continue,
        };
        let name = request.name.clone();
        progress.set_rows(&BTreeMap::from([(name.clone(), format!("{name}: {text}"))]));
    }
    Err(Error::unavailable(
        "the manager closed the connection before the volume move completed",
    ))
}
