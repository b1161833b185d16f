//! Scheduled backups: the leader has each one written when it is due, and records the outcome.
//!
//! Level-triggered: the state says which backup is owed, and it is owed until one is recorded. A
//! leader that is lost meanwhile has recorded nothing, so the next one starts again.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use skep_core::planner::volume_backups as planner;
use skep_core::state::{Nanos, ObjectChange, World, backup};
use skep_proto::clock::{now_ns, to_duration};
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{BackupOutcome, BackupPart, BackupSchedule, BackupStatus, RecordBackup};
use skep_proto::{Error, Result};
use tokio_util::sync::CancellationToken;

pub use crate::compat::backups::*;
use crate::control;
use crate::identity::write_request_with_id;
use crate::seam::{StateReader, StateWriter, wait_for_change};
use crate::volume_backups::{self, CompletedBackup, VolumeDestination};

/// Time in which a backup has to be complete.
const TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// Timeout for reading the state, and for recording an outcome.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause after an outcome could not be recorded.
const RETRY: Duration = Duration::from_secs(10);
/// Minimum time between the beginning of a leadership and the first copy of a volume.
const HANDOVER: Duration = Duration::from_secs(20);
/// Maximum pause, in case services ask for backups or the host's clock is corrected meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Maximum length of a recorded error or warning, in characters. It is part of the replicated state.
const TEXT_CHARS_MAX: usize = 500;

/// A backup to write.
pub struct SwarmBackupJob {
    /// Destination, and the keys that may open it.
    pub schedule: BackupSchedule,
    /// Name of the file.
    pub name: String,
    /// Content, not encrypted.
    pub content: BoxStream<'static, Result<BackupPart>>,
}

/// Writes backups, encrypted, to where their schedule says.
pub trait SwarmBackupDestination: Send + Sync + 'static {
    /// Writes a backup as a whole, or nothing. Returns its size. Gives up if the future is dropped.
    fn write(&self, backup: SwarmBackupJob) -> BoxFuture<'_, Result<u64>>;
}

/// Subject of a loop of backups, with its destination.
pub(crate) enum BackupTarget {
    Swarm(Arc<dyn SwarmBackupDestination>),
    Volumes(Arc<dyn VolumeDestination>),
}

impl BackupTarget {
    /// Returns when the next backup begins.
    fn next_due_time(&self, world: &World) -> Option<Nanos> {
        match self {
            Self::Swarm(_) => backup::next_backup_at(world.cluster()?),
            Self::Volumes(_) => planner::next_volume_backup(world).map(|(at, _)| at),
        }
    }
}

/// A backup that is being written.
struct RunningBackup<'a> {
    /// Name of its file; for a volume, with the directory.
    name: String,
    /// Its record, without the outcome.
    record: RecordBackup,
    written: BoxFuture<'a, Result<CompletedBackup>>,
}

/// Connects the modules of this manager that a backup needs.
pub(crate) struct BackupScheduler {
    pub node_id: String,
    pub follow: Arc<dyn StateReader>,
    pub write: Arc<dyn StateWriter>,
    pub subject: BackupTarget,
}

