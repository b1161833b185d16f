//! Heartbeats to the leader, from a separate thread and connection, so that neither a busy
//! runtime nor a full stream looks like a dead host. They are also the first to detect a silent
//! leader.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use skep_proto::clock::to_duration;
use skep_proto::transport::{ClientTlsMode, Credentials, dial};
use skep_proto::v1::Heartbeat;
use skep_proto::v1::dispatch_client::DispatchClient;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::task::AbortOnDropHandle;

use super::dialer;
use crate::clock::uptime_ns;
use crate::config::HeartbeatMode;
use crate::task::Lease;

/// Heartbeat periods without a reply after which a leader counts as silent.
const SILENT_PERIODS: u32 = 3;
/// Minimum time without a reply after which a leader counts as silent.
const SILENT_MIN: Duration = Duration::from_millis(1500);
/// Cap on the growth factor of the silence timeout.
const PATIENCE_MAX: u32 = 8;
/// If the silence timeout ends this much late, this worker itself was stalled, and replies may be
/// waiting unread.
const STALL: Duration = Duration::from_millis(250);
/// Minimum timeout for a leader's first reply, because very many workers may be calling it.
const FIRST_TIMEOUT: Duration = Duration::from_secs(6);
/// Shortest and longest heartbeat period, whatever a manager asks for.
const PERIOD: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(60));
/// Maximum unanswered heartbeats whose send times are kept.
const UNANSWERED_MAX: usize = 256;

/// Manager that receives heartbeats, and the period between them.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HeartbeatTarget {
    addr: String,
    period: Duration,
    session: u64,
}

fn clamp_period(period_ns: i64) -> Duration {
    to_duration(period_ns).clamp(PERIOD.0, PERIOD.1)
}

/// Sends heartbeats to one manager at a time, until it is dropped.
#[derive(Debug)]
pub struct HeartbeatSender {
    /// `None` with a thread, which ends by itself when its sender is gone.
    _task: Option<AbortOnDropHandle<()>>,
    target: watch::Sender<Option<HeartbeatTarget>>,
    lost: watch::Receiver<Option<(u64, String)>>,
    session: u64,
}

impl HeartbeatSender {
    /// Starts without a target. Every reply renews `lease`.
    #[allow(clippy::disallowed_methods, reason = "a simulation shares its runtime")]
    pub fn start(mode: HeartbeatMode, credentials: Credentials, lease: Arc<Lease>) -> Self {
        let (target, targets) = watch::channel(None);
        let (lost_sender, lost) = watch::channel(None);
        let run = run(credentials, lease, targets, lost_sender);
        let mut task = None;
        match mode {
            HeartbeatMode::SharedRuntime => task = Some(AbortOnDropHandle::new(tokio::spawn(run))),
            HeartbeatMode::OwnThread => {
                let thread = std::thread::Builder::new().name("heartbeats".into());
                let spawned = thread.spawn(move || {
                    let mut builder = tokio::runtime::Builder::new_current_thread();
                    match builder.enable_all().build() {
                        Ok(runtime) => runtime.block_on(run),
                        Err(error) => tracing::error!(%error, "cannot start the heartbeat runtime"),
                    }
                });
                if let Err(error) = spawned {
                    tracing::error!(%error, "cannot start the heartbeat thread");
                }
            }
        }
        Self {
            _task: task,
            target,
            lost,
            session: 0,
        }
    }

    /// Sends a heartbeat to the manager at `addr` every `period`. If it receives them already, the
    /// connection is kept, because the end of a session is no reason for a new handshake.
    pub fn set_target(&mut self, addr: &str, period: Duration) {
        let is_lost =
            matches!(&*self.lost.borrow(), Some((session, _)) if *session == self.session);
        let goes_on = |now: &HeartbeatTarget| now.addr == addr && !is_lost;
        if self.target.borrow().as_ref().is_some_and(goes_on) {
            return;
        }
        self.session += 1;
        self.target.send_replace(Some(HeartbeatTarget {
            addr: addr.to_owned(),
            period: period.clamp(PERIOD.0, PERIOD.1),
            session: self.session,
        }));
    }

    /// Sends no heartbeats until the next [`Self::set_target`].
    pub fn stop(&self) {
        self.target.send_replace(None);
    }

    /// Waits until the manager stops accepting heartbeats; returns why.
    pub async fn wait_until_leader_lost(&mut self) -> String {
        loop {
            if let Some((session, why)) = self.lost.borrow_and_update().clone()
                && session == self.session
            {
                return why;
            }
            if self.lost.changed().await.is_err() {
                return "heartbeats stopped".to_owned();
            }
        }
    }
}

/// Adaptive silence timeout for one leader: the factor doubles each time that the leader was
/// silent and turned out to be alive.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AdaptiveTimeout {
    addr: String,
    times: u32,
    was_silent: bool,
}

impl AdaptiveTimeout {
    fn for_leader(addr: &str) -> Self {
        Self {
            addr: addr.to_owned(),
            times: 1,
            was_silent: false,
        }
    }

    /// Handles the first reply on a connection: doubles the timeout if the leader was silent
    /// before.
    fn record_response(&mut self) {
        if std::mem::take(&mut self.was_silent) {
            self.times = (self.times * 2).min(PATIENCE_MAX);
        }
    }

    /// Returns the time without a reply after which the leader counts as lost.
    fn current_timeout(&self, every: Duration) -> Duration {
        (every * SILENT_PERIODS).max(SILENT_MIN) * self.times
    }
}

