//! Rates from two readings of cumulative counters.

use std::collections::BTreeMap;

use skep_proto::v1::{HostLoad, TaskLoad, TrafficLoad};

use super::series::{ConnectionStats, Usage};

/// Factor by which measured CPU use may exceed the host's CPUs; more is a measurement error,
/// because CPU time and the clock are not read at the same instant.
const CPUS_TOLERANCE: f64 = 1.25;

/// Returns the increase per second; `None` if the counter was reset.
fn rate_per_second(now: u64, before: u64, seconds: f64) -> Option<f64> {
    Some(now.checked_sub(before)? as f64 / seconds)
}

/// Returns a task's resource use between two readings. `None` if its container restarted in
/// between, or if the result exceeds the host's CPUs.
pub fn task_usage(now: &TaskLoad, before: &TaskLoad, seconds: f64, cpus: u32) -> Option<Usage> {
    let rate =
        |counter: fn(&TaskLoad) -> u64| rate_per_second(counter(now), counter(before), seconds);
    let usage = Usage {
        cpus: rate(|task| task.cpu_ns)? / 1e9,
        throttled: rate(|task| task.throttled_ns)? / 1e9,
        memory: now.memory_bytes as f64,
        pids: f64::from(now.pids),
        read: rate(|task| task.read_bytes)?,
        written: rate(|task| task.written_bytes)?,
        received: rate(|task| task.received_bytes)?,
        sent: rate(|task| task.sent_bytes)?,
    };
    let is_possible = usage.cpus <= f64::from(cpus.max(1)) * CPUS_TOLERANCE;
    (now.life == before.life && is_possible).then_some(usage)
}

/// Returns a host's use of CPUs and memory between two readings.
pub fn host_usage(now: &HostLoad, before: &HostLoad, seconds: f64) -> Option<Usage> {
    let cpus = rate_per_second(now.cpu_ns, before.cpu_ns, seconds)? / 1e9;
    let used = now
        .memory_total_bytes
        .saturating_sub(now.memory_available_bytes);
    (cpus <= f64::from(now.cpus.max(1)) * CPUS_TOLERANCE).then_some(Usage {
        cpus,
        memory: used as f64,
        ..Usage::default()
    })
}

/// Counters of new connections, by service, published port and protocol.
pub type ConnectionCounters<'a> = BTreeMap<(&'a str, u32, u32), u64>;

/// Returns the counters of new connections in one reading.
pub fn connection_counters(traffic: &[TrafficLoad]) -> ConnectionCounters<'_> {
    traffic.iter().map(|p| (port_key(p), p.opened)).collect()
}

fn port_key(port: &TrafficLoad) -> (&str, u32, u32) {
    (&port.service_id, port.published_port, port.protocol)
}

/// Returns the open connections to a service through one host, and the rate of new ones, over all
/// its ports. A new port has no rate until its second reading.
pub fn connection_stats(
    now: &[&TrafficLoad],
    before: &ConnectionCounters<'_>,
    seconds: f64,
) -> ConnectionStats {
    let opened = now
        .iter()
        .filter_map(|port| rate_per_second(port.opened, *before.get(&port_key(port))?, seconds));
    ConnectionStats {
        open: now.iter().map(|port| port.open as f64).sum(),
        opened: opened.sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_connections_are_counted_by_service_port_and_protocol() {
        let load = |service_id: &str, published_port, protocol, opened| TrafficLoad {
            service_id: service_id.to_owned(),
            published_port,
            protocol,
            open: 1,
            opened,
            ..TrafficLoad::default()
        };
        let before = [
            load("a", 80, 6, 10),
            load("a", 80, 17, 100),
            load("b", 80, 6, 1_000),
        ];
        let now = [
            load("a", 80, 6, 20),
            load("a", 80, 17, 105),
            load("a", 81, 6, 500),
        ];
        let now: Vec<&TrafficLoad> = now.iter().collect();
        let flow = connection_stats(&now, &connection_counters(&before), 5.0);
        assert_eq!((flow.open, flow.opened), (3.0, 3.0));
    }
}
