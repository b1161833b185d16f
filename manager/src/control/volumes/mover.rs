//! The leader's work on the data of volumes: copies them for moves, and deletes discarded copies.
//!
//! Level-triggered: the state says what is to be done, and the planner decides what follows from it.
//! A new leader therefore continues where the last one was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use skep_core::state::{ObjectChange, World};
use skep_core::{level, resolve};
use skep_proto::v1::reach::What;
use skep_proto::v1::report_volume::Event;
use skep_proto::v1::volume_copy::State;
use skep_proto::v1::volume_move::Stage;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{NodeState, RaiseLevel, RemoveVolume, ReportVolume, VolumeMove};
use skep_proto::{Code, Error, Result};
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::copy::VolumeCopier;
use super::node_stream::VolumeStream;
use super::{WRITE_TIMEOUT, commit_write, list_node_volumes};
use crate::control::dependencies::ControlDependencies;
use crate::seam::wait_for_change;

/// Maximum moves that copy at a time while their tasks run, and maximum deletions at a time.
const AT_ONCE: usize = 4;
/// Maximum passes while the tasks run, and the duration of one after which the next would hardly find
/// less to copy.
const PASSES_MAX: usize = 4;
const SHORT_PASS: Duration = Duration::from_secs(3);
/// Interval of further passes while a move waits for its turn.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which the bytes of a move are recorded.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a node to delete a copy.
pub(super) const DELETE_TIMEOUT: Duration = Duration::from_secs(150);
/// Pause before a step is tried again; that of a deletion doubles up to the maximum.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Interval at which a move looks whether its tasks have stopped. Each look adds to their downtime.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval at which a state without volumes is checked for services that need them.
const LEVEL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum VolumeJob {
    /// Carries out the move with this id; `volume` is its first.
    Move {
        volume: String,
        id: String,
    },
    Delete {
        volume: String,
        node_id: String,
    },
}

/// Returns the work that the state asks for.
fn pending_jobs(world: &World) -> BTreeSet<VolumeJob> {
    let mut jobs = BTreeSet::new();
    for volume in world.volumes_with_pending_work() {
        let moving = volume.active_move().filter(|m| m.stage() < Stage::Starting);
        jobs.extend(moving.and_then(|moving| {
            let (volume, id) = (moving.volumes.first()?.clone(), moving.id.clone());
            Some(VolumeJob::Move { volume, id })
        }));
        let discarded = volume.copies.iter().filter(|copy| {
            let node = world.node(&copy.node_id);
            copy.state() == State::Discarded && node.is_some_and(|n| n.state() == NodeState::Ready)
        });
        jobs.extend(discarded.map(|copy| VolumeJob::Delete {
            volume: volume.name.clone(),
            node_id: copy.node_id.clone(),
        }));
    }
    jobs
}

/// Does the work while this manager leads; ends with the manager.
pub(in crate::control) async fn run_volume_jobs(parts: Arc<ControlDependencies>) {
    let mut leadership = parts.follow.leadership();
    let mut applied = parts.follow.applied();
    let copies = Arc::new(Semaphore::new(AT_ONCE));
    let deletions = Arc::new(Semaphore::new(AT_ONCE));
    let mut running: BTreeMap<VolumeJob, AbortOnDropHandle<()>> = BTreeMap::new();
    loop {
        let leads = leadership.borrow_and_update().is_self;
        let world = parts.follow.world();
        let wanted = if leads {
            pending_jobs(&world)
        } else {
            BTreeSet::new()
        };
        running.retain(|job, task| wanted.contains(job) && !task.is_finished());
        for job in wanted {
            running.entry(job.clone()).or_insert_with(|| {
                let (parts, copies, deletions) = (parts.clone(), copies.clone(), deletions.clone());
                AbortOnDropHandle::new(tokio::spawn(async move {
                    match job {
                        VolumeJob::Move { volume, id } => {
                            run_volume_move(&parts, &copies, &volume, &id).await
                        }
                        VolumeJob::Delete { volume, node_id } => {
                            delete_discarded_copy(&parts, &deletions, &volume, &node_id).await
                        }
                    }
                }))
            });
        }
        let is_behind = leads && !world.supports_volumes();
        if is_behind {
            raise_schema_level_if_needed(&parts, &world).await;
        }
        drop(world);
        tokio::select! {
            () = parts.shutdown.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            open = wait_for_change(&mut applied, affects_volumes), if leads => if !open { return },
            () = sleep(LEVEL_INTERVAL), if is_behind || !running.is_empty() => {}
        }
        if !leads {
            applied = applied.resubscribe();
        }
    }
}

