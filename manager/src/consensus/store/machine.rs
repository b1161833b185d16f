//! State machine: applies log entries, publishes the state to readers and persists it.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use skep_core::state::{AppliedTransaction, World};
use skep_proto::host;
use tokio::sync::{broadcast, watch};

use super::meta::put_last_applied;
use super::state::put_changes;
use super::{Batch, SnapshotFile, Store, snapshot};
use crate::consensus::convert::invalid_data_error;
use crate::consensus::types::{
    ApplyResponse, LogId, Snapshot, SnapshotMeta, StoredGroupMembership, TypeConfig,
};

/// Maximum transactions that a subscriber of the change feed may lag behind.
const FEED_MAX: usize = 4096;
/// Maximum entries applied and written as one batch.
const BATCH_MAX: usize = 256;

/// Outputs of the state machine: the applied state and its changes.
#[derive(Debug)]
pub struct PublishedState {
    /// Newest applied state.
    pub world: ArcSwap<World>,
    /// Change feed: every transaction, sent after the state that includes it was published.
    pub applied: broadcast::Sender<Arc<AppliedTransaction>>,
    /// Id of the last applied log entry, sent after its state was published.
    pub reached: watch::Sender<Option<LogId>>,
}

impl Default for PublishedState {
    fn default() -> Self {
        Self {
            world: ArcSwap::default(),
            applied: broadcast::Sender::new(FEED_MAX),
            reached: watch::Sender::new(None),
        }
    }
}

type LatestSnapshot = Arc<Mutex<Option<(SnapshotMeta, SnapshotFile)>>>;

/// State machine; owned by Raft.
pub struct StateMachine {
    store: Store,
    published: Arc<PublishedState>,
    world: World,
    /// Log position and membership that `world` corresponds to.
    at: SnapshotMeta,
    newest: LatestSnapshot,
}

impl StateMachine {
    /// Loads the replicated state from disk.
    pub(super) fn load(
        store: Store,
        published: Arc<PublishedState>,
        newest: Option<(SnapshotMeta, SnapshotFile)>,
    ) -> io::Result<Self> {
        let (world, at) = (store.load_state()?, store.last_applied()?);
        let machine = Self {
            store,
            published,
            world,
            at,
            newest: Arc::new(Mutex::new(newest)),
        };
        machine.publish_state();
        Ok(machine)
    }

    fn publish_state(&self) {
        self.published.world.store(Arc::new(self.world.clone()));
        self.published.reached.send_replace(self.at.last_log_id);
    }

    /// Applies a batch of entries, writes the changes atomically, then publishes them.
    fn apply_batch(&mut self, entries: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let mut batch = Batch::default();
        let mut done = Vec::with_capacity(entries.len());
        for (entry, responder) in entries {
            self.at.last_log_id = Some(entry.log_id);
            let applied = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Membership(group) => {
                    self.at.last_membership = StoredGroupMembership::new(Some(entry.log_id), group);
                    None
                }
                EntryPayload::Normal(proposal) => {
                    let transaction = proposal.transaction().map_err(|error| {
                        let index = entry.log_id.index;
                        invalid_data_error(format!("log entry {index}: {error}"))
                    })?;
                    let applied = self.world.apply(&transaction);
                    put_changes(&mut batch, &self.world, &applied);
                    Some(Arc::new(applied))
                }
            };
            done.push((applied, responder));
        }
        put_last_applied(&mut batch, &self.at);
        self.store.record_schema_level(&self.world)?;
        self.store.write(batch)?;
        self.publish_state();
        for (applied, responder) in done {
            if let Some(applied) = &applied {
                // A feed without subscribers is not an error.
                let _ = self.published.applied.send(applied.clone());
            }
            if let Some(responder) = responder {
                responder.send(ApplyResponse { applied });
            }
        }
        Ok(())
    }
}

/// Writes one snapshot in the background.
pub struct SnapshotBuilder {
    store: Store,
    world: World,
    at: SnapshotMeta,
    newest: LatestSnapshot,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (place, at) = (self.store.location().clone(), self.at.clone());
        let world = std::mem::take(&mut self.world);
        let file = run_blocking(move || snapshot::write_snapshot(&place, &at, &world)).await?;
        let mut newest = self.newest.lock();
        let known = newest.as_ref().and_then(|(at, _)| at.last_log_id);
        if known <= self.at.last_log_id {
            *newest = Some((self.at.clone(), file.clone()));
        }
        Ok(Snapshot {
            meta: self.at.clone(),
            snapshot: file,
        })
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotFile;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredGroupMembership)> {
        Ok((self.at.last_log_id, self.at.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        while let Some(entry) = entries.next().await {
            batch.push(entry?);
            if batch.len() >= BATCH_MAX {
                self.apply_batch(std::mem::take(&mut batch))?;
            }
        }
        if batch.is_empty() {
            return Ok(());
        }
        self.apply_batch(batch)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            store: self.store.clone(),
            world: self.world.clone(),
            at: self.at.clone(),
            newest: self.newest.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotFile,
    ) -> io::Result<()> {
        let (store, at) = (self.store.clone(), meta.clone());
        let (world, file) = run_blocking(move || {
            if snapshot.verify()? != at {
                return Err(invalid_data_error(
                    "the received snapshot does not match the metadata that the leader sent",
                ));
            }
            let world = store.install_snapshot(&at, &snapshot)?;
            let file = snapshot::commit_snapshot_file(store.location(), &snapshot, &at)?;
            Ok((world, file))
        })
        .await?;
        let before = std::mem::replace(&mut self.world, world);
        self.at = meta.clone();
        *self.newest.lock() = Some((meta.clone(), file));
        self.publish_state();
        // One entry of the change feed stands for all the transactions that the snapshot skips.
        let applied = AppliedTransaction {
            version: self.world.version(),
            changed: self.world.changes_since(&before),
            ..AppliedTransaction::default()
        };
        let _ = self.published.applied.send(Arc::new(applied));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let newest = self.newest.lock();
        Ok(newest.as_ref().map(|(meta, file)| Snapshot {
            meta: meta.clone(),
            snapshot: file.clone(),
        }))
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    host::spawn_blocking(work).await.map_err(io::Error::other)?
}
