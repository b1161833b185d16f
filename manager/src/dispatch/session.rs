//! One worker's session: a hello, then assignments down and statuses up.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skep_proto::transport::{Peer, PeerRole};
use skep_proto::v1::{
    Hello, LeaderMessage, NodeDescription, Notice, Role, TaskReport, WorkerMessage, leader_message,
    notice, worker_message,
};
use skep_proto::{Code, Error, Result};
use tokio::sync::mpsc;
use tonic::Streaming;

use super::description::completed;
use super::ending::Ending;
use super::gate::Place;
use super::outbox::{Outbox, Queued};
use super::pace::Pace;
use super::reign::Reign;
use super::roster::{Member, Session};
use super::{claim, rollback, statuses};
use crate::identity::wanted_role;
use crate::state::World;

/// Timeout for the worker's hello.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for sending the reason when a session ends.
const LAST_WORDS_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for committing a node's description.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between two descriptions of a node, once it has sent many without a pause.
const DESCRIBE_INTERVAL: Duration = Duration::from_secs(1);
const DESCRIBE_BURST: u32 = 30;
/// Timeout for committing a new session, which waits for all that began earlier.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs one worker's session from its first message to its last.
pub(super) async fn run(
    reign: Arc<Reign>,
    peer: Peer,
    addr: String,
    mut inbound: Streaming<WorkerMessage>,
    outbox: Outbox,
) {
    let ending = tokio::select! {
        biased;
        () = reign.token.cancelled() => Ending::NotLeader,
        ending = serve(&reign, &peer, addr, &mut inbound, &outbox) => ending,
    };
    if !matches!(ending, Ending::Denied(_)) {
        tracing::info!(node_id = peer.node_id, ?ending, "session ended");
    }
    let last_words = async {
        if ending == Ending::Removed {
            let notice = Notice {
                kind: notice::Kind::Removed.into(),
                role: Role::Worker.into(),
                ..Notice::default()
            };
            let message = LeaderMessage {
                term: reign.term,
                message: Some(leader_message::Message::Notice(notice)),
            };
            let _ = outbox
                .send(Ok(Queued::new(message, None, Vec::new())))
                .await;
        }
        if let Some(status) = ending.status(&reign.shared.leadership()) {
            let _ = outbox.send(Err(status)).await;
        }
    };
    let _ = tokio::time::timeout(LAST_WORDS_TIMEOUT, last_words).await;
}

async fn serve(
    reign: &Arc<Reign>,
    peer: &Peer,
    addr: String,
    inbound: &mut Streaming<WorkerMessage>,
    outbox: &Outbox,
) -> Ending {
    let hello = match tokio::time::timeout(HELLO_TIMEOUT, inbound.message()).await {
        Ok(Ok(Some(WorkerMessage {
            message: Some(worker_message::Message::Hello(hello)),
        }))) => hello,
        Ok(Ok(Some(_))) => {
            return Ending::Refused(Error::invalid("message", "a session must begin with a hello"));
        }
        Ok(Ok(None) | Err(_)) => return Ending::Gone,
        Err(_) => {
            return Ending::Refused(Error::new(
                Code::Timeout,
                format!("no hello within {HELLO_TIMEOUT:?}"),
            ));
        }
    };
    let member = reign
        .roster
        .member(&peer.node_id, reign.shared.clock.now_ns());
    if let Err(error) = claim::check(reign, (&peer.node_id, &member), &hello, &addr).await {
        return Ending::Denied(error);
    }
    let now_ns = reign.shared.clock.now_ns();
    let place = match reign.gate.enter(now_ns) {
        Ok(place) => place,
        Err(back_in) => {
            // A node that waits as told is not silent, so expect it only after twice the delay.
            let wait_ns = u64::try_from(back_in.as_nanos()).unwrap_or(u64::MAX);
            member.expect(now_ns.saturating_add(wait_ns.saturating_mul(2)));
            return Ending::Busy(back_in);
        }
    };
    let mut session = Session::new(
        reign.shared.next_serial(),
        addr,
        hello
            .description
            .clone()
            .map(|d| completed(&reign.shared.follow.world(), &peer.node_id, d)),
    );
    session.claim = (&hello).into();
    if let Some(role) = missed_role(&reign.shared.follow.world(), peer) {
        session.mailbox.renew(role);
    }
    let session = Arc::new(session);
    match member.open(&session, now_ns) {
        None => {
            return Ending::Refused(Error::new(
                Code::Exhausted,
                "this node is opening sessions too often: wait a few seconds",
            ));
        }
        Some(Some(older)) => older.end(Ending::Replaced),
        Some(None) => {}
    }
    member.touch(now_ns);
    let mut open = Open {
        reign,
        member: &member,
        session: &session,
        left: false,
    };
    let worker = Worker {
        reign,
        node_id: &peer.node_id,
        member: &member,
        session: &session,
        outbox,
    };
    let ending = tokio::select! {
        biased;
        ending = session.ended() => ending,
        ending = worker.converse(hello, inbound, place) => ending,
    };
    open.left = ending == Ending::Left;
    ending
}

/// Guard that removes the session from the registry of nodes on drop, whatever ended it.
struct Open<'a> {
    reign: &'a Arc<Reign>,
    member: &'a Member,
    session: &'a Session,
    left: bool,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        let now_ns = self.reign.shared.clock.now_ns();
        self.member.close(self.session, self.left, now_ns);
        self.session.end(Ending::Gone);
        self.reign.stirred.notify_one();
        self.reign.logs.refresh_all();
    }
}

