//! This process's claim to be the node, which a leader refuses if another host has the same identity.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use skep_proto::clock::to_nanos;
use skep_proto::v1::{Assignments, Hello};
use tokio::time::Instant;

use super::Session;
use crate::runtime::Runtime;
use crate::store::KnownManagers;

/// Error of a host that was refused.
pub(super) const DUPLICATE: &str = "another host has the same identity (a cloned machine, for \
     example) and holds this node's session, so this host runs no tasks. To make this host a \
     separate node, run skep swarm leave, then join again. To replace the other host, stop its \
     daemon, then restart the daemon here";

/// Identity and history of this process, as leaders are told.
#[derive(Debug)]
pub struct IdentityClaim {
    instance: u64,
    began: Instant,
    /// Whether a leader has refused this process in favour of another.
    pub(super) is_refused: AtomicBool,
    /// Revision of the last assignments.
    pub(super) revision: AtomicU64,
}

impl IdentityClaim {
    pub fn new() -> Self {
        Self {
            instance: rand::random::<u64>().max(1),
            began: Instant::now(),
            is_refused: AtomicBool::new(false),
            revision: AtomicU64::new(0),
        }
    }

    /// Returns a hello with the fields about this process.
    pub(super) fn to_hello_message(&self) -> Hello {
        Hello {
            instance: self.instance,
            age_ns: to_nanos(self.began.elapsed()),
            duplicate: self.is_refused.load(Ordering::Relaxed),
            revision: self.revision.load(Ordering::Relaxed),
            ..Hello::default()
        }
    }
}

impl<R: Runtime> Session<R> {
    /// Removes all tasks after the first refusal, because they are the other host's.
    pub(super) async fn drop_tasks_on_duplicate_node_id(&self, known: &mut KnownManagers) {
        if self.claim.is_refused.swap(true, Ordering::Relaxed) {
            return;
        }
        tracing::error!("{DUPLICATE}");
        known.kept.clear();
        self.save_managers(known);
        let none = Assignments {
            full: true,
            ..Assignments::default()
        };
        self.files.apply_assignments(&none);
        self.tasks.apply_assignments(none, Vec::new()).await;
    }
}