impl BackupScheduler {
    /// Writes backups while this manager leads; ends with `shutdown`.
    pub async fn run(self, shutdown: CancellationToken) {
        let mut leadership = self.follow.leadership();
        let mut applied = self.follow.applied();
        let mut led = (0, Instant::now());
        loop {
            let now = leadership.borrow_and_update().clone();
            if led.0 != now.term {
                led = (now.term, Instant::now());
            }
            let begins_at = if now.is_self {
                self.subject.next_due_time(&self.follow.world())
            } else {
                None
            };
            let left = begins_at.map(|at| to_duration(at.saturating_sub(now_ns())));
            let mut pause = left.unwrap_or(PAUSE_MAX).min(PAUSE_MAX);
            // The leader before may still run the command after its copy.
            if matches!(self.subject, BackupTarget::Volumes(_)) {
                pause = pause.max(HANDOVER.saturating_sub(led.1.elapsed()));
            }
            if pause.is_zero() {
                let lost = leadership.wait_for(|next| !next.is_leader_in_term(now.term));
                let done = tokio::select! {
                    () = shutdown.cancelled() => return,
                    lost = lost => match lost {
                        Ok(_) => continue,
                        Err(_) => return,
                    },
                    done = self.run_due_backup(now.term) => done,
                };
                match done {
                    Ok(()) => continue,
                    Err(error) => {
                        tracing::warn!(%error, "failed to start or record a scheduled backup; will retry");
                        pause = RETRY;
                    }
                }
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                goes_on = wait_for_change(&mut applied, affects_schedule) => if !goes_on { return },
                changed = leadership.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Writes the backup that is due, and records its outcome.
    async fn run_due_backup(&self, term: u64) -> Result<()> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let world = self.follow.fresh_world(deadline).await?;
        let now = now_ns();
        let Some(begun) = self.start_due_backup(&world, term, now)? else {
            return Ok(());
        };
        drop(world);
        let name = begun.name;
        let outcome = match begun.written.await {
            Ok(CompletedBackup { bytes, warning }) => {
                tracing::info!(name, bytes, warning, "scheduled backup completed");
                BackupOutcome {
                    at_ns: now,
                    name,
                    bytes,
                    hint: truncate_text(&warning),
                    ..BackupOutcome::default()
                }
            }
            Err(error) => {
                tracing::warn!(%error, name, "scheduled backup failed");
                BackupOutcome {
                    at_ns: now_ns(),
                    error: truncate_text(&error.message),
                    hint: error.hint,
                    ..BackupOutcome::default()
                }
            }
        };
        let verb = Verb::RecordBackup(RecordBackup {
            node_id: self.node_id.clone(),
            outcome: Some(outcome),
            ..begun.record
        });
        let request = write_request_with_id(term, verb)?;
        let recorded = self.write.write(request, Instant::now() + WRITE_TIMEOUT);
        recorded.await.map(|_| ())
    }

    /// Begins the backup that is due; `None` if there is none.
    fn start_due_backup(
        &self,
        world: &Arc<World>,
        term: u64,
        now: Nanos,
    ) -> Result<Option<RunningBackup<'_>>> {
        let is_due = self
            .subject
            .next_due_time(world)
            .is_some_and(|at| at <= now);
        let Some(cluster) = world.cluster().filter(|_| is_due) else {
            return Ok(None);
        };
        let destination = match &self.subject {
            BackupTarget::Swarm(destination) => destination,
            BackupTarget::Volumes(destination) => {
                let due = volume_backups::next_due_backup(world, now);
                return Ok(due.map(|(copy, aliases, record)| RunningBackup {
                    name: Path::new(&copy.schedule.directory)
                        .join(&copy.name)
                        .display()
                        .to_string(),
                    record,
                    written: destination.write_with_aliases(copy, aliases),
                }));
            }
        };
        let schedule = backup::cluster_backup_schedule(cluster).cloned();
        let name = backup::file_name(cluster.id(), now);
        let backup = SwarmBackupJob {
            schedule: schedule.unwrap_or_default(),
            name: name.clone(),
            content: control::stream_backup(world.clone(), term, now)?.boxed(),
        };
        let written = tokio::time::timeout(TIMEOUT, destination.write(backup));
        Ok(Some(RunningBackup {
            name,
            record: RecordBackup {
                due_at_ns: cluster.backup.as_ref().map_or(0, |status| status.due_at_ns),
                ..RecordBackup::default()
            },
            written: Box::pin(async move {
                let bytes = written.await.map_err(|_| backup_timeout_error())??;
                let warning = String::new();
                Ok(CompletedBackup { bytes, warning })
            }),
        }))
    }
}

/// Whether the swarm's settings changed, or a volume's backup is requested.
fn affects_schedule(changed: &ObjectChange) -> bool {
    match changed {
        ObjectChange::Cluster(..) => true,
        ObjectChange::Service(_, Some(service)) => {
            let slots = service.volume_backups.iter().flat_map(|of| &of.slots);
            slots
                .flat_map(|slot| &slot.status)
                .any(BackupStatus::is_requested)
        }
        _ => false,
    }
}

/// Returns as much of a text as the state keeps.
fn truncate_text(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

fn backup_timeout_error() -> Error {
    let minutes = TIMEOUT.as_secs() / 60;
    Error::timeout(format!("the backup timed out after {minutes} minutes"))
        .hint("check whether the disk or the backup command is hanging on that host")
}

#[cfg(test)]
mod tests;