/// Whether a change may affect moves and deletions.
pub(super) fn affects_volumes(changed: &ObjectChange) -> bool {
    matches!(changed, ObjectChange::Volume(..) | ObjectChange::Node(..))
}

/// Raises the state's level once a service mounts a named volume or a deployer exists, and every manager
/// knows the level. The planner then adopts the volumes, and nodes report what their hosts use.
async fn raise_schema_level_if_needed(parts: &ControlDependencies, world: &World) {
    let Some(level) = world
        .schema_level_needed_for_volumes()
        .or(world.schema_level_needed_for_owners())
    else {
        return;
    };
    if level::outdated_managers(world, &parts.follow.levels(), level).is_empty() {
        match commit_write(parts, Verb::RaiseLevel(RaiseLevel { level })).await {
            Ok(()) => tracing::info!(
                level,
                "upgraded the state schema to track volumes and their owners"
            ),
            Err(error) => tracing::warn!(%error, level, "cannot upgrade the state schema"),
        }
    }
}

/// Deletes a discarded copy. Tries again for as long as a container holds it.
async fn delete_discarded_copy(
    parts: &ControlDependencies,
    permits: &Semaphore,
    name: &str,
    node_id: &str,
) {
    let attempt = || async {
        let _permit = permits.acquire().await;
        // A leader that was deposed must not delete a copy that has become current since.
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let world = parts.follow.fresh_world(deadline).await?;
        let copy = world.volume(name).and_then(|v| v.copy_on_node(node_id));
        if copy.is_none_or(|copy| copy.state() != State::Discarded) {
            return Ok(());
        }
        let remove = RemoveVolume {
            name: name.to_owned(),
            force: true,
        };
        let mut line = VolumeStream::open(parts, node_id, What::RemoveVolume(remove)).await?;
        while line.from.next(DELETE_TIMEOUT).await?.is_some() {}
        super::record_volume_copy_deleted(parts, name, node_id).await
    };
    let mut pause = RETRY_PAUSE;
    while let Err(error) = attempt().await {
        if pause == RETRY_PAUSE_MAX {
            tracing::warn!(%error, volume = name, node_id, "cannot delete a discarded copy of a volume");
        }
        sleep(pause).await;
        pause = (pause * 2).min(RETRY_PAUSE_MAX);
    }
}

/// Copies the volumes of a move until the target has everything, or the move has failed.
async fn run_volume_move(parts: &ControlDependencies, permits: &Semaphore, volume: &str, id: &str) {
    let world = parts.follow.world();
    let Some(state) = world.volume(volume).and_then(|v| v.active_move()).cloned() else {
        return;
    };
    let from = world.node(&state.from_node_id);
    let Some((from, to)) = from.zip(world.node(&state.to_node_id)) else {
        return;
    };
    tracing::info!(
        volume,
        from = from.hostname(),
        to = to.hostname(),
        "moving a volume"
    );
    let mover = VolumeMover {
        copier: VolumeCopier::new(parts, id, from.clone(), to.clone(), state.bytes),
        parts,
        volume,
        state,
    };
    drop(world);
    let failed = tokio::select! {
        done = mover.run(permits) => done.err(),
        () = mover.record_progress() => None,
    };
    if let Some(error) = failed {
        tracing::warn!(%error, volume, "volume move failed");
        // If this is lost, the move is tried again.
        let _ = mover.report_event(Event::Failed, error.message).await;
    }
}

struct VolumeMover<'a> {
    parts: &'a ControlDependencies,
    volume: &'a str,
    /// The move as it was when this leader took it up.
    state: VolumeMove,
    copier: VolumeCopier<'a>,
}

