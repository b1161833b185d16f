//! Volumes of this host: listed, removed, and read and written as a stream, which goes to a manager,
//! or straight to the node that a volume moves to.
//!
//! Their files are read and written directly, because the engine's own archives leave out most
//! extended attributes and fill the holes of sparse files.
//!
//! Invariant: a volume has its old content or its new one, each of them complete; and nothing is
//! written while a container that mounts the volume runs.

mod attributes;
mod backups;
mod checkpoint;
mod disk;
pub(crate) mod engine;
mod extents;
mod fetch;
mod header;
mod layout;
mod offers;
mod pack;
mod remove;
pub(crate) mod report;
mod serve;
mod size;
#[cfg(test)]
mod tests;
pub(crate) mod unpack;

use std::error::Error as _;
use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use prost::Message;
use skep_proto::v1::reach::What;
use skep_proto::v1::{ReadVolume, Volume, VolumeList, WriteVolume};
use skep_proto::volumes::COPY_LABEL;
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use self::checkpoint::Checkpoint;
use self::header::ArchiveHeader;
use self::layout::{ContentReplacement, CopyPass, VolumeDir};
pub use self::serve::VolumeTransfers;
use self::unpack::UnpackDirs;
use crate::engine::Client;
use crate::runtime::reached::{ContainerStreams, OutputChunk};
use crate::runtime::{Result, RuntimeError};

/// Error text of a pass that depends on an earlier one with other files.
const DIFFERS: &str = "the file does not match the one from the previous copy pass";
/// Level of compression: several hundred MB per second, and a third larger than the best.
const LEVEL: i32 = 3;
/// Buffer size for data that is written, bytes.
const BUFFER_BYTES: usize = 256 << 10;
/// Maximum size of a chunk that is sent, bytes.
const PIECE_BYTES_MAX: usize = 64 << 10;
/// Chunks of a volume that wait to be sent.
const PIECES_MAX: usize = 4;

/// Opens the stream that `what` describes. `peers`: `None` if this node gives others nothing.
pub async fn handle_request(
    client: &Arc<Client>,
    peers: Option<&VolumeTransfers>,
    what: What,
) -> Result<ContainerStreams> {
    let peers = || {
        let text =
            "this node does not accept connections from other nodes: see skep daemon --peer-port";
        peers.ok_or_else(|| RuntimeError::Refused(text.to_owned()))
    };
    match what {
        What::ListVolumes(asked) => {
            let mut volumes = engine::list(client, &asked.name).await?;
            if asked.sizes {
                volumes = size::measure_volume_sizes(volumes).await;
            }
            let data = VolumeList { volumes }.encode_to_vec();
            // In chunks, because a message of the stream has a maximum size.
            let pieces: Vec<_> = data
                .chunks(PIECE_BYTES_MAX)
                .map(|data| Ok(OutputChunk::stdout(Bytes::copy_from_slice(data))))
                .collect();
            Ok(ContainerStreams::from_output(stream::iter(pieces)))
        }
        What::RemoveVolume(asked) => {
            let client = client.clone();
            // Answers at once, because the engine may have many files to delete.
            let remove = async move { engine::remove(&client, &asked.name, asked.force).await };
            let failed =
                stream::once(remove).filter_map(|removed| async { removed.err().map(Err) });
            Ok(ContainerStreams::from_output(failed))
        }
        What::ReadVolume(asked) => read_volume(client, asked).await,
        What::WriteVolume(asked) => write_volume(client, asked).await,
        What::ReadBackup(asked) => backups::stream_backup(asked).await,
        What::TryBackupDestination(asked) => Ok(backups::check_destination(asked).await),
        What::OfferVolume(asked) => Ok(peers()?.authorise_transfer(asked)),
        What::FetchVolume(asked) => fetch::fetch(client, &peers()?.credentials, asked).await,
        _ => Err(RuntimeError::Refused(
            "this request must target a task, not a node".to_owned(),
        )),
    }
}

