//! `skep volume restore`

use std::path::{Path, PathBuf};

use clap_complete::ArgValueCandidates;
use hyper::body::Bytes;
use skep_client::{Client, ContainerMessage, NodeVolume, VolumeCopyGuard, split_volume};
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::change_volume::Action;
use skep_proto::v1::reach::What;
use skep_proto::v1::{AdoptVolume, NodeState, SwarmVolume, VolumeKind, WriteVolume};
use skep_proto::{Code, Error, Result};
use tokio::sync::mpsc;

use super::backup::CopyProgress;
use super::task_flags::{Flags, stderr_writer};
use crate::backup::{BackupInput, DecryptedContent, VOLUME, VolumeBackupMetadata};
use crate::cli::swarm::backup::secret::DecryptionFlags;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Chunks of the file that wait to be sent.
const CHUNKS_MAX: usize = 2;

/// Replace the content of a volume by a backup
///
/// The file's kind and key are checked before any task is stopped. The volume is created if it does
/// not exist. It keeps its content until the whole backup has arrived and is found complete.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    hooks: Flags,
    #[command(flatten)]
    decryption: DecryptionFlags,
    /// Print nothing but errors and warnings
    #[arg(long, short)]
    quiet: bool,
    /// NAME, or NODE/NAME where several nodes have one or none has it yet
    #[arg(value_name = "VOLUME", add = ArgValueCandidates::new(completion::complete_volume_names))]
    volume: String,
    /// Backup; - or none for stdin
    #[arg(value_name = "FILE", default_value = "-", hide_default_value = true)]
    file: PathBuf,
}

/// Where the volume is, or is to be.
pub(super) struct RestoreTarget {
    pub node_id: String,
    pub node: String,
    pub name: String,
    pub held: Option<NodeVolume>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let reference = qualify_volume_with_node(&client, &args.volume).await?;
    let target = find_restore_target(&client, &reference).await?;
    let input = BackupInput::open_with_kind(&args.file, VOLUME)?;
    let is_stdin = args.file == Path::new("-");
    let key = args
        .decryption
        .read_decryption_key(&input, is_stdin)
        .await?;
    let mut content = input.decrypt(key.as_ref())?;
    VolumeBackupMetadata::from_content(&mut content)?;
    let mut guard = VolumeCopyGuard::new(&client, args.hooks.into(), target.held.clone());
    if let Some(container) = guard.container_not_to_be_stopped() {
        return Err(Error::precondition(format!(
            "volume {} is in use: {container} is running",
            target.name
        ))
        .hint(
            "use --stop to stop its tasks during the restore and restart them with the restored \
             data",
        )
        .into());
    }
    let written = tokio::select! {
        written = upload_backup(&client, &target, &mut guard, content, ui, args.quiet) => written,
        _ = tokio::signal::ctrl_c() => Err(Error::precondition("interrupted")),
    };
    // Before the tasks may start again.
    if written.is_ok() {
        register_restored_copy(ui, &client, &target).await;
    }
    let ended = guard.after_copy(stderr_writer(ui)).await;
    let hint = format!("volume {} is unchanged", target.name);
    let bytes = written.map_err(|error| error.with_default_hint(hint))?;
    ended?;
    if !args.quiet {
        ui.status(&format!(
            "Restored volume {} on {}: {}.",
            target.name,
            target.node,
            human::bytes(bytes)
        ));
    }
    Ok(())
}

/// Adds the node of the current copy to a reference that names none, if the volume has a single one.
async fn qualify_volume_with_node(client: &Client, reference: &str) -> Result<String> {
    let record = match split_volume(reference) {
        (None, name) => client.volume_record(name).await?,
        (Some(_), _) => None,
    };
    let record = record.filter(|record| record.kind() == VolumeKind::Single);
    let Some(copy) = record.as_ref().and_then(SwarmVolume::current_copy) else {
        return Ok(reference.to_owned());
    };
    match client.node(&copy.node_id).await {
        Ok(node) if node.state() != NodeState::Down => Ok(format!("{}/{reference}", copy.node_id)),
        Err(error) if error.code() != Code::NotFound => Err(error),
        _ => Err(Error::precondition(format!(
            "volume {reference} is on {}, which is down or was removed",
            copy.hostname
        ))
        .hint(format!(
            "skep volume recover {reference} restores a backup on another node"
        ))),
    }
}

