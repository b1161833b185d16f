//! Live progress of one round of a drill, for display.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::load::{CallSample, Client};

/// Progress of one round of a drill; clones share its state.
#[derive(Debug, Clone, Default)]
pub struct Progress(Arc<Mutex<ProgressState>>);

#[derive(Debug, Default)]
struct ProgressState {
    clients: Vec<Client>,
    samples: Arc<Mutex<Vec<CallSample>>>,
    ended_at: Option<Instant>,
}

impl Progress {
    /// Sets the clients, and the log to which they append their calls.
    pub(super) fn start_round(&self, clients: Vec<Client>, samples: Arc<Mutex<Vec<CallSample>>>) {
        let mut state = self.0.lock();
        state.clients = clients;
        state.samples = samples;
    }

    /// Sets the time of the leader's failure.
    pub(super) fn set_leader_failure_time(&self, at: Instant) {
        self.0.lock().ended_at = Some(at);
    }

    /// Returns the clients by number; none before the load has started.
    pub fn clients(&self) -> Vec<Client> {
        self.0.lock().clients.clone()
    }

    /// Returns when the leader failed.
    pub fn leader_failed_at(&self) -> Option<Instant> {
        self.0.lock().ended_at
    }

    /// Returns the calls that ended after the first `seen` ones.
    pub fn samples(&self, seen: usize) -> Vec<CallSample> {
        let samples = self.0.lock().samples.clone();
        let samples = samples.lock();
        samples.get(seen..).unwrap_or_default().to_vec()
    }
}
