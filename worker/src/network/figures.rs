//! Measures the cost of large network tables on a host, for `benches/network/run`: with a real
//! kernel, and without an engine.

use std::time::{Duration, Instant};

use skep_proto::v1::{Backends, BackendsKey, Endpoint, HostNetwork, NetworkTables, Peer, Subnet};

use crate::network::host_tests::{Host, Space};
use crate::network::plan::items::bridge_name;

/// Number of measured changes to one endpoint.
const CHANGES: u64 = 21;

/// Returns the services `from` to `to` with ten tasks each.
fn generate_services(network: &str, from: u16, to: u16) -> Vec<Backends> {
    let service = |number: u16| {
        let (block, low) = (
            u8::try_from(number / 250).unwrap(),
            u8::try_from(number % 250).unwrap(),
        );
        let endpoint = |task: u8| Endpoint {
            task_id: format!("{number}.{task}"),
            addrs: vec![format!(
                "10.210.{}.{}",
                10 + block * 10 + low / 25,
                10 * (low % 25) + task
            )],
            node_id: format!("peer{task}"),
            node_addr: format!("10.78.0.{}", 20 + task),
            ready: true,
            ..Endpoint::default()
        };
        Backends {
            key: Some(BackendsKey {
                network_id: network.to_owned(),
                service_id: format!("service{number}"),
            }),
            virtual_addrs: vec![format!("10.210.{block}.{}", low + 2)],
            endpoints: (0..10).map(endpoint).collect(),
            ..Backends::default()
        }
    };
    (from..to).map(service).collect()
}

/// Applies a change of the network tables; returns the milliseconds until the kernel has it.
fn time_table_update(host: &Host, change: NetworkTables) -> f64 {
    let revision = change.revision;
    let start = Instant::now();
    host.networks.apply_change(change).unwrap();
    while host.networks.subscribe_to_report().borrow().revision < revision {
        assert!(
            start.elapsed() < Duration::from_secs(120),
            "{:?}",
            host.networks.subscribe_to_report()
        );
        std::thread::sleep(Duration::from_micros(200));
    }
    start.elapsed().as_secs_f64() * 1e3
}

/// Measures updates of one task that becomes ready and unready in turn.
fn measure_single_updates(host: &Host, revision: &mut u64) -> Vec<f64> {
    let change = |revision: u64| {
        let mut service = generate_services("big", 0, 1).remove(0);
        service.partial = true;
        service.endpoints.truncate(1);
        service.endpoints[0].ready = revision.is_multiple_of(2);
        NetworkTables {
            revision,
            backends: vec![service],
            ..NetworkTables::default()
        }
    };
    (0..CHANGES)
        .map(|_| {
            *revision += 1;
            time_table_update(host, change(*revision))
        })
        .collect()
}

#[test]
#[ignore = "benchmark: run it with benches/network/run"]
fn bench_large_tables() {
    let wire = Space::new();
    wire.ip("link add wire type bridge");
    wire.ip("link set wire up");
    let host = Host::new("10.78.0.11", &wire);
    let bridge = bridge_name("big");
    host.space.ip(&format!("link add {bridge} type bridge"));
    host.space.ip(&format!("link set {bridge} up"));
    let first = NetworkTables {
        full: true,
        revision: 1,
        networks: vec![HostNetwork {
            id: "big".into(),
            name: "big".into(),
            subnets: vec![Subnet {
                subnet: "10.210.0.0/16".into(),
                ..Subnet::default()
            }],
            ..HostNetwork::default()
        }],
        backends: generate_services("big", 0, 1),
        peers: vec![Peer {
            node_id: host.addr.clone(),
            addr: host.addr.clone(),
            ..Peer::default()
        }],
        ..NetworkTables::default()
    };
    time_table_update(&host, first);
    let mut revision = 1;
    let few = measure_single_updates(&host, &mut revision);
    revision += 1;
    let all = time_table_update(
        &host,
        NetworkTables {
            revision,
            backends: generate_services("big", 1, 1000),
            ..NetworkTables::default()
        },
    );
    let many = measure_single_updates(&host, &mut revision);
    let figures = serde_json::json!({
        "1,000 services with 10 endpoints each come at once": [all],
        "one endpoint, with 9 others": few,
        "one endpoint, with 9,999 others": many,
    });
    println!("{figures}");
}
