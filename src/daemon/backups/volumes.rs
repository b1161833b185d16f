//! Scheduled backups of volumes: reads each one from its node, as `skep volume backup` does.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use hyper::body::Bytes;
use skep_client::{Client, ContainerMessage, CopyHooks, VolumeCopyGuard};
use skep_manager::manager::Manager;
use skep_manager::volume_backups::{CompletedBackup, VolumeBackupJob, VolumeDestination};
use skep_proto::v1::control_server::ControlServer;
use skep_proto::v1::reach::What;
use skep_proto::v1::{BackupPart, ReadVolume};
use skep_proto::{Code, Error, Result};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use super::{OutputTail, ScheduledBackupWriter};

/// Timeout of calls to the managers, such as for a change of leader.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time without data from the node, or for the destination to take some.
const SILENCE_MAX: Duration = Duration::from_secs(15 * 60);
/// Chunks that wait to be written.
const CHUNKS_MAX: usize = 4;
/// How much of the end of a command's output is kept for its error, bytes.
const OUTPUT_BYTES_MAX: usize = 200;

/// Destination of volumes: the same as that of the swarm's own backups.
pub struct VolumeBackupWriter {
    client: Arc<Client>,
    writer: ScheduledBackupWriter,
}

impl VolumeBackupWriter {
    /// Creates the destination for a manager, through which the nodes are reached.
    pub fn for_manager(manager: &Manager) -> Self {
        let control = Routes::new(ControlServer::new(manager.control_service())).prepare();
        Self {
            client: Arc::new(Client::in_process(control, CALL_TIMEOUT)),
            writer: ScheduledBackupWriter::default(),
        }
    }
}

impl VolumeDestination for VolumeBackupWriter {
    fn write(&self, copy: VolumeBackupJob) -> BoxFuture<'_, Result<CompletedBackup>> {
        self.write_with_aliases(copy, Vec::new())
    }

    fn write_with_aliases(
        &self,
        copy: VolumeBackupJob,
        aliases: Vec<String>,
    ) -> BoxFuture<'_, Result<CompletedBackup>> {
        Box::pin(async move {
            let (begin, begun) = oneshot::channel();
            let (out, chunks) = mpsc::channel(CHUNKS_MAX);
            let stop = CancellationToken::new();
            let _stops = stop.clone().drop_guard();
            let (schedule, name) = (copy.schedule.clone(), copy.name.clone());
            // A Tokio task of its own, which lets the tasks run again if nobody waits any more.
            let mut read = tokio::spawn(stream_volume_with_hooks(
                self.client.clone(),
                copy,
                begun,
                out,
                stop,
            ));
            let parts = backup_chunk_stream(begin, chunks);
            let mut write = pin!(
                self.writer
                    .write_backup(schedule, name, aliases, parts, None)
            );
            let (written, read) = tokio::select! {
                written = &mut write => (written, read.await),
                read = &mut read => {
                    let written = tokio::time::timeout(SILENCE_MAX, write).await;
                    (written.unwrap_or_else(|_| Err(backup_stalled_error())), read)
                }
            };
            let ended = |error| Error::internal(format!("failed to read the volume: {error}"));
            let warning = read.map_err(ended)??;
            let bytes = written?;
            Ok(CompletedBackup { bytes, warning })
        })
    }
}

fn backup_stalled_error() -> Error {
    let minutes = SILENCE_MAX.as_secs() / 60;
    Error::timeout(format!(
        "backup aborted: no data written for {minutes} minutes"
    ))
    .hint("check that host for a hung disk or backup command")
}

/// Returns the content as a stream, whose first chunk begins the copy: tasks do not stop for a
/// destination that is missing. Fails unless the chunks end with a `None`.
pub(super) fn backup_chunk_stream(
    begin: oneshot::Sender<()>,
    chunks: mpsc::Receiver<Option<Bytes>>,
) -> BoxStream<'static, Result<BackupPart>> {
    stream::unfold((Some(begin), Some(chunks)), |(begin, chunks)| async move {
        if let Some(begin) = begin {
            let _ = begin.send(());
        }
        let mut chunks = chunks?;
        match chunks.recv().await {
            Some(Some(data)) => Some((Ok(BackupPart { data }), (None, Some(chunks)))),
            Some(None) => None,
            None => Some((
                Err(Error::unavailable(
                    "failed to read the volume: its data ended early",
                )),
                (None, None),
            )),
        }
    })
    .boxed()
}

