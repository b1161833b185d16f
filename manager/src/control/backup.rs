//! Streams the whole state at one version. Copies of the World share unchanged data, so writes
//! continue meanwhile, and memory holds a few chunks of the encoded state at most.

use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use skep_core::state::{Nanos, World};
use skep_proto::objects::Identified;
use skep_proto::v1::{BackupHead, BackupPart};
use skep_proto::{Error, Result, backup};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Size of a message, bytes; a single object may be larger.
const PART_BYTES: usize = 256 << 10;
/// Timeout for a client that stops reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Streams a backup of `world`; `term` is the leadership term at that version.
pub(crate) fn stream_backup(
    world: Arc<World>,
    term: u64,
    now: Nanos,
) -> Result<impl Stream<Item = Result<BackupPart>>> {
    let cluster = world
        .cluster()
        .ok_or_else(|| Error::precondition("this swarm has not been initialised yet"))?;
    let head = BackupHead {
        cluster_id: cluster.id().to_owned(),
        version: world.version(),
        at_ns: now,
        term,
    };
    let (parts, receiver) = mpsc::channel(2);
    tokio::spawn(async move {
        let mut data = backup::format_version_line_for_level(world.level()).into_bytes();
        data.extend(backup::encode_head(head));
        let mut count = 0;
        for object in world.objects() {
            count += 1;
            data.extend(backup::encode_object(object));
            if data.len() >= PART_BYTES && !send_backup_chunk(&parts, &mut data).await {
                return;
            }
        }
        data.extend(backup::encode_end(count));
        send_backup_chunk(&parts, &mut data).await;
    });
    Ok(ReceiverStream::new(receiver))
}

/// Sends the data collected so far. Returns false if the client has stopped reading.
async fn send_backup_chunk(parts: &mpsc::Sender<Result<BackupPart>>, data: &mut Vec<u8>) -> bool {
    let part = BackupPart {
        data: std::mem::take(data).into(),
    };
    parts.send_timeout(Ok(part), SEND_TIMEOUT).await.is_ok()
}
