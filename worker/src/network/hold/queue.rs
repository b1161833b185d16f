//! Held connections, which wait for the first ready task of their service. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use skep_proto::clock::to_nanos;
use skep_proto::v1::HeldService;

use crate::network::hold::packet::Packet;
use crate::network::tables::Key;

/// Maximum connections held on this host. Clients of further ones retransmit by themselves.
const CONNECTIONS_MAX: usize = 4096;
/// How long the waiting time of released connections is reported to the leader.
const REPORTED_FOR: Duration = Duration::from_secs(5);

/// All held connections, by the service whose first task they wait for.
#[derive(Debug, Default)]
pub struct HeldConnectionQueue {
    services: BTreeMap<Key, ServiceBacklog>,
    connections: usize,
    /// Reports on released connections, with the time of their release.
    served: Vec<(Instant, HeldService)>,
}

/// Connections to one service on one network, held until it has a ready task.
#[derive(Debug)]
struct ServiceBacklog {
    since: Instant,
    first: SocketAddr,
    port: u16,
    connections: BTreeMap<(u8, SocketAddr, SocketAddr), (Instant, Packet)>,
}

impl HeldConnectionQueue {
    /// Holds a connection; a retransmitted packet replaces the earlier one.
    pub fn hold(&mut self, key: Key, packet: Packet, now: Instant) {
        let waiting = self.services.entry(key).or_insert_with(|| ServiceBacklog {
            since: now,
            first: packet.client,
            port: packet.server.port(),
            connections: BTreeMap::new(),
        });
        let flow = packet.flow_key();
        if let Some((_, known)) = waiting.connections.get_mut(&flow) {
            *known = packet;
        } else if self.connections < CONNECTIONS_MAX {
            waiting.connections.insert(flow, (now, packet));
            self.connections += 1;
        }
    }

    /// Returns the services that connections are held for.
    pub fn services(&self) -> Vec<Key> {
        self.services.keys().cloned().collect()
    }

    /// Whether the queue has nothing to report to the leader.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.served.is_empty()
    }

    /// Removes the connections to a service that has a ready task, and records how long the first
    /// of them was held.
    pub fn release(&mut self, key: &Key, now: Instant) -> Option<(HeldService, Vec<Packet>)> {
        let waiting = self.services.remove(key)?;
        self.connections -= waiting.connections.len();
        let waited = now.saturating_duration_since(waiting.since);
        let report = HeldService {
            waited_ns: to_nanos(waited).max(1),
            ..waiting.to_report(key)
        };
        self.served.push((now, report.clone()));
        let packets = waiting.connections.into_values();
        Some((report, packets.map(|(_, packet)| packet).collect()))
    }

    /// Removes and returns the connections to a service that have been held for `limit`.
    pub fn take_expired(&mut self, key: &Key, limit: Duration, now: Instant) -> Vec<Packet> {
        let Some(waiting) = self.services.get_mut(key) else {
            return Vec::new();
        };
        let is_over = |since: Instant| now.saturating_duration_since(since) >= limit;
        let connections = &mut waiting.connections;
        let over = connections.extract_if(.., |_, (since, _)| is_over(*since));
        let over: Vec<Packet> = over.map(|(_, (_, packet))| packet).collect();
        self.connections -= over.len();
        if waiting.connections.is_empty() {
            self.services.remove(key);
        }
        over
    }

    /// Returns the reports for the leader: on held and on recently released connections.
    pub fn build_reports(&mut self, now: Instant) -> Vec<HeldService> {
        let is_new = |at: Instant| now.saturating_duration_since(at) < REPORTED_FOR;
        self.served.retain(|(at, _)| is_new(*at));
        let held = self.services.iter();
        let held = held.map(|(key, waiting)| waiting.to_report(key));
        let served = self.served.iter().map(|(_, report)| report.clone());
        held.chain(served).collect()
    }
}

impl ServiceBacklog {
    fn to_report(&self, (_, service_id): &Key) -> HeldService {
        HeldService {
            service_id: service_id.clone(),
            client: self.first.ip().to_string(),
            port: self.port.into(),
            waited_ns: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::hold::packet::tests::syn;

    const SECOND: Duration = Duration::from_secs(1);

    fn key(service: &str) -> Key {
        ("ingress".to_owned(), service.to_owned())
    }

    fn from(port: u16) -> Packet {
        let client = format!("192.0.2.7:{port}");
        Packet::parse(&syn(&client, "192.0.2.1:8080")).unwrap()
    }

    #[test]
    fn a_connection_waits_until_a_task_is_ready() {
        let mut queue = HeldConnectionQueue::default();
        let start = Instant::now();
        queue.hold(key("web"), from(1), start);
        queue.hold(key("web"), from(2), start + SECOND);
        queue.hold(key("web"), from(1), start + SECOND);
        let held = queue.build_reports(start + SECOND);
        assert_eq!(held.len(), 1);
        assert_eq!((held[0].client.as_str(), held[0].port), ("192.0.2.7", 8080));
        assert_eq!(held[0].waited_ns, 0);
        assert!(queue.release(&key("db"), start).is_none());
        let (report, packets) = queue.release(&key("web"), start + 2 * SECOND).unwrap();
        assert_eq!(report.waited_ns, 2_000_000_000);
        assert_eq!(packets, [from(1), from(2)], "each once");
        assert_eq!(queue.build_reports(start + 3 * SECOND), [report]);
        assert!(queue.build_reports(start + 9 * SECOND).is_empty());
        assert!(queue.is_empty());
    }

    #[test]
    fn each_connection_has_its_own_limit() {
        let mut queue = HeldConnectionQueue::default();
        let start = Instant::now();
        queue.hold(key("web"), from(1), start);
        queue.hold(key("web"), from(2), start + 5 * SECOND);
        // A retransmitted packet does not extend the time for which its connection is held.
        queue.hold(key("web"), from(1), start + 7 * SECOND);
        let mut over =
            |second| queue.take_expired(&key("web"), 10 * SECOND, start + second * SECOND);
        assert!(over(9).is_empty());
        assert_eq!(over(10), [from(1)]);
        assert_eq!(over(15), [from(2)]);
        assert!(queue.is_empty() && queue.connections == 0);
    }

    #[test]
    fn many_connections_take_bounded_memory() {
        let mut queue = HeldConnectionQueue::default();
        let now = Instant::now();
        for port in 1..=u16::MAX {
            queue.hold(key("web"), from(port), now);
        }
        assert_eq!(queue.connections, CONNECTIONS_MAX);
        assert_eq!(
            queue.release(&key("web"), now).unwrap().1.len(),
            CONNECTIONS_MAX
        );
        assert_eq!(queue.connections, 0);
    }
}
