//! Copies the volumes of a move: from node to node, or through this manager if they do not reach each
//! other.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::reach_request::Item;
use skep_proto::v1::{Node, ReachInputEnd, ReachRequest, ReadVolume, WriteVolume};
use skep_proto::{Error, Result};

use super::direct::DirectVolumeTransfer;
use super::node_stream::VolumeStream;
use crate::control::dependencies::ControlDependencies;

/// Maximum time without data from a node: it may read millions of files that are unchanged.
const SILENCE_MAX: Duration = Duration::from_secs(900);
/// How long a broken connection is tried again.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Copies volumes from one node to another, in passes that build on each other.
pub(super) struct VolumeCopier<'a> {
    parts: &'a ControlDependencies,
    /// Id of the move, by which the target recognises its earlier passes.
    id: String,
    from: Arc<Node>,
    to: Arc<Node>,
    /// Compressed bytes copied.
    pub sent: AtomicU64,
    /// Whether the data passes through this manager, because the nodes do not reach each other.
    is_relayed: AtomicBool,
}

impl<'a> VolumeCopier<'a> {
    pub fn new(
        parts: &'a ControlDependencies,
        id: &str,
        from: Arc<Node>,
        to: Arc<Node>,
        sent: u64,
    ) -> Self {
        Self {
            parts,
            id: id.to_owned(),
            from,
            to,
            sent: AtomicU64::new(sent),
            is_relayed: AtomicBool::new(false),
        }
    }

    /// Makes one pass over each volume. `still`: fails if a container runs with it.
    pub(super) async fn copy_all(&self, volumes: &[String], still: bool) -> Result<()> {
        for volume in volumes {
            let deadline = Instant::now() + RETRY_TIMEOUT;
            // Without the earlier pass, if this one does not fit it.
            let mut from_scratch = false;
            while let Err((error, had_earlier)) =
                self.copy_volume(volume, still, from_scratch).await
            {
                let again = had_earlier && !from_scratch;
                from_scratch |= had_earlier;
                if !again && (!error.is_retryable() || Instant::now() > deadline) {
                    return Err(error);
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
        Ok(())
    }

    /// Copies a volume, or what has changed in it. The error says whether an earlier pass was used.
    async fn copy_volume(
        &self,
        volume: &str,
        still: bool,
        from_scratch: bool,
    ) -> Result<(), (Error, bool)> {
        let write = WriteVolume {
            name: volume.to_owned(),
            copy: self.id.clone(),
        };
        let read = ReadVolume {
            name: volume.to_owned(),
            still,
            pass: true,
            since: String::new(),
        };
        if !self.is_relayed.load(Ordering::Relaxed) {
            let nodes = [&*self.from, &*self.to];
            let (read, write) = (read.clone(), write.clone());
            let begun = DirectVolumeTransfer::begin(self.parts, nodes, read, write, from_scratch);
            if let Some(direct) = begun.await.map_err(|error| (error, false))? {
                let had_earlier = direct.had_earlier;
                let count = |bytes| {
                    self.sent.fetch_add(bytes, Ordering::Relaxed);
                };
                let copied = direct.wait_until_done(SILENCE_MAX, count).await;
                return copied.map_err(|error| (error, had_earlier));
            }
        }
        self.copy_via_manager(read, write, from_scratch).await?;
        self.is_relayed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Copies a volume through this manager.
    async fn copy_via_manager(
        &self,
        read: ReadVolume,
        write: WriteVolume,
        from_scratch: bool,
    ) -> Result<(), (Error, bool)> {
        let first = async {
            let mut into =
                VolumeStream::open(self.parts, self.to.id(), What::WriteVolume(write)).await?;
            let mark = into.from.next(SILENCE_MAX).await?;
            Ok::<_, Error>((into, mark.map(|mark| mark.data).unwrap_or_default()))
        };
        let (into, mark) = first.await.map_err(|error| (error, false))?;
        let VolumeStream { to, mut from } = into;
        let send = |item: Item| to.send(ReachRequest { item: Some(item) });
        let since = if from_scratch {
            String::new()
        } else {
            String::from_utf8_lossy(&mark).into_owned()
        };
        let had_earlier = !since.is_empty();
        let read = ReadVolume { since, ..read };
        let carry = async {
            let mut out =
                VolumeStream::open(self.parts, self.from.id(), What::ReadVolume(read)).await?;
            while let Some(data) = out.from.next(SILENCE_MAX).await? {
                // Files that change while they are read are copied again by the next pass.
                if data.stderr {
                    continue;
                }
                let length = u64::try_from(data.data.len()).unwrap_or(0);
                self.sent.fetch_add(length, Ordering::Relaxed);
                if send(Item::Data(data.data)).await.is_err() {
                    break;
                }
            }
            // Its answer tells whether the data arrived.
            let _ = send(Item::End(ReachInputEnd {})).await;
            Ok::<_, Error>(())
        };
        let written = async {
            while from.next(SILENCE_MAX).await?.is_some() {}
            Ok::<_, Error>(())
        };
        let (mut carry, mut written) = (Box::pin(carry), Box::pin(written));
        let done = tokio::select! {
            done = &mut written => done,
            carried = &mut carry => match carried {
                Ok(()) => written.await,
                Err(error) => Err(error),
            },
        };
        done.map_err(|error| (error, had_earlier))
    }
}
