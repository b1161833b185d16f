//! Probes whether this host and the others reach each other through the tunnel: when a host first
//! becomes relevant to this one, and again until it answers.
//!
//! Each host echoes packets to a port that is reachable only through the tunnel. A probe is a small
//! packet, and one as large as containers may send. Failures are reported to the leader, who knows
//! whether that host is up at all.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use skep_proto::ports::PROBE_PORT;
use skep_proto::v1::Unheard;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::Instant;

use crate::network::Networks;
use crate::network::kernel::{MTU_DEFAULT, VXLAN_BYTES};
use crate::network::plan::Planner;
use crate::network::plan::family::Family;
use crate::network::plan::routes::TUNNEL;
use crate::network::plan::tunnel_addr::tunnel_source_addr;
use crate::network::tables::Tables;
use crate::publish::send_if_changed;

/// Interval between probes of a host, and timeout of its answers.
const ROUND: Duration = Duration::from_secs(2);
/// Consecutive failed probes after which a host is reported as unheard.
const MISSES_MAX: u32 = 3;
/// Maximum hosts probed in one round.
const ASKED_MAX: usize = 256;
/// Interval after which a host that has answered is probed again.
const AGAIN: Duration = Duration::from_secs(600);
const UDP_HEADER_BYTES: u32 = 8;
const SMALL_BYTES: usize = 32;
const QUESTION: u8 = 1;
const ANSWER: u8 = 2;

/// Probe state of another host.
#[derive(Debug, Default)]
struct ProbeState {
    /// Consecutive failed probes.
    misses: u32,
    /// Whether the small packet of the last probe was answered, and the large one.
    small: bool,
    whole: bool,
    /// Last time at which both packets were answered.
    heard_at: Option<Instant>,
}

/// Probes other hosts until the Tokio task is aborted.
pub async fn run(networks: Arc<Networks>) {
    let mut tunnel = networks.tunnel.subscribe();
    let planner = Planner::new(&networks.node_id);
    loop {
        let is_there = *tunnel.borrow_and_update() != 0;
        let addr = planner
            .local_host_settings(&networks.tables().borrow())
            .addr;
        let talked = async {
            match addr.filter(|_| is_there) {
                Some(addr) => exchange_probes(&networks, addr).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = tunnel.changed() => if changed.is_err() { return },
            Err(error) = talked => {
                tracing::warn!(%error, "cannot probe other hosts over VXLAN");
                tokio::time::sleep(AGAIN).await;
            }
        }
    }
}

/// Sends and answers probes; fails if the socket cannot be set up.
async fn exchange_probes(networks: &Networks, here: IpAddr) -> io::Result<()> {
    let own = SocketAddr::from((tunnel_source_addr(here), PROBE_PORT));
    // The largest payload that containers can send at the default MTU.
    let headers = 2 * Family::from_addr(&here).header_bytes() + VXLAN_BYTES + UDP_HEADER_BYTES;
    let whole = (MTU_DEFAULT - headers) as usize;
    let socket = Socket::new(Domain::for_address(own), Type::DGRAM, Some(Protocol::UDP))?;
    socket.bind_device(Some(TUNNEL.as_bytes()))?;
    socket.bind(&own.into())?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket.into())?;
    // Probed hosts with their state, by the address that they answer from.
    let mut links = BTreeMap::<IpAddr, (IpAddr, ProbeState)>::new();
    let mut tables = networks.tables();
    tables.mark_changed();
    let mut packet = vec![0; 2048];
    let mut round_at = Instant::now();
    loop {
        tokio::select! {
            received = socket.recv_from(&mut packet) => {
                // The error belongs to an earlier packet, whose host was unreachable.
                let Ok((length, from)) = received else { continue };
                let Some(content) = packet.get_mut(..length) else { continue };
                match content.first_mut() {
                    Some(kind) if *kind == QUESTION => {
                        *kind = ANSWER;
                        let _ = socket.send_to(content, from).await;
                    }
                    Some(kind) if *kind == ANSWER => {
                        if let Some((_, link)) = links.get_mut(&from.ip()) {
                            link.small |= length == SMALL_BYTES;
                            link.whole |= length == whole;
                        }
                    }
                    _ => {}
                }
            }
            () = tokio::time::sleep_until(round_at) => {
                for (_, link) in links.values_mut() {
                    link.reset_misses_if_answered();
                }
                if tables.has_changed().unwrap_or(false) {
                    let hosts = peer_hosts(&tables.borrow_and_update(), here);
                    links.retain(|_, (host, _)| hosts.contains(host));
                    for host in hosts {
                        let link = links.entry(tunnel_source_addr(host));
                        link.or_insert_with(|| (host, ProbeState::default()));
                    }
                }
                let open = links.iter_mut().filter(|(_, (_, link))| link.is_probe_due());
                for (addr, (_, link)) in open.take(ASKED_MAX) {
                    link.record_probe_sent();
                    for bytes in [SMALL_BYTES, whole] {
                        let question = vec![QUESTION; bytes];
                        // A failure to send counts as a missing answer.
                        let _ = socket.send_to(&question, (*addr, PROBE_PORT)).await;
                    }
                }
                let unheard: Vec<Unheard> = links.values().filter_map(failure_report).collect();
                send_if_changed(&networks.unheard, unheard);
                round_at = Instant::now() + ROUND;
                if links.values().all(|(_, link)| !link.is_probe_due()) {
                    // No host is due for a probe until the network tables change or `AGAIN` has
                    // passed.
                    round_at = Instant::now() + AGAIN;
                }
            }
            // The new hosts wait for the next round of probes, because changes come in bursts.
            changed = tables.changed(), if round_at > Instant::now() + ROUND => {
                if changed.is_ok() {
                    tables.mark_changed();
                }
                round_at = Instant::now() + ROUND / 2;
            }
        }
    }
}