/// Returns the error with its causes.
fn error_chain(error: &io::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}

async fn require_volume(client: &Client, name: &str) -> Result<Volume> {
    let found = engine::find(client, name).await?;
    found.ok_or_else(|| RuntimeError::NotFound(format!("no such volume: {name}")))
}

/// Fails if a container that mounts the volume runs.
fn ensure_not_in_use(volume: &Volume) -> Result<(), String> {
    match volume.uses.iter().find(|used| used.running) {
        None => Ok(()),
        Some(used) => Err(format!(
            "volume {} is in use by running container {}",
            volume.name, used.container_name
        )),
    }
}

async fn read_volume(client: &Arc<Client>, asked: ReadVolume) -> Result<ContainerStreams> {
    let volume = require_volume(client, &asked.name).await?;
    if asked.still {
        ensure_not_in_use(&volume).map_err(RuntimeError::Refused)?;
    }
    let (volume, root) = disk::run_with_timeout(move || {
        let root = layout::content_path(&volume);
        (volume, root)
    })
    .await?;
    let root = root.map_err(RuntimeError::Refused)?;
    let (out, pieces) = mpsc::channel(PIECES_MAX);
    let client = client.clone();
    tokio::spawn(async move {
        let gather = ChunkWriter(out.clone());
        let pass = asked.clone();
        let packed =
            disk::run_blocking(move || write_volume_archive(&volume, root, &pass, gather)).await;
        let packed = match packed {
            Ok(packed) => packed.map_err(|error| error_chain(&error)),
            Err(error) => Err(error.to_string()),
        };
        let ended = match packed {
            // It may have been started or removed meanwhile.
            Ok(changed) => match require_volume(&client, &asked.name).await {
                Ok(volume) if asked.still => ensure_not_in_use(&volume).map(|()| changed),
                Err(error) if asked.still || matches!(error, RuntimeError::NotFound(_)) => {
                    Err(error.to_string())
                }
                _ => Ok(changed),
            },
            packed => packed,
        };
        let last = match ended {
            Ok(0) => return,
            Ok(changed) => Ok(OutputChunk {
                stderr: true,
                data: format!("{changed} files changed while being read").into(),
            }),
            Err(error) => Err(RuntimeError::Refused(error)),
        };
        // An error means that nobody reads any more.
        let _ = out.send(last).await;
    });
    Ok(ContainerStreams::from_output(ReceiverStream::new(pieces)))
}

/// Writes the volume's archive. Returns how many files changed meanwhile.
fn write_volume_archive(
    volume: &Volume,
    root: PathBuf,
    asked: &ReadVolume,
    out: ChunkWriter,
) -> io::Result<u64> {
    let mut head = ArchiveHeader::new(&volume.name, volume.labels.clone());
    head.labels.remove(COPY_LABEL);
    head.still = asked.still;
    let mark = match VolumeDir::for_volume(volume) {
        Ok(place) if asked.pass => Checkpoint::begin(&place.checkpoint_path())?,
        _ => None,
    };
    let since = asked.since.parse::<Checkpoint>().ok();
    let since = since.filter(|since| mark.is_some_and(|now| since.is_valid(&now)));
    head.mark = mark.map(|mark| mark.to_string()).unwrap_or_default();
    head.since = since.map(|since| since.to_string()).unwrap_or_default();
    let mut out = zstd::Encoder::new(io::BufWriter::with_capacity(PIECE_BYTES_MAX, out), LEVEL)?;
    out.include_checksum(true)?;
    let (out, changed) = pack::pack(&root, &head, since, out)?;
    out.finish()?.flush()?;
    Ok(changed)
}