/// An established session. [`super::outbound`] has the sending side.
pub(super) struct Worker<'a> {
    pub reign: &'a Arc<Reign>,
    pub node_id: &'a str,
    member: &'a Member,
    pub session: &'a Session,
    pub outbox: &'a Outbox,
}

impl Worker<'_> {
    async fn converse(
        &self,
        hello: Hello,
        inbound: &mut Streaming<WorkerMessage>,
        place: Place<'_>,
    ) -> Ending {
        if let Err(ending) = rollback::check(self.reign, self.node_id, &hello).await {
            return ending;
        }
        tracing::info!(
            node_id = self.node_id,
            version = hello.version,
            "session started"
        );
        let version = match self.announce(hello).await {
            Ok(version) => version,
            Err(error) => return Ending::Refused(error),
        };
        if !self.member.accept(self.session) {
            return Ending::Replaced;
        }
        drop(place);
        self.reign.roster.arrived(self.reign.shared.clock.now_ns());
        self.reign.stirred.notify_one();
        self.reign.logs.refresh_all();
        let (batches, waiting) = mpsc::channel(statuses::BATCHES_MAX);
        tokio::select! {
            ending = self.write(version) => ending,
            ending = self.read(inbound, batches) => ending,
            () = statuses::pump(self.reign, self.node_id, self.session, waiting) => Ending::Gone,
        }
    }

    /// Commits the node's description and the state of its tasks, and returns the state version
    /// that includes them.
    async fn announce(&self, hello: Hello) -> Result<u64> {
        let world = self.reign.shared.follow.world();
        let is_awaited = world.node(self.node_id).is_some_and(|n| n.is_awaited());
        self.session
            .rolled_back
            .store(is_awaited, Ordering::Relaxed);
        let newer = if is_awaited {
            statuses::newer(&world, &hello.tasks)
        } else {
            Vec::new()
        };
        let reports = statuses::admissible(&world, self.node_id, hello.tasks);
        let (ended, mut running): (Vec<_>, Vec<_>) =
            reports.into_iter().partition(statuses::is_ended);
        running.extend(newer);
        if is_awaited {
            // Adopts newer tasks first, because otherwise the ended ones in their slots are
            // replaced.
            let version = self.seen(running).await?;
            statuses::report_ended(self.reign, &world, self.node_id, ended).await?;
            return Ok(version);
        }
        statuses::report_ended(self.reign, &world, self.node_id, ended).await?;
        self.seen(running).await
    }

    /// Commits that the node is ready and runs these tasks. Returns the state version.
    async fn seen(&self, running: Vec<TaskReport>) -> Result<u64> {
        let verb = self.reign.node_seen(self.node_id, self.session, running);
        let response = self.reign.write(verb, ANNOUNCE_TIMEOUT).await?;
        Ok(response.version)
    }

    async fn read(
        &self,
        inbound: &mut Streaming<WorkerMessage>,
        batches: mpsc::Sender<skep_proto::v1::StatusBatch>,
    ) -> Ending {
        let mut pace = Pace::new(DESCRIBE_INTERVAL, DESCRIBE_BURST);
        loop {
            let received = tokio::select! {
                received = inbound.message() => received,
                () = self.session.redescribe.notified() => {
                    match self.seen(Vec::new()).await {
                        Ok(_) => continue,
                        Err(error) => return Ending::Refused(error),
                    }
                }
            };
            let message = match received {
                Ok(Some(message)) => message.message,
                Ok(None) | Err(_) => return Ending::Gone,
            };
            self.member.touch(self.reign.shared.clock.now_ns());
            match message {
                Some(worker_message::Message::Statuses(batch)) => {
                    // Stops reading while the queue is full, as backpressure on the worker.
                    let taken = batches.send(batch).await;
                    if taken.is_err() {
                        return Ending::Gone;
                    }
                }
                Some(worker_message::Message::Description(description)) => {
                    pace.turn().await;
                    if let Err(error) = self.describe(description).await {
                        return Ending::Refused(error);
                    }
                }
                Some(worker_message::Message::Goodbye(_)) => return Ending::Left,
                Some(worker_message::Message::Hello(_)) => {
                    return Ending::Refused(Error::invalid("message", "unexpected second hello in a session"));
                }
                Some(worker_message::Message::Network(report)) => {
                    self.reign.has_tables(self.node_id, report.revision);
                    self.session.reported(report);
                }
                Some(worker_message::Message::Load(batch)) => {
                    self.reign.measured(self.node_id, &batch);
                }
                Some(worker_message::Message::Held(held)) => self.reign.held(held),
                Some(worker_message::Message::Probe(probe)) => {
                    self.session.probed.send_replace(probe.number);
                }
                // Ignores an unknown message from a newer worker.
                None => {}
            }
        }
    }

    async fn describe(&self, description: NodeDescription) -> Result<()> {
        let world = self.reign.shared.follow.world();
        self.session
            .describe(completed(&world, self.node_id, description));
        let verb = self.reign.node_seen(self.node_id, self.session, Vec::new());
        self.reign.write(verb, DESCRIBE_TIMEOUT).await.map(|_| ())
    }
}

/// Returns the role that a node should have, if it calls with a certificate for the other. The state
/// does not show that: the node may have crashed before it saved the certificate that is recorded.
fn missed_role(world: &World, peer: &Peer) -> Option<Role> {
    let wanted = wanted_role(world.node(&peer.node_id)?);
    ((wanted == Role::Manager) != (peer.role == PeerRole::Manager)).then_some(wanted)
}