impl ProbeState {
    fn is_probe_due(&self) -> bool {
        self.heard_at.is_none_or(|at| at.elapsed() > AGAIN)
    }

    fn record_probe_sent(&mut self) {
        (self.small, self.whole) = (false, false);
        self.misses += 1;
    }

    /// Evaluates the last probe: answers to both packets reset the count of failures.
    fn reset_misses_if_answered(&mut self) {
        if self.small && self.whole && self.is_probe_due() {
            self.misses = 0;
            self.heard_at = Some(Instant::now());
        }
    }
}

/// Returns the hosts that this host exchanges tunnel traffic with.
fn peer_hosts(tables: &Tables, here: IpAddr) -> BTreeSet<IpAddr> {
    let peers = tables.peers.values().map(|peer| &peer.addr);
    let groups = tables.backends.values();
    let tasks = groups.flat_map(|group| group.tasks.values().map(|task| &task.node_addr));
    let addrs = peers.chain(tasks).filter_map(|addr| addr.parse().ok());
    let is_tried = |addr: &IpAddr| *addr != here && addr.is_ipv4() == here.is_ipv4();
    addrs.filter(is_tried).collect()
}

fn failure_report((host, link): &(IpAddr, ProbeState)) -> Option<Unheard> {
    (link.misses > MISSES_MAX).then(|| Unheard {
        addr: host.to_string(),
        small: link.small,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_is_unreachable_after_missed_probes_until_a_reply() {
        let mut known = (IpAddr::from([10, 78, 0, 12]), ProbeState::default());
        for _ in 0..=MISSES_MAX {
            assert!(known.1.is_probe_due() && failure_report(&known).is_none());
            known.1.reset_misses_if_answered();
            known.1.record_probe_sent();
        }
        assert!(!failure_report(&known).unwrap().small);
        known.1.small = true;
        known.1.reset_misses_if_answered();
        assert!(failure_report(&known).unwrap().small, "large ones are lost");
        known.1.whole = true;
        known.1.reset_misses_if_answered();
        assert!(failure_report(&known).is_none() && !known.1.is_probe_due());
    }
}