/// Returns the mark of a copy's last complete pass, empty before the first one; `None` if the
/// content is no part of a copy. Fails if the volume must not be written.
async fn last_checkpoint(client: &Client, asked: &WriteVolume) -> Result<Option<String>> {
    let is_copy = !asked.copy.is_empty();
    let Some(volume) = engine::find(client, &asked.name).await? else {
        return Ok(is_copy.then(String::new));
    };
    ensure_not_in_use(&volume).map_err(RuntimeError::Refused)?;
    let place = VolumeDir::for_volume(&volume).map_err(RuntimeError::Refused)?;
    if !is_copy {
        return Ok(None);
    }
    // After the copy a container uses the volume, and a late pass would undo its work.
    let copied = place
        .last_checkpoint(&asked.copy)
        .filter(|_| volume.uses.is_empty());
    copied.map(Some).ok_or_else(|| {
        let name = &asked.name;
        RuntimeError::Refused(format!(
            "the destination node already has a different volume named {name}: remove it if it is \
             no longer needed"
        ))
    })
}

async fn write_volume(client: &Arc<Client>, asked: WriteVolume) -> Result<ContainerStreams> {
    let first = last_checkpoint(client, &asked).await?;
    let first = first.map(|mark| OutputChunk::stdout(mark.into()));
    let (near, far) = duplex(BUFFER_BYTES);
    let client = client.clone();
    let done = stream::once(async move {
        let runtime = Handle::current();
        let input = BlockingReader {
            runtime: runtime.clone(),
            from: far,
        };
        let written = tokio::task::spawn_blocking(move || {
            restore_from_archive(&client, &runtime, &asked, input).map_err(RuntimeError::Refused)
        });
        let broken = |_| RuntimeError::Unavailable("failed to write the volume".to_owned());
        written.await.map_err(broken).flatten()
    });
    // Success has no data.
    let done = done.filter_map(|written| async { written.err().map(Err) });
    let output = stream::iter(first.map(Ok)).chain(done);
    Ok(ContainerStreams::from_output(output).with_input(near))
}

/// Replaces the volume's content by that of an archive.
fn restore_from_archive(
    client: &Client,
    runtime: &Handle,
    asked: &WriteVolume,
    input: impl Read,
) -> Result<(), String> {
    let mut begun: Option<ContentReplacement> = None;
    let present = || {
        let volume = runtime.block_on(require_volume(client, &asked.name));
        let volume = volume.map_err(|error| error.to_string())?;
        ensure_not_in_use(&volume).map(|()| volume)
    };
    let head = unpack::unpack(input, |head| {
        let made = engine::create(client, &asked.name, &head.labels);
        runtime.block_on(made).map_err(|error| error.to_string())?;
        let place = VolumeDir::for_volume(&present()?)?;
        let since = place.last_checkpoint(&asked.copy).unwrap_or_default();
        if !head.since.is_empty() && (asked.copy.is_empty() || head.since != since) {
            return Err(
                "the archive is an incremental copy and requires the previous copy".to_owned(),
            );
        }
        let replacing = begun.insert(place.begin_replace()?);
        Ok(UnpackDirs {
            into: replacing.new_content_path(),
            base: Some(replacing.current_content_path()).filter(|_| !head.since.is_empty()),
        })
    })?;
    present()?;
    let replacing = begun.ok_or("the backup is empty")?;
    let pass = CopyPass {
        copy: asked.copy.clone(),
        mark: head.mark,
        is_last: head.still,
    };
    let pass = Some(pass).filter(|pass| !pass.copy.is_empty());
    replacing.commit(pass).map_err(|error| error_chain(&error))
}

/// Writer that sends each write as a chunk.
struct ChunkWriter(mpsc::Sender<Result<OutputChunk>>);

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = bytes.get(..PIECE_BYTES_MAX).unwrap_or(bytes);
        let piece = OutputChunk::stdout(Bytes::copy_from_slice(bytes));
        let sent = self.0.blocking_send(Ok(piece));
        sent.map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads what a client sends from a thread that may wait.
struct BlockingReader {
    runtime: Handle,
    from: DuplexStream,
}

impl Read for BlockingReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.runtime.block_on(self.from.read(into))
    }
}