impl VolumeMover<'_> {
    fn stage(&self) -> Option<Stage> {
        let world = self.parts.follow.world();
        let moving = world.volume(self.volume)?.active_move()?;
        (moving.id == self.state.id).then(|| moving.stage())
    }

    async fn run(&self, permits: &Semaphore) -> Result<()> {
        let mut copied_at: Option<Instant> = None;
        loop {
            match self.stage() {
                Some(Stage::Copying) => {
                    if copied_at.is_none_or(|at| at.elapsed() > REFRESH_INTERVAL) {
                        let _permit = permits.acquire().await;
                        self.reserve_volumes_on_target().await?;
                        self.precopy_live_volumes().await?;
                        copied_at = Some(Instant::now());
                    }
                    self.report_event(Event::Copied, String::new()).await?;
                    if self.stage() == Some(Stage::Copying) {
                        sleep(RETRY_PAUSE).await;
                    }
                }
                Some(Stage::Stopping) => sleep(STOP_POLL_INTERVAL).await,
                Some(Stage::Finishing) => {
                    self.copier.copy_all(&self.state.volumes, true).await?;
                    return self.report_event(Event::Finished, String::new()).await;
                }
                _ => return Ok(()),
            }
        }
    }

    /// Records the target's copies as this move's, once it is certain that they replace nothing: those
    /// of a move that fails are deleted.
    async fn reserve_volumes_on_target(&self) -> Result<()> {
        let deadline = Instant::now() + DELETE_TIMEOUT;
        for name in &self.state.volumes {
            while let Err(error) = self.check_no_conflict_on_target(name).await {
                if !error.is_retryable() || Instant::now() > deadline {
                    return Err(error);
                }
                sleep(RETRY_PAUSE).await;
            }
        }
        self.report_event(Event::Began, String::new()).await
    }

    async fn check_no_conflict_on_target(&self, name: &str) -> Result<()> {
        let world = self.parts.follow.world();
        let target = resolve::node(&world, &self.state.to_node_id)?;
        let host = resolve::node_name(target);
        let volume = world.volume(name);
        let copy = volume.and_then(|v| v.copy_on_node(&self.state.to_node_id));
        match copy.map(|copy| copy.state()) {
            Some(State::Incoming) => return Ok(()),
            Some(State::Discarded) => {
                let text = format!(
                    "an earlier copy of volume {name} on node {host} is still being deleted"
                );
                return Err(Error::unavailable(text));
            }
            _ => {}
        }
        let found = list_node_volumes(self.parts, target, name, false).await?;
        if found.is_empty() {
            return Ok(());
        }
        Err(Error::precondition(format!(
            "{host} already has a different volume named {name}; if it is not needed, remove it \
             with `skep volume rm {host}/{name}`"
        )))
    }

    async fn precopy_live_volumes(&self) -> Result<()> {
        // Without a task, the last pass has little to add to the first.
        let has_task = !self.state.task.is_empty();
        let passes = if has_task { PASSES_MAX } else { 1 };
        for _ in 0..passes {
            let began = Instant::now();
            self.copier.copy_all(&self.state.volumes, false).await?;
            if began.elapsed() < SHORT_PASS {
                break;
            }
        }
        Ok(())
    }

    async fn record_progress(&self) {
        let mut recorded = self.state.bytes;
        loop {
            sleep(PROGRESS_INTERVAL).await;
            let sent = self.copier.sent.load(Ordering::Relaxed);
            if sent != recorded
                && self
                    .report_event(Event::Progress, String::new())
                    .await
                    .is_ok()
            {
                recorded = sent;
            }
        }
    }

    /// Records an event. Tries again while the outcome is unknown, because a repetition is harmless.
    async fn report_event(&self, event: Event, error: String) -> Result<()> {
        let report = ReportVolume {
            name: self.volume.to_owned(),
            event: event.into(),
            move_id: self.state.id.clone(),
            bytes: self.copier.sent.load(Ordering::Relaxed),
            error,
            ..ReportVolume::default()
        };
        loop {
            match commit_write(self.parts, Verb::ReportVolume(report.clone())).await {
                Err(error) if error.code() == Code::Timeout => {}
                written => return written,
            }
        }
    }
}