/// Reads a volume, with the commands and the stop of tasks that its settings ask for. Returns a
/// warning about the copy, or an empty text.
async fn stream_volume_with_hooks(
    client: Arc<Client>,
    copy: VolumeBackupJob,
    begun: oneshot::Receiver<()>,
    out: mpsc::Sender<Option<Bytes>>,
    stop: CancellationToken,
) -> Result<String> {
    match tokio::time::timeout(SILENCE_MAX, begun).await {
        Err(_) => return Err(backup_stalled_error()),
        Ok(Err(_)) => return Ok(String::new()),
        Ok(Ok(())) => {}
    }
    let reference = format!("{}/{}", copy.node_id, copy.volume);
    let held = client.volume(&reference, false).await;
    let held = held.map_err(|error| match error.code() {
        Code::NotFound => Error {
            message: format!(
                "volume {} is missing, or its node is unreachable",
                copy.volume
            ),
            ..error
        },
        _ => error,
    })?;
    held.require_current_copy()?;
    let is_plain = held.volume.driver == "local" && held.volume.options.is_empty();
    if copy.settings.stop && !is_plain {
        let text = "cannot back up the volume while its tasks are stopped: it is only mounted \
             when a container is using it";
        return Err(Error::precondition(text).hint("back it up without stopping its tasks"));
    }
    let command = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let hooks = CopyHooks {
        before: command(&copy.settings.before),
        after: command(&copy.settings.after),
        stop: copy.settings.stop,
        service_id: copy.service_id.clone(),
    };
    let mut guard = VolumeCopyGuard::new(&client, hooks, Some(held));
    let mut output = OutputTail::<OUTPUT_BYTES_MAX>::default();
    let copied = async {
        let begun = guard.before_copy(|text| output.append(text)).await;
        begun.map_err(|error| output.attach_to_error(error, "; output: "))?;
        let warning = tokio::select! {
            copied = forward_archive(&client, &copy, &out) => copied,
            lost = guard.wait_until_hold_lost() => Err(lost),
        }?;
        // The copy may have been given up or replaced meanwhile.
        client
            .volume(&reference, false)
            .await?
            .require_current_copy()?;
        Ok(warning)
    };
    let copied = tokio::select! {
        copied = copied => copied,
        () = stop.cancelled() => Err(Error::unavailable("the backup was aborted")),
    };
    if copied.is_ok() {
        // The file is complete, whatever becomes of the tasks.
        let _ = tokio::time::timeout(SILENCE_MAX, out.send(None)).await;
    }
    let mut output = OutputTail::<OUTPUT_BYTES_MAX>::default();
    let ended = guard.after_copy(|text| output.append(text)).await;
    let ended = ended.map_err(|error| output.attach_to_error(error, "; output: "));
    let warning = copied?;
    Ok(ended.err().map_or(warning, |error| error.message))
}

/// Passes the volume's archive on. Returns how many files changed meanwhile, as a sentence.
async fn forward_archive(
    client: &Client,
    copy: &VolumeBackupJob,
    out: &mpsc::Sender<Option<Bytes>>,
) -> Result<String> {
    let what = What::ReadVolume(ReadVolume {
        name: copy.volume.clone(),
        // Fails if a task has started meanwhile.
        still: copy.settings.stop,
        ..ReadVolume::default()
    });
    let mut archive = client.open_node_stream(&copy.node_id, what).await?;
    let mut notes = Vec::new();
    loop {
        let next = tokio::time::timeout(SILENCE_MAX, archive.from.next()).await;
        let next =
            next.map_err(|_| Error::timeout("the node stopped sending the volume's data"))?;
        match next? {
            ContainerMessage::End(_) => return Ok(String::from_utf8_lossy(&notes).into_owned()),
            ContainerMessage::Data(data) if data.stderr => notes.extend_from_slice(&data.data),
            ContainerMessage::Data(data) => {
                let sent = tokio::time::timeout(SILENCE_MAX, out.send(Some(data.data))).await;
                // If nobody takes it any more, the destination has failed, and says why.
                if sent.map_err(|_| backup_stalled_error())?.is_err() {
                    return Ok(String::new());
                }
            }
        }
    }
}