/// Tells the swarm where the restored data is. Warns if its tasks will not use it.
async fn register_restored_copy(ui: &mut Ui, client: &Client, target: &RestoreTarget) {
    let RestoreTarget { name, node, .. } = target;
    let adopt = Action::Adopt(AdoptVolume {
        node: target.node_id.clone(),
        ..AdoptVolume::default()
    });
    // Older managers refuse this, and have no record either.
    let adopted = client.update_volume_record(name, adopt).await;
    let record = client.volume_record(name).await.unwrap_or_default();
    let Some(record) = record.filter(|record| record.kind() == VolumeKind::Single) else {
        return;
    };
    let reason = match (record.current_copy(), adopted) {
        (Some(copy), _) if copy.node_id == target.node_id && !copy.missing => return,
        (Some(copy), _) if copy.node_id != target.node_id => {
            format!("the current copy is on {}", copy.hostname)
        }
        (_, Err(error)) => error.message,
        (_, Ok(_)) => "it is not the volume's current copy".to_owned(),
    };
    ui.warning(&format!(
        "tasks will not use the copy of volume {name} on node {node}: {reason}"
    ));
    ui.hint(&format!(
        "to use that copy: skep volume recover --from {node} {name}"
    ));
}

/// Finds the volume, or the node on which it is to be created.
async fn find_restore_target(client: &Client, reference: &str) -> Result<RestoreTarget> {
    let missing = match client.volume(reference, false).await {
        Ok(held) => {
            return Ok(RestoreTarget {
                node_id: held.node_id.clone(),
                node: held.node.clone(),
                name: held.volume.name.clone(),
                held: Some(held),
            });
        }
        Err(error) if error.code() == Code::NotFound => error,
        Err(error) => return Err(error),
    };
    let (node, name) = split_volume(reference);
    let mut nodes = client.nodes(Vec::new()).await?;
    if let Some(node) = node {
        let is_it = |id: &str, name: &str| id == node || name.eq_ignore_ascii_case(node);
        nodes.retain(|n| is_it(n.id(), n.hostname()));
    }
    match nodes.as_slice() {
        [node] => Ok(RestoreTarget {
            node_id: node.id().to_owned(),
            node: node.hostname().to_owned(),
            name: name.to_owned(),
            held: None,
        }),
        _ => Err(missing.hint(format!(
            "to create it, specify a node: skep volume restore NODE/{name}"
        ))),
    }
}

/// Sends the backup to the node. Returns its compressed size.
pub(super) async fn upload_backup(
    client: &Client,
    target: &RestoreTarget,
    guard: &mut VolumeCopyGuard<'_>,
    content: DecryptedContent,
    ui: &mut Ui,
    quiet: bool,
) -> Result<i64> {
    guard.before_copy(stderr_writer(ui)).await?;
    let name = content.file_name().to_owned();
    let write = WriteVolume {
        name: target.name.clone(),
        ..WriteVolume::default()
    };
    let mut line = client
        .open_node_stream(&target.node_id, What::WriteVolume(write))
        .await?;
    let (out, mut pieces) = mpsc::channel(CHUNKS_MAX);
    let read = tokio::task::spawn_blocking(move || stream_decrypted_chunks(content, &out));
    let mut shown = CopyProgress::new(ui.progress(quiet), &target.name);
    let (to, mut bytes) = (line.to, 0_i64);
    let sent = async {
        while let Some(piece) = pieces.recv().await {
            bytes += i64::try_from(piece.len()).unwrap_or(0);
            if to.send_data(piece).await.is_err() {
                // The node's answer says why.
                return std::future::pending().await;
            }
            shown.set_bytes(bytes);
        }
        read.await
            .map_err(|e| Error::internal(format!("failed to read the backup: {e}")))??;
        // Without this, the node takes the backup for incomplete.
        let _ = to.close_input().await;
        std::future::pending::<Result<()>>().await
    };
    let answered = async {
        while let ContainerMessage::Data(_) = line.from.next().await? {}
        Ok::<_, Error>(())
    };
    let done = tokio::select! {
        done = answered => done,
        failed = sent => failed,
        lost = guard.wait_until_hold_lost() => Err(lost),
    };
    shown.finish();
    done.map_err(|error| {
        // The node's errors may be about the volume's own files, so the backup is not the subject.
        let reason = error.message.trim_start_matches(&format!("{name}: "));
        let (volume, node) = (&target.name, &target.node);
        let message = format!("cannot restore volume {volume} on {node} from {name}: {reason}");
        Error { message, ..error }
    })?;
    Ok(bytes)
}

/// Passes the file on in chunks.
fn stream_decrypted_chunks(mut content: DecryptedContent, out: &mpsc::Sender<Bytes>) -> Result<()> {
    while let Some(piece) = content.next_chunk()? {
        // The node has refused it, and says why.
        if out.blocking_send(piece.into()).is_err() {
            return Ok(());
        }
    }
    Ok(())
}
