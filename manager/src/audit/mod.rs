//! The audit log: who changed the swarm, read its secrets or entered a container, and what was
//! refused.
//!
//! Each manager keeps the records of the calls that it received on its own disk, with a bounded
//! size; [`merge`] puts the logs of all managers together when somebody reads them. So the Raft log
//! does not grow by reads, and no call waits for a record to be written.
//!
//! Invariant: records contain names, never the content of secrets, arguments or variables.

mod disk;
mod filter;
mod merge;
mod peers;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::stream::{BoxStream, StreamExt};
use skep_core::state::World;
use skep_proto::transport::{Credentials, RequestOrigin};
use skep_proto::v1::audit_response::Item;
use skep_proto::v1::{AuditBatch, AuditLive, AuditRecord, AuditResponse};
use skep_proto::{Error, Result, host};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;

pub use filter::AuditRecordFilter;
pub use merge::merge;

pub use crate::compat::audit::*;

/// Maximum records that wait to be written. Beyond it they are counted instead.
const QUEUE_MAX: usize = 8_192;
/// Maximum new records that a reader may lag behind before it reads them from the disk.
const LIVE_MAX: usize = 1_024;
/// Maximum records of one message.
const BATCH_MAX: usize = 256;
/// Maximum length of a text in a record, in characters.
const TEXT_LEN_MAX: usize = 256;

/// Stream of records, as one manager or all of them answer.
pub type AuditRecordStream = BoxStream<'static, Result<AuditResponse>>;

/// Message to the thread that writes the log.
enum WriterMessage {
    /// A change, or a call that was refused.
    Write(AuditRecord),
    /// A read. The same one is recorded once a minute, because programs poll.
    Read(AuditRecord),
    /// Reports that everything before it is on the disk.
    Sync(oneshot::Sender<()>),
}

/// Audit log of one manager. Clones share it.
#[derive(Clone)]
pub struct AuditLog(Arc<AuditLogInner>);

struct AuditLogInner {
    dir: Option<PathBuf>,
    credentials: Credentials,
    queue: mpsc::Sender<WriterMessage>,
    live: broadcast::Sender<Arc<AuditRecord>>,
    lost: Arc<AtomicU64>,
}

crate::debug::debug_one_field!(AuditLog, "dir", |this| this.0.dir);

impl AuditLog {
    /// Opens the log in `dir`; without one, records are only shown to those who follow. The
    /// `credentials` are shown to other managers.
    pub fn open(dir: Option<PathBuf>, credentials: Credentials) -> Self {
        let (log, start) = Self::with_deferred_writer(dir, disk::LIMITS, credentials);
        start();
        log
    }

