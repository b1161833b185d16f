//! Outages of the engine in the event loop: after a grace period, tasks that do not run are given up.

use std::time::Duration;

use skep_proto::clock::now_ns;
use skep_proto::companions;
use skep_proto::v1::TaskState;
use tokio::sync::watch;
use tokio::time::Instant;

use super::TaskLoop;
use crate::runtime::Runtime;

/// Interval at which the processes of tasks are checked during an outage.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time that an engine which does not answer gets to come back, as from a restart.
pub(super) const GRACE: Duration = Duration::from_secs(5);
/// Grace period of an engine that answers pings but lists no containers. It may only be busy.
pub(super) const BUSY_GRACE: Duration = Duration::from_secs(60);

impl<R: Runtime> TaskLoop<R> {
    /// Subscribes to the time at which a task last failed to start for lack of disk space.
    pub fn watch_disk_full(&self) -> watch::Receiver<Option<Instant>> {
        self.no_space.subscribe()
    }

    /// Records a failure of the engine; tasks are given up if it lasts for `grace`.
    pub(super) fn on_engine_down(&mut self, error: String, grace: Duration) {
        let at = Instant::now() + grace;
        self.give_up_at = Some(self.give_up_at.map_or(at, |earlier| earlier.min(at)));
        self.engine_error.send_replace(error);
    }

    /// Ends an outage, and has every container inspected.
    pub(super) fn on_engine_up(&mut self) {
        self.give_up_at = None;
        self.engine_error.send_replace(String::new());
        for entry in self.entries.values_mut() {
            entry.machine.on_engine_up();
        }
    }

    /// Kills fenced containers, and after the grace period ends the tasks that do not run. Returns the
    /// containers to step.
    pub(super) fn enforce_outage_deadlines(&mut self) -> Vec<String> {
        let is_over = self.give_up_at.is_some_and(|at| at <= Instant::now());
        let why = self.engine_error.borrow().clone();
        let ids = self.all_container_ids();
        for id in &ids {
            // Companions follow their main container, which sorts before them.
            let (task_id, companion) = companions::split_container_reference(id);
            let main = self.entries.get(task_id).filter(|_| !companion.is_empty());
            let stays = main.is_some_and(|m| m.machine.status().state() <= TaskState::Running);
            let has_lapsed = self.has_lease_expired(id);
            let Some(entry) = self.entries.get_mut(id) else {
                continue;
            };
            let mut is_alive = None;
            if let Some((container, pid)) = entry.machine.container_id_and_pid() {
                if has_lapsed || entry.machine.is_fenced() {
                    self.runtime.kill(container, pid);
                }
                is_alive = self.runtime.is_alive(container, pid);
            }
            if is_over && !stays {
                entry
                    .machine
                    .abandon_during_engine_outage(is_alive, &why, now_ns());
            }
        }
        ids
    }
}
