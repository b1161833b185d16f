//! Detects dead processes over a permanently open stream to every other manager. When a process
//! dies, its host's kernel closes the connections, so the stream's end reports the death within a
//! round trip. A new connection attempt to the address then tells a dead process from a broken
//! connection. The stream also brings the other manager's health reports.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use skep_proto::host;
use skep_proto::v1::{RaftHelloRequest, RaftLinkBeat, RaftReportRequest};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::TrafficClass;
use crate::consensus::core::ConsensusCore;
use crate::consensus::types::{Member, RaftId};

/// Timeout for opening a failure detection stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a connection attempt; a timeout does not prove that the process is gone.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// Backoff between connection attempts, ms. Short at first, because the process may be dying.
const PAUSES_MS: [u64; 9] = [1, 2, 5, 10, 20, 50, 100, 200, 400];

/// Keeps a failure detection stream to every other manager open until consensus stops.
pub(in crate::consensus) async fn maintain_peer_links(core: Arc<ConsensusCore>) {
    let (mut members, stop) = (core.members.subscribe(), &core.stop);
    let mut kept: BTreeMap<RaftId, (Member, CancellationToken)> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        let now = members.borrow_and_update().clone();
        kept.retain(|id, (member, stop)| {
            let keep = now.get(id) == Some(member);
            if !keep {
                stop.cancel();
                core.peers.forget_peer(*id);
                core.evidence.forget_peer(*id);
                core.forget_health_report(*id);
            }
            keep
        });
        for (id, member) in now {
            if id == core.me.raft_id || kept.contains_key(&id) {
                continue;
            }
            let stop = stop.child_token();
            kept.insert(id, (member.clone(), stop.clone()));
            let monitor = PeerLinkMonitor {
                core: core.clone(),
                id,
                addr: member.addr,
            };
            tasks.spawn(stop.run_until_cancelled_owned(monitor.run()));
        }
        tokio::select! {
            changed = members.changed() => if changed.is_err() { break },
            () = stop.cancelled() => break,
            Some(_) = tasks.join_next() => {}
        }
    }
    tasks.shutdown().await;
}

struct PeerLinkMonitor {
    core: Arc<ConsensusCore>,
    id: RaftId,
    addr: String,
}

impl PeerLinkMonitor {
    async fn run(self) {
        let mut failures = 0usize;
        loop {
            // Warns only once, because another process at this address is likely to stay there.
            if self.read_until_closed(failures == 0).await {
                failures = 0;
                self.core.evidence.record_disconnected(self.id);
            }
            if self.is_connection_refused().await {
                self.core.evidence.record_connection_refused(self.id);
            }
            let pause = PAUSES_MS.get(failures).or(PAUSES_MS.last());
            tokio::time::sleep(Duration::from_millis(pause.copied().unwrap_or(400))).await;
            failures += 1;
        }
    }

    /// Reads a failure detection stream to its end. Returns whether it could be opened.
    async fn read_until_closed(&self, should_warn: bool) -> bool {
        let mut client = self.core.peers.control_client(self.id, &self.addr);
        let hello = stream::iter([self.core.build_peer_heartbeat()]).chain(stream::pending());
        let opened = tokio::time::timeout(OPEN_TIMEOUT, async {
            let mut beats = client.link(hello).await?.into_inner();
            let first = beats.message().await?;
            Ok::<_, tonic::Status>((beats, first))
        });
        let mut beats = match opened.await {
            Ok(Ok((beats, Some(first)))) if first.raft_id == self.id => {
                self.core.evidence.record_schema_level(self.id, first.level);
                if !self.fetch_health_report(first).await {
                    return false;
                }
                self.core.evidence.record_connected(self.id, first.boot);
                tracing::debug!(
                    raft_id = self.id,
                    addr = self.addr,
                    "opened the failure detection stream to a manager"
                );
                beats
            }
            Ok(Ok((_, first))) => {
                let other = first.map(|beat| beat.raft_id);
                let (addr, expected) = (&self.addr, self.id);
                let text = "a different manager is listening at this address";
                if should_warn {
                    tracing::warn!(addr, ?other, expected, "{text}");
                } else {
                    tracing::debug!(addr, ?other, expected, "{text}");
                }
                return false;
            }
            Ok(Err(error)) => {
                let error = error.message();
                tracing::debug!(
                    addr = self.addr,
                    error,
                    "cannot open the failure detection stream to a manager"
                );
                return false;
            }
            Err(_) => return false,
        };
        let until_it_ends = async {
            loop {
                match beats.message().await {
                    Ok(Some(beat)) if self.fetch_health_report(beat).await => {}
                    Ok(_) => break,
                    Err(error) => {
                        tracing::debug!(
                            addr = self.addr,
                            error = error.message(),
                            "lost the failure detection stream to a manager"
                        );
                        break;
                    }
                }
            }
        };
        futures_util::future::join(until_it_ends, self.preconnect_replication()).await;
        true
    }

    /// Takes in the report that a beat announces. Returns false if it cannot be had.
    async fn fetch_health_report(&self, beat: RaftLinkBeat) -> bool {
        let mut report = None;
        if beat.has_report {
            let mut client = self.core.peers.control_client(self.id, &self.addr);
            let asked = client.report(RaftReportRequest { to: self.id });
            let Ok(Ok(answer)) = tokio::time::timeout(OPEN_TIMEOUT, asked).await else {
                return false;
            };
            report = Some(answer.into_inner());
        }
        self.core.receive_health_report(self.id, report).await;
        true
    }

    /// Opens the connection for log entries ahead of time, because a new leader is effective only
    /// once others have its first entry.
    async fn preconnect_replication(&self) {
        let (peers, addr) = (&self.core.peers, &self.addr);
        let mut client = peers.client(self.id, addr, TrafficClass::Log);
        let hello = tokio::time::timeout(OPEN_TIMEOUT, client.hello(RaftHelloRequest {}));
        if let Ok(Err(error)) = hello.await {
            let error = error.message();
            tracing::debug!(
                addr,
                error,
                "cannot pre-open the replication connection to a manager"
            );
        }
    }

    /// Whether the address refuses connections. Only a refusal proves that the process is gone;
    /// silence may be the network.
    async fn is_connection_refused(&self) -> bool {
        let dialled = tokio::time::timeout(CONNECT_TIMEOUT, host::connect(&self.addr)).await;
        matches!(dialled, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
    }
}