    /// Returns a log, and the function that starts its writer.
    fn with_deferred_writer(
        dir: Option<PathBuf>,
        limits: disk::AuditLogLimits,
        credentials: Credentials,
    ) -> (Self, impl FnOnce() + Send + 'static) {
        let (queue, queued) = mpsc::channel(QUEUE_MAX);
        let (live, _) = broadcast::channel(LIVE_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let writer = disk::AuditLogWriter::new(dir.clone(), limits, live.clone(), lost.clone());
        let log = Self(Arc::new(AuditLogInner {
            dir,
            credentials,
            queue,
            live,
            lost,
        }));
        (log, move || writer.start(queued))
    }

    /// Records a change or a refused call, without waiting.
    pub fn write(&self, record: AuditRecord) {
        self.send_to_writer(WriterMessage::Write(truncate_record_fields(record)));
    }

    /// Records a read, without waiting.
    pub fn record_read(&self, record: AuditRecord) {
        self.send_to_writer(WriterMessage::Read(truncate_record_fields(record)));
    }

    fn send_to_writer(&self, message: WriterMessage) {
        if self.0.queue.try_send(message).is_err() {
            self.0.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Streams this manager's records since `since_ns`, and with `follow` then new ones.
    pub fn records(
        &self,
        since_ns: i64,
        follow: bool,
        filter: AuditRecordFilter,
    ) -> AuditRecordStream {
        let (out, records) = mpsc::channel(2);
        let log = self.clone();
        tokio::spawn(async move {
            if let Err(error) = log.stream_records_to(since_ns, follow, &filter, &out).await {
                let _ = out.send(Err(error)).await;
            }
        });
        ReceiverStream::new(records).boxed()
    }

    async fn stream_records_to(
        &self,
        mut since_ns: i64,
        follow: bool,
        filter: &AuditRecordFilter,
        out: &mpsc::Sender<Result<AuditResponse>>,
    ) -> Result<()> {
        // Subscribes first, so that nothing is missed between the disk and the new records.
        let mut live = self.0.live.subscribe();
        let (synced, sync) = oneshot::channel();
        if self.0.queue.send(WriterMessage::Sync(synced)).await.is_ok() {
            let _ = sync.await;
        }
        let mut is_live = false;
        loop {
            for path in disk::list_segments(self.0.dir.as_deref(), since_ns) {
                let records = host::spawn_blocking(move || disk::read_segment(&path)).await;
                let mut records = records.map_err(|error| {
                    Error::internal(format!("failed to read the audit log: {error}"))
                })??;
                records.retain(|record| record.at_ns >= since_ns);
                since_ns = records.last().map_or(since_ns, |last| last.at_ns + 1);
                records.retain(|record| filter.matches(record));
                for batch in records.chunks(BATCH_MAX) {
                    if !send_response_item(out, records_to_response(batch.to_vec())).await {
                        return Ok(());
                    }
                }
            }
            if !follow || (!is_live && !send_response_item(out, Item::Live(AuditLive {})).await) {
                return Ok(());
            }
            is_live = true;
            loop {
                let record = tokio::select! {
                    () = out.closed() => return Ok(()),
                    record = live.recv() => record,
                };
                match record {
                    Ok(record) if record.at_ns < since_ns => {}
                    Ok(record) => {
                        since_ns = record.at_ns + 1;
                        let batch = || records_to_response(vec![AuditRecord::clone(&record)]);
                        if filter.matches(&record) && !send_response_item(out, batch()).await {
                            return Ok(());
                        }
                    }
                    // The missed records are on the disk.
                    Err(RecvError::Lagged(_)) => break,
                    Err(RecvError::Closed) => return Ok(()),
                }
            }
        }
    }
}

fn records_to_response(records: Vec<AuditRecord>) -> Item {
    Item::Batch(AuditBatch { records })
}

/// Sends a part of the response. Returns false if nobody reads it any more.
async fn send_response_item(out: &mpsc::Sender<Result<AuditResponse>>, item: Item) -> bool {
    let response = AuditResponse { item: Some(item) };
    out.send(Ok(response)).await.is_ok()
}

/// Shortens the texts that callers have chosen.
fn truncate_record_fields(mut record: AuditRecord) -> AuditRecord {
    for text in [
        &mut record.user,
        &mut record.object,
        &mut record.detail,
        &mut record.refused,
        &mut record.manager,
    ] {
        if let Some((end, _)) = text.char_indices().nth(TEXT_LEN_MAX) {
            text.truncate(end);
        }
    }
    record
}

/// Creates the record of a call that the manager on node `node_id` received.
pub(crate) fn new_audit_record(
    origin: &RequestOrigin,
    action: &str,
    object: String,
    world: &World,
    node_id: &str,
) -> AuditRecord {
    let node = world.node(node_id);
    let hostname = node.map_or("", |node| node.hostname());
    AuditRecord {
        user: origin.user.clone(),
        role: origin.role.into(),
        via: origin.via.clone(),
        from: origin.from.map(|from| from.to_string()).unwrap_or_default(),
        action: action.to_owned(),
        object,
        manager: match hostname {
            "" => node_id.to_owned(),
            name => name.to_owned(),
        },
        ..AuditRecord::default()
    }
}