async fn run(
    credentials: Credentials,
    lease: Arc<Lease>,
    mut targets: watch::Receiver<Option<HeartbeatTarget>>,
    lost: watch::Sender<Option<(u64, String)>>,
) {
    let mut patience = AdaptiveTimeout::for_leader("");
    loop {
        let target = targets.borrow_and_update().clone();
        let Some(target) = target else {
            if targets.changed().await.is_err() {
                return;
            }
            continue;
        };
        if patience.addr != target.addr {
            patience = AdaptiveTimeout::for_leader(&target.addr);
        }
        tokio::select! {
            why = send_heartbeats(&credentials, &lease, &target, &mut patience) => {
                lost.send_replace(Some((target.session, why)));
                // The session ends, and the next one sets another target.
                if targets.changed().await.is_err() {
                    return;
                }
            }
            changed = targets.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends heartbeats until the manager stops accepting them; returns why. A connection that breaks
/// once is replaced, because that alone is no reason to look for another leader.
async fn send_heartbeats(
    credentials: &Credentials,
    lease: &Lease,
    target: &HeartbeatTarget,
    patience: &mut AdaptiveTimeout,
) -> String {
    let mut sequence = 0;
    let mut failures = 0;
    loop {
        let before = sequence;
        let error = run_heartbeat_stream(credentials, lease, target, &mut sequence, patience).await;
        if sequence > before + 2 {
            failures = 0;
        }
        failures += 1;
        if failures >= 2 {
            return error;
        }
        tracing::debug!(%error, "the heartbeat stream was interrupted");
    }
}

async fn run_heartbeat_stream(
    credentials: &Credentials,
    lease: &Lease,
    target: &HeartbeatTarget,
    sequence: &mut u64,
    patience: &mut AdaptiveTimeout,
) -> String {
    let trust = ClientTlsMode::Credentials(credentials.clone());
    // A leader that has just opened a session is alive, and may have many to open; one that
    // fell silent may hang, and gets a shorter timeout.
    let mut options = dialer::dial_options();
    let mut first = FIRST_TIMEOUT.max(patience.current_timeout(target.period));
    if *sequence > 0 {
        first = patience.current_timeout(target.period);
        options.handshake_timeout = Some(first);
    }
    let channel = match dial(&target.addr, &trust, &options).await {
        Ok(channel) => channel,
        Err(error) => return error.to_string(),
    };
    let (beats, stream) = mpsc::channel(4);
    // The manager may answer the call only after the first heartbeat.
    *sequence += 1;
    let mut unanswered = VecDeque::from([(*sequence, uptime_ns())]);
    let _ = beats.try_send(Heartbeat {
        sequence: *sequence,
    });
    let mut client = DispatchClient::new(channel);
    let call = client.heartbeats(ReceiverStream::new(stream));
    let mut replies = match tokio::time::timeout(first, call).await {
        Ok(Ok(replies)) => replies.into_inner(),
        Ok(Err(status)) => return skep_proto::Error::from(status).to_string(),
        Err(_) => return format!("no heartbeat response for {first:?}"),
    };
    patience.record_response();
    let mut every = target.period;
    let mut ticks = new_ticker(every);
    let mut last = Instant::now();
    loop {
        let silent = patience.current_timeout(every);
        tokio::select! {
            // Reads waiting replies before checking the timeout.
            biased;
            reply = replies.message() => match reply {
                Ok(Some(reply)) => {
                    last = Instant::now();
                    while let Some(&(sent, at_ns)) = unanswered.front()
                        && sent <= reply.sequence
                    {
                        lease.renew(at_ns);
                        unanswered.pop_front();
                    }
                    if reply.period_ns > 0 && clamp_period(reply.period_ns) != every {
                        every = clamp_period(reply.period_ns);
                        ticks = new_ticker(every);
                    }
                }
                Ok(None) => return "the manager closed the heartbeat stream".to_owned(),
                Err(status) => return skep_proto::Error::from(status).to_string(),
            },
            _ = ticks.tick() => {
                *sequence += 1;
                if unanswered.len() < UNANSWERED_MAX {
                    unanswered.push_back((*sequence, uptime_ns()));
                }
                if let Err(mpsc::error::TrySendError::Closed(_)) =
                    beats.try_send(Heartbeat { sequence: *sequence })
                {
                    return "the manager closed the heartbeat stream".to_owned();
                }
            }
            () = tokio::time::sleep_until(last + silent) => {
                if last.elapsed() > silent + STALL {
                    last = Instant::now();
                    continue;
                }
                patience.was_silent = true;
                return format!("no heartbeat response for {silent:?}");
            }
        }
    }
}

fn new_ticker(every: Duration) -> tokio::time::Interval {
    let mut ticks = tokio::time::interval_at(Instant::now() + every, every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_timeout_grows_after_a_false_alarm() {
        let every = Duration::from_millis(100);
        let mut patience = AdaptiveTimeout::for_leader("a:1");
        assert_eq!(patience.current_timeout(every), SILENT_MIN);
        patience.record_response();
        assert_eq!(
            patience.current_timeout(every),
            SILENT_MIN,
            "it was not silent"
        );
        patience.was_silent = true;
        assert_eq!(
            patience.current_timeout(every),
            SILENT_MIN,
            "it has yet to answer"
        );
        patience.record_response();
        assert_eq!(patience.current_timeout(every), SILENT_MIN * 2);
        for _ in 0..9 {
            patience.was_silent = true;
            patience.record_response();
        }
        assert_eq!(patience.current_timeout(every), SILENT_MIN * PATIENCE_MAX);
        let slow = Duration::from_secs(2);
        assert_eq!(
            AdaptiveTimeout::for_leader("a:1").current_timeout(slow),
            slow * SILENT_PERIODS
        );
    }
}
