//! Containers are attached to the swarm's networks, and their attachments are cleaned up.

use std::process::Command;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use skep_proto::v1::leader_message::Message as Down;
use skep_proto::v1::*;

use super::{Host, SERVE, dockerd, task};

fn said(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn network(id: &str, subnet: &str) -> HostNetwork {
    HostNetwork {
        id: id.into(),
        name: id.into(),
        ingress: id == "ingress",
        subnets: vec![Subnet {
            subnet: subnet.into(),
            ..Subnet::default()
        }],
        ..HostNetwork::default()
    }
}

fn on(network_id: &str, addr: &str) -> NetworkAddress {
    NetworkAddress {
        network_id: network_id.into(),
        addrs: vec![addr.into()],
    }
}

async fn a_task_on_two_networks() {
    let host = Host::new().await;
    let worker = host.worker().await;
    host.leader
        .until("a session", |seen| seen.sessions == 1)
        .await;
    host.leader.send(Down::Networks(NetworkTables {
        full: true,
        revision: 1,
        networks: vec![
            network("front", "10.200.1.0/24"),
            network("ingress", "10.200.0.0/24"),
        ],
        peers: vec![Peer {
            node_id: super::NODE.into(),
            addr: "127.0.0.1".into(),
            ..Peer::default()
        }],
        ..NetworkTables::default()
    }));
    host.leader.put(Assignment {
        addresses: vec![on("front", "10.200.1.5"), on("ingress", "10.200.0.6")],
        ..task("t1", SERVE)
    });
    host.leader.until_state("t1", TaskState::Running).await;
    let docker = host.engine.docker().await;
    let container = docker.inspect_container("web.1.t1", None).await.unwrap();
    let mut addrs: Vec<(String, String)> = container
        .network_settings
        .and_then(|settings| settings.networks)
        .unwrap_or_default()
        .into_iter()
        .map(|(name, at)| (name, at.ip_address.unwrap_or_default()))
        .collect();
    addrs.sort();
    // The engine's default route uses the first of the container's networks by name.
    let (ingress, front) = (("0.ingress", "10.200.0.6"), ("front", "10.200.1.5"));
    let wanted = [ingress, front].map(|(name, addr)| (name.to_owned(), addr.to_owned()));
    assert_eq!(addrs, wanted);
    assert!(said("nft", &["list", "tables"]).contains("table ip skep"));
    assert!(said("ip", &["link"]).contains("skep0"));

    worker.leave(Duration::from_secs(60)).await.unwrap();
    assert!(!said("nft", &["list", "tables"]).contains("skep"));
    assert!(!said("ip", &["link"]).contains("skep"));
}

#[test]
fn task_joins_its_networks_and_leave_removes_them() {
    if !dockerd::is_possible() {
        return;
    }
    // Runs in its own network namespace, because it changes the kernel's network state.
    let test = std::thread::spawn(|| {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        said("ip", &["link", "set", "lo", "up"]);
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(a_task_on_two_networks());
    });
    test.join().unwrap();
}
