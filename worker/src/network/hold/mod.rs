//! Holds new connections to a service that has scaled to zero, until a task is ready.
//!
//! nftables drops their first packets and logs a copy, so that TCP itself keeps the client waiting
//! and no proxy is needed. The leader is told which service is asked for. Once this host's rules
//! lead to a ready task, the held packets are sent again, because the client would retransmit them
//! only after 1, 3 or 7 s.

pub mod log;
pub mod packet;
mod queue;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_proto::clock::to_duration;
use skep_proto::v1::{Backends, HeldConnections};
use socket2::{Domain, Protocol, Socket, Type};

use crate::network::Networks;
use crate::network::hold::log::NflogSocket;
use crate::network::hold::packet::Packet;
use crate::network::hold::queue::HeldConnectionQueue;
use crate::network::plan::chains::RESENT_MARK;
use crate::network::tables::{Key, Tables};

/// Interval of reports on held connections to the leader, and of checks of their time limits.
const INTERVAL: Duration = Duration::from_secs(1);
/// Retry interval after a failure to read packets.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Protocol number of raw sockets whose packets have their IP header.
const RAW: i32 = 255;

/// Holds connections to services without a ready task, until the Tokio task is aborted.
pub async fn run(networks: Arc<Networks>) {
    let mut tables = networks.tables();
    let is_used = |tables: &Tables| tables.backends.values().any(|g| g.service.hold_ns > 0);
    if tables.wait_for(is_used).await.is_err() {
        return;
    }
    let mut queue = HeldConnectionQueue::default();
    loop {
        let held = match NflogSocket::open() {
            Ok(log) => hold_connections(&networks, &log, &mut queue).await,
            Err(error) => Err(error),
        };
        if let Err(error) = held {
            tracing::warn!(%error,
                "cannot queue incoming connections: services scaled to zero will not start on demand");
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

async fn hold_connections(
    networks: &Networks,
    log: &NflogSocket,
    queue: &mut HeldConnectionQueue,
) -> io::Result<()> {
    let mut report = networks.subscribe_to_report();
    let mut tick = tokio::time::interval(INTERVAL);
    loop {
        let is_reported = tokio::select! {
            logged = log.next_packets() => {
                let now = Instant::now();
                let before = queue.services().len();
                for logged in logged? {
                    if let Some((network_id, service_id)) = logged.prefix.split_once('/')
                        && let Some(packet) = Packet::parse(&logged.packet)
                    {
                        let key = (network_id.to_owned(), service_id.to_owned());
                        queue.hold(key, packet, now);
                    }
                }
                queue.services().len() == before
            }
            changed = report.changed(), if !queue.is_empty() => {
                if changed.is_err() {
                    return Ok(());
                }
                true
            }
            _ = tick.tick(), if !queue.is_empty() => false,
        };
        let tables = networks.tables().borrow().clone();
        let is_applied = report.borrow_and_update().revision >= tables.revision;
        let mut is_served = false;
        for key in queue.services() {
            is_served |= release_or_expire_connections(queue, &key, &tables, is_applied);
        }
        if !is_reported || is_served {
            let services = queue.build_reports(Instant::now());
            networks.waiting.send_replace(HeldConnections { services });
        }
    }
}

/// Releases a service's held connections if it has a ready task, and refuses those that have been
/// held for too long. Returns whether any were released.
fn release_or_expire_connections(
    queue: &mut HeldConnectionQueue,
    key: &Key,
    tables: &Tables,
    is_applied: bool,
) -> bool {
    let now = Instant::now();
    let group = tables.backends.get(key);
    let name = group.map_or("", |group| group.service.service_name.as_str());
    if let Some(group) = group
        && group.tasks.values().any(|task| task.ready)
    {
        // Until the kernel has the new rules, it would drop packets that are sent again.
        let served = is_applied.then(|| queue.release(key, now)).flatten();
        let Some((held, packets)) = served else {
            return false;
        };
        let waited_ms = held.waited_ns / 1_000_000;
        let (client, connections) = (&held.client, packets.len());
        tracing::info!(service = name, %client, waited_ms, connections,
            "forwarding queued connections: the service now has a ready task");
        let again = packets.iter();
        let again =
            again.filter(|packet| can_reinject_packet(&group.service, packet.server.port()));
        send_raw_packets(
            again.filter_map(|packet| Some((packet.server.ip(), packet.to_retransmission()?))),
        );
        return true;
    }
    // The limit is 0 if the service was stopped or removed, or no longer scales to zero.
    let limit = to_duration(group.map_or(0, |group| group.service.hold_ns));
    let over = queue.take_expired(key, limit, now);
    if !over.is_empty() {
        let connections = over.len();
        tracing::warn!(
            service = name,
            connections,
            ?limit,
            "refused queued connections: timed out waiting for a ready task"
        );
        let refusals = over.iter();
        send_raw_packets(
            refusals.filter_map(|packet| Some((packet.client.ip(), packet.to_tcp_reset()?))),
        );
    }
    false
}

/// Whether a packet that this host sends again reaches the service. Ports bound to an interface or
/// with the PROXY protocol have to wait for the client's own retransmission.
fn can_reinject_packet(service: &Backends, port: u16) -> bool {
    let mut ports = service.ports.iter();
    ports.all(|published| {
        let is_by_addr = published.bind.is_empty() || published.bind.contains(['.', ':']);
        published.published_port != u32::from(port) || (published.proxy_protocol == 0 && is_by_addr)
    })
}

/// Sends pairs of destination address and raw IP packet.
fn send_raw_packets(packets: impl Iterator<Item = (IpAddr, Vec<u8>)>) {
    let mut sockets = [None, None];
    for (to, packet) in packets {
        let [v4, v6] = &mut sockets;
        let (socket, domain) = match to {
            IpAddr::V4(_) => (v4, Domain::IPV4),
            IpAddr::V6(_) => (v6, Domain::IPV6),
        };
        let opened = socket.take().map_or_else(|| open_raw_socket(domain), Ok);
        let sent = opened.and_then(|open| {
            let open = socket.insert(open);
            open.send_to(&packet, &SocketAddr::new(to, 0).into())
        });
        if let Err(error) = sent {
            tracing::debug!(%error, %to,
                "failed to resend a queued packet; the client will retransmit it");
        }
    }
}

fn open_raw_socket(domain: Domain) -> io::Result<Socket> {
    let socket = Socket::new(domain, Type::RAW, Some(Protocol::from(RAW)))?;
    socket.set_nonblocking(true)?;
    socket.set_mark(RESENT_MARK)?;
    Ok(socket)
}
