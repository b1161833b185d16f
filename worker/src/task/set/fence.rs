//! Fencing in the event loop: watches the lease while a task depends on it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skep_proto::clock::now_ns;
use skep_proto::companions;
use skep_proto::host;
use tokio::task::JoinHandle;

use super::TaskLoop;
use crate::runtime::Runtime;
use crate::task::Lease;

/// Interval at which the lease is checked and saved. One timer for its end would be late after a
/// suspend, which timers do not count.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The lease, and the containers that depend on it.
pub(super) struct FencingMonitor {
    lease: Arc<Lease>,
    guarded: BTreeSet<String>,
    saving: Option<JoinHandle<()>>,
}

impl FencingMonitor {
    pub(super) fn new(lease: Arc<Lease>) -> Self {
        Self {
            lease,
            guarded: BTreeSet::new(),
            saving: None,
        }
    }

    /// Whether a container depends on the lease.
    pub(super) fn has_lease_dependents(&self) -> bool {
        !self.guarded.is_empty()
    }
}

impl<R: Runtime> TaskLoop<R> {
    /// Fences the container if the lease has lapsed for it. Called before each of its steps.
    pub(super) fn fence_if_lease_expired(&mut self, id: &str) {
        let Some(after_ns) = self.fencing_timeout_ns(id) else {
            return;
        };
        self.fence.guarded.insert(id.to_owned());
        if self.fence.lease.has_expired(after_ns) {
            // The managers wait for the grace period of the main container.
            let main = self
                .entries
                .get(companions::split_container_reference(id).0);
            let grace_ns = main.map_or(i64::MAX, |main| main.machine.grace_period_ns());
            if let Some(entry) = self.entries.get_mut(id) {
                entry.machine.fence(grace_ns, now_ns());
            }
        }
    }

    /// Saves the lease, and returns the containers for which it has lapsed.
    pub(super) fn save_lease_and_take_expired(&mut self) -> Vec<String> {
        let lease = self.fence.lease.clone();
        let mut lapsed = Vec::new();
        for id in std::mem::take(&mut self.fence.guarded) {
            match self.fencing_timeout_ns(&id) {
                Some(after_ns) if lease.has_expired(after_ns) => lapsed.push(id),
                Some(_) => {
                    self.fence.guarded.insert(id);
                }
                None => {}
            }
        }
        let saving = self.fence.saving.as_ref();
        if saving.is_none_or(JoinHandle::is_finished) {
            self.fence.saving = Some(host::spawn_blocking(move || {
                if let Err(error) = lease.save() {
                    tracing::debug!(%error, "cannot save the time of the last heartbeat");
                }
            }));
        }
        lapsed
    }

    /// Whether the container depends on the lease, and that has lapsed.
    pub(super) fn has_lease_expired(&self, id: &str) -> bool {
        self.fencing_timeout_ns(id)
            .is_some_and(|after_ns| self.fence.lease.has_expired(after_ns))
    }

    fn fencing_timeout_ns(&self, id: &str) -> Option<i64> {
        self.entries.get(id)?.machine.fencing_timeout_ns()
    }
}
