//! Merges the audit logs of several managers in order of time.

use std::collections::VecDeque;

use futures_util::future::{FutureExt, select_all};
use futures_util::stream::{self, StreamExt};
use skep_proto::v1::audit_response::Item;
use skep_proto::v1::{AuditGap, AuditRecord, AuditResponse};

use super::{AuditRecordStream, BATCH_MAX, records_to_response};

/// Log of one manager.
struct ManagerLog {
    manager: String,
    records: AuditRecordStream,
    ready: VecDeque<AuditRecord>,
    state: ManagerLogState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ManagerLogState {
    /// Older records than those of others may follow.
    Past,
    /// Only new records follow.
    Live,
    Ended,
}

impl ManagerLog {
    /// Reads the next message. Returns what has to be told to the reader at once.
    async fn read_next_message(&mut self) -> Option<AuditGap> {
        match self.records.next().await {
            None => self.state = ManagerLogState::Ended,
            Some(Err(error)) => {
                self.state = ManagerLogState::Ended;
                return Some(AuditGap {
                    manager: self.manager.clone(),
                    reason: error.to_string(),
                });
            }
            Some(Ok(response)) => match response.item {
                Some(Item::Batch(batch)) => self.ready.extend(batch.records),
                Some(Item::Live(_)) => self.state = ManagerLogState::Live,
                Some(Item::Gap(gap)) => return Some(gap),
                None => {}
            },
        }
        None
    }
}

/// Merges logs, each with the name of its manager. A log that breaks off is reported, and the others
/// continue.
pub fn merge(logs: Vec<(String, AuditRecordStream)>) -> AuditRecordStream {
    let sources = logs.into_iter().map(|(manager, records)| ManagerLog {
        manager,
        records,
        ready: VecDeque::new(),
        state: ManagerLogState::Past,
    });
    let sources: Vec<ManagerLog> = sources.collect();
    stream::unfold(sources, |mut sources| async move {
        let item = next_merged_item(&mut sources).await?;
        Some((Ok(AuditResponse { item: Some(item) }), sources))
    })
    .boxed()
}

async fn next_merged_item(sources: &mut [ManagerLog]) -> Option<Item> {
    let mut batch = Vec::new();
    loop {
        let awaited = |source: &&mut ManagerLog| {
            source.state == ManagerLogState::Past && source.ready.is_empty()
        };
        if let Some(source) = sources.iter_mut().find(awaited) {
            // What is ready goes first, because the other manager may take a while.
            if !batch.is_empty() {
                return Some(records_to_response(batch));
            }
            if let Some(gap) = source.read_next_message().await {
                return Some(Item::Gap(gap));
            }
            continue;
        }
        let at_ns = |source: &&mut ManagerLog| source.ready.front().map(|record| record.at_ns);
        let with_records = sources.iter_mut().filter(|source| !source.ready.is_empty());
        if let Some(source) = with_records.min_by_key(at_ns) {
            batch.extend(source.ready.pop_front());
            if batch.len() < BATCH_MAX {
                continue;
            }
        }
        if !batch.is_empty() {
            return Some(records_to_response(batch));
        }
        let live = sources
            .iter_mut()
            .filter(|source| source.state == ManagerLogState::Live);
        let reads: Vec<_> = live
            .map(|source| source.read_next_message().boxed())
            .collect();
        if reads.is_empty() {
            return None;
        }
        if let (Some(gap), ..) = select_all(reads).await {
            return Some(Item::Gap(gap));
        }
    }
}
