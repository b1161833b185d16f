//! Decides which of two processes with one node's identity has the session, as when a host was
//! cloned.
//!
//! Invariant: a process is refused only after the other has answered a probe that was sent later than
//! its hello. So a daemon that restarted, or a host that rebooted or moved, is never refused.

use std::time::Duration;

use skep_proto::clock::to_duration;
use skep_proto::v1::Hello;
use skep_proto::{Code, Error};

use super::leadership_term::LeadershipTerm;
use super::node_registry::{NodeEntry, Session};

/// Timeout for the answer to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum sessions that are probed for one hello; their holder may reconnect meanwhile.
const PROBES_MAX: usize = 3;
/// A session that is younger than this may only have won the race to a new leader.
const RACE: Duration = Duration::from_secs(30);
/// Smallest difference between the ages of two processes that tells which is older.
const AGE_MARGIN: Duration = Duration::from_secs(1);
/// Time after its last call for which a refused host is reported.
const REPORTED_FOR: Duration = Duration::from_secs(15);

/// The process behind a session.
#[derive(Debug, Clone, Copy, Default)]
pub struct WorkerProcessIdentity {
    /// Random id of the process; 0: unknown.
    instance: u64,
    /// Age of the process at its hello.
    age: Duration,
}

impl From<&Hello> for WorkerProcessIdentity {
    fn from(hello: &Hello) -> Self {
        Self {
            instance: hello.instance,
            age: to_duration(hello.age_ns),
        }
    }
}

/// Last call of a host that was refused.
#[derive(Debug, Clone)]
pub struct DuplicateHost {
    addr: String,
    seen_ns: u64,
}

impl DuplicateHost {
    fn is_recent(&self, now_ns: u64) -> bool {
        Duration::from_nanos(now_ns.saturating_sub(self.seen_ns)) < REPORTED_FOR
    }

    /// Returns the node's status message while the refused host keeps calling.
    pub fn status_warning(&self, now_ns: u64) -> Option<String> {
        let addr = &self.addr;
        self.is_recent(now_ns).then(|| {
            format!("a second host, at {addr}, has the same identity (a clone?) and was rejected")
        })
    }
}

/// Checks that the sender of `hello`, at `addr`, may replace the node's session.
pub(super) async fn check_session_takeover(
    term: &LeadershipTerm,
    (node_id, member): (&str, &NodeEntry),
    hello: &Hello,
    addr: &str,
) -> Result<(), Error> {
    if hello.duplicate {
        record_duplicate_host(term, node_id, member, addr);
        return Err(duplicate_host_error(node_id));
    }
    for _ in 0..PROBES_MAX {
        let holder = member.session();
        let Some(holder) =
            holder.filter(|holder| may_be_duplicate_host(holder, hello.into(), addr))
        else {
            break;
        };
        // The node is not silent while one of its processes waits here.
        member.extend_grace_period(term.now_ns(), PROBE_TIMEOUT);
        let probe = holder.probe(term.shared.next_unique_id());
        match tokio::time::timeout(PROBE_TIMEOUT, probe).await {
            Ok(true) => return Err(duplicate_host_error(node_id)),
            Ok(false) => {}
            Err(_) => break,
        }
    }
    Ok(())
}

/// Whether `holder` may be another process than the claimant, and keeps its session if it is alive.
fn may_be_duplicate_host(holder: &Session, claim: WorkerProcessIdentity, addr: &str) -> bool {
    let (held, held_for) = (holder.claim, holder.began.elapsed());
    // The clone of a running virtual machine has the same instance, at another address.
    let is_same = held.instance == claim.instance && holder.addr_and_description().0 == addr;
    let is_original = held_for < RACE && claim.age > held.age.saturating_add(held_for + AGE_MARGIN);
    held.instance != 0 && claim.instance != 0 && !is_same && !is_original
}

/// Records the call of a refused host. Of several, the first is reported.
fn record_duplicate_host(term: &LeadershipTerm, node_id: &str, member: &NodeEntry, addr: &str) {
    let seen_ns = term.now_ns();
    let mut duplicate = member.duplicate.lock();
    match duplicate.as_mut().filter(|known| known.is_recent(seen_ns)) {
        Some(known) if known.addr == addr => known.seen_ns = seen_ns,
        Some(_) => {}
        None => {
            tracing::warn!(
                node_id,
                addr,
                "rejecting a second host with the same node identity, probably a clone: run `skep \
                 swarm leave` there, then join it as a new node"
            );
            let addr = addr.to_owned();
            *duplicate = Some(DuplicateHost { addr, seen_ns });
            term.node_event.notify_one();
        }
    }
}

fn duplicate_host_error(node_id: &str) -> Error {
    Error::new(Code::Exists, "another host has this node's identity").on(format!("node {node_id}"))
}
