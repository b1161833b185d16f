//! Fetches a volume from the node that offers it.
//!
//! Invariant: the volume keeps its content unless the other node has sent everything and agrees that
//! it is complete.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use prost::Message;
use skep_proto::Error;
use skep_proto::transport::Credentials;
use skep_proto::v1::volume_peer_client::VolumePeerClient;
use skep_proto::v1::{FetchVolume, FetchedVolume, ReadOfferedVolume, VolumeChunk, WriteVolume};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tonic::transport::Channel;

use super::{PIECES_MAX, last_checkpoint, restore_from_archive};
use crate::engine::Client;
use crate::runtime::reached::{ContainerStreams, OutputChunk};
use crate::runtime::{Result, RuntimeError};
use crate::session::dial_peer;

/// Timeout for the other node to begin, in which its engine looks for the volume.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// Longest silence of the other node; a live one sends a keep-alive every two seconds.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// Interval of progress messages to the manager.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// Replaces the volume's content by the one that another node offers. Fails if that node cannot be
/// reached.
pub async fn fetch(
    client: &Arc<Client>,
    credentials: &Credentials,
    asked: FetchVolume,
) -> Result<ContainerStreams> {
    let write = asked.write.clone().unwrap_or_default();
    let since = match last_checkpoint(client, &write).await? {
        Some(mark) if !asked.anew => mark,
        _ => String::new(),
    };
    let fetched = FetchedVolume {
        had_earlier: !since.is_empty(),
        ..FetchedVolume::default()
    };
    let (peer, chunks) = open_stream(credentials, &asked, since)
        .await
        .map_err(|error| RuntimeError::Unavailable(error.message))?;
    let first = Ok(encode_progress(&fetched));
    let (news, told) = mpsc::channel(PIECES_MAX);
    let arriving = IncomingArchive {
        runtime: Handle::current(),
        _peer: peer,
        chunks,
        rest: Bytes::new(),
        failure: None,
        news: news.clone(),
        fetched,
        told_at: Instant::now(),
    };
    let client = client.clone();
    tokio::spawn(async move {
        let unpacked = tokio::task::spawn_blocking(move || arriving.unpack(&client, &write)).await;
        let last = unpacked.unwrap_or_else(|_| {
            let text = "failed to write the volume".to_owned();
            Err(RuntimeError::Unavailable(text))
        });
        // An error means that nobody waits any more.
        let _ = news.send(last).await;
    });
    let output = stream::iter([first]).chain(ReceiverStream::new(told));
    Ok(ContainerStreams::from_output(output))
}

async fn open_stream(
    credentials: &Credentials,
    asked: &FetchVolume,
    since: String,
) -> skep_proto::Result<(VolumePeerClient<Channel>, Streaming<VolumeChunk>)> {
    let mut peer = VolumePeerClient::new(dial_peer(&asked.addr, &asked.node_id, credentials));
    let request = ReadOfferedVolume {
        offer: asked.offer.clone(),
        since,
    };
    let opened = tokio::time::timeout(OPEN_TIMEOUT, peer.read(request)).await;
    let late = |_| {
        let text = format!("the source node did not respond within {OPEN_TIMEOUT:?}");
        Error::timeout(text)
    };
    let chunks = opened.map_err(late)??.into_inner();
    Ok((peer, chunks))
}

fn encode_progress(fetched: &FetchedVolume) -> OutputChunk {
    OutputChunk::stdout(fetched.encode_to_vec().into())
}

/// The archive, read by a thread that may wait.
struct IncomingArchive {
    runtime: Handle,
    /// Keeps the connection open.
    _peer: VolumePeerClient<Channel>,
    chunks: Streaming<VolumeChunk>,
    /// Data that has arrived and was not read yet.
    rest: Bytes,
    /// Why nothing more comes before the archive's end.
    failure: Option<Error>,
    /// Messages to the manager. Closed when nobody waits for the volume any more.
    news: mpsc::Sender<Result<OutputChunk>>,
    fetched: FetchedVolume,
    told_at: Instant,
}

impl IncomingArchive {
    /// Unpacks the archive. Returns the last message to the manager.
    fn unpack(mut self, client: &Client, write: &WriteVolume) -> Result<OutputChunk> {
        let runtime = self.runtime.clone();
        let unpacked = restore_from_archive(client, &runtime, write, &mut self);
        match self.failure {
            Some(error) if error.is_retryable() => self.fetched.broken = error.message,
            Some(error) => return Err(RuntimeError::Refused(error.message)),
            None => unpacked.map_err(RuntimeError::Refused)?,
        }
        Ok(encode_progress(&self.fetched))
    }

    /// Returns the next data; nothing at the end.
    async fn next_chunk(&mut self) -> skep_proto::Result<Bytes> {
        loop {
            let chunk = tokio::select! {
                chunk = tokio::time::timeout(SILENCE_MAX, self.chunks.message()) => chunk,
                () = self.news.closed() => {
                    return Err(Error::precondition("the volume transfer was cancelled"));
                }
            };
            let late =
                |_| Error::unavailable(format!("the source node sent no data for {SILENCE_MAX:?}"));
            let Some(VolumeChunk { data }) = chunk.map_err(late)?? else {
                return Ok(Bytes::new());
            };
            self.fetched.bytes += u64::try_from(data.len()).unwrap_or(0);
            if self.told_at.elapsed() > PROGRESS_INTERVAL {
                self.told_at = Instant::now();
                // Skipped if the manager is slow; the next one says more.
                let _ = self.news.try_send(Ok(encode_progress(&self.fetched)));
            }
            if !data.is_empty() {
                return Ok(data);
            }
        }
    }
}

impl Read for IncomingArchive {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.rest.is_empty() {
            let runtime = self.runtime.clone();
            self.rest = runtime.block_on(self.next_chunk()).map_err(|error| {
                let text = error.message.clone();
                self.failure = Some(error);
                io::Error::other(text)
            })?;
        }
        let now = self.rest.split_to(self.rest.len().min(into.len()));
        (&now[..]).read(into)
    }
}
