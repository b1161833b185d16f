//! Decides that a service may scale to zero: nobody has connected for a while, and after it was
//! closed to new connections no host has found an open one.

use skep_proto::v1::Scaling;

use super::ServiceLoadMetrics;
use crate::state::service::scaling::{SCALE_IDLE_NS_DEFAULT, SCALE_WAKE_TIMEOUT_NS_DEFAULT};
use crate::state::{Nanos, SECOND_NS};
use crate::text::format_duration;

/// Time after which a service is reopened if hosts have not confirmed that it is unused. A busy host
/// counts its connections once a minute.
const CLOSING_NS_MAX: Nanos = 150 * SECOND_NS;

/// Result of all hosts' counts of the connections to a service, in monotonic time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConnectionActivity {
    /// Time of the newest count that found the service in use; 0 if none did.
    pub used_at: Nanos,
    /// Time of the oldest of the hosts' newest counts; 0 if one has not counted yet.
    pub counted_at: Nanos,
    /// Whether a host still forwarded new connections to the tasks when it counted.
    pub is_forwarded: bool,
}

/// Next step for a service that is closing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScaleToZeroStep {
    /// Not every host has counted yet.
    Wait,
    /// The service is used after all, or that cannot be ruled out.
    Reopen,
    /// The tasks may stop, for this cause.
    Sleep(String),
}

/// Progress of a service towards zero.
#[derive(Debug, Default)]
pub struct IdleTracker {
    /// Start of the period in which nobody has used the service, if there is one.
    since: Option<Nanos>,
    /// Newest evidence; without any, the figures are taken to be current.
    pub evidence: Option<ConnectionActivity>,
    closed: Option<ScaleToZeroState>,
}

#[derive(Debug)]
struct ScaleToZeroState {
    at: Nanos,
    /// Start of the idle period that led to it.
    idle_since: Nanos,
    cause: String,
}

impl IdleTracker {
    /// Returns why the service may be closed; `None` while it may be in use, or has no task.
    pub fn scale_to_zero_reason(
        &mut self,
        rule: &Scaling,
        metrics: &ServiceLoadMetrics,
        current: u64,
        at: Nanos,
    ) -> Option<String> {
        self.closed = None;
        // If the number of connections is unknown, clients may be connected.
        let is_in_use =
            metrics.connections.is_none_or(|open| open > 0.0) || metrics.new_connections > 0.0;
        // While the Prometheus query asks for tasks, the first one would be started again at once.
        let is_asked_for = rule.prometheus.is_some() && metrics.prometheus.is_none_or(|n| n > 0.0);
        if current == 0 || is_in_use || is_asked_for {
            self.since = None;
            return None;
        }
        let (used_at, counted_at) = self.evidence.map_or((0, at), |e| (e.used_at, e.counted_at));
        let since = *self.since.insert(self.since.unwrap_or(at).max(used_at));
        let mut limit_ns = rule.idle_ns.unwrap_or(SCALE_IDLE_NS_DEFAULT);
        if !metrics.tasks.iter().any(|task| task.is_ready) {
            // Clients may still be waiting for the first task.
            let timeout_ns = rule.wake_timeout_ns;
            limit_ns = limit_ns.max(timeout_ns.unwrap_or(SCALE_WAKE_TIMEOUT_NS_DEFAULT));
        }
        let is_over = counted_at.saturating_sub(since) >= limit_ns;
        is_over.then(|| format!("no client has connected for {}", format_duration(limit_ns)))
    }

    /// Records that the service is being closed. If it is reopened, a new idle period begins.
    pub fn begin_scale_to_zero(&mut self, cause: String, at: Nanos) {
        self.closed = self.since.take().map(|idle_since| ScaleToZeroState {
            at,
            idle_since,
            cause,
        });
    }

    /// Returns the next step for a service that is closing.
    pub fn next_scale_to_zero_step(&self, at: Nanos) -> ScaleToZeroStep {
        // Another leader has closed it.
        let (Some(closed), Some(evidence)) = (&self.closed, self.evidence) else {
            return ScaleToZeroStep::Reopen;
        };
        if evidence.used_at > closed.idle_since || at.saturating_sub(closed.at) > CLOSING_NS_MAX {
            ScaleToZeroStep::Reopen
        } else if evidence.counted_at >= closed.at && !evidence.is_forwarded {
            ScaleToZeroStep::Sleep(closed.cause.clone())
        } else {
            ScaleToZeroStep::Wait
        }
    }
}
