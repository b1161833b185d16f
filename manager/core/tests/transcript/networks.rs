//! Transcript commands about networks: create, remove, list, and show addresses.

use skep_core::state::World;
use skep_proto::v1::{CreateNetwork, NetworkAddress, NetworkSpec, RemoveNetwork, Subnet};

use super::*;

/// Parses `network back 10.9.0.0/28` and `network --ingress ingress`.
pub fn create(words: &[&str]) -> Verb {
    let ingress = words.contains(&"--ingress");
    let mut words = words.iter().filter(|w| !w.starts_with("--"));
    let name = words.next().unwrap();
    let subnet = words.next().map(|subnet| Subnet {
        subnet: (*subnet).to_owned(),
        ..Subnet::default()
    });
    Verb::CreateNetwork(CreateNetwork {
        spec: Some(NetworkSpec {
            name: (*name).to_owned(),
            ingress,
            subnets: subnet.into_iter().collect(),
            ..NetworkSpec::default()
        }),
    })
}

pub fn remove(name: &str) -> Verb {
    Verb::RemoveNetwork(RemoveNetwork {
        network: name.to_owned(),
    })
}

/// Lists every network, including removed ones that wait for their last tasks.
pub fn list(world: &World) -> String {
    let mut lines: Vec<String> = world
        .networks()
        .map(|network| {
            let removed = if network.removed { " (removed)" } else { "" };
            format!(
                "  {:<8} {}{removed}\n",
                network.name(),
                network.subnets[0].subnet
            )
        })
        .collect();
    lines.sort();
    lines.concat()
}

/// Shows the addresses and ports of a service and its tasks.
pub fn place(world: &World, name: &str) -> String {
    let addresses = |addresses: &[NetworkAddress]| {
        let mut all: Vec<String> = addresses
            .iter()
            .map(|a| {
                let network = world.network(&a.network_id).map_or("?", |n| n.name());
                format!("{network} {}", a.addrs.join(" "))
            })
            .collect();
        all.sort();
        all.join(", ")
    };
    let service = world.service_named(name).unwrap();
    let ports: Vec<String> = service
        .ports
        .iter()
        .map(|p| {
            format!(
                " {}->{}/{}",
                p.published_port,
                p.target_port,
                p.protocol().word()
            )
        })
        .collect();
    let own = addresses(&service.virtual_addresses);
    let mut out = format!("  {name}: {own}{}\n", ports.concat());
    let mut tasks: Vec<_> = world.tasks_of_service(service.id()).collect();
    tasks.sort_by_key(|t| (t.slot, t.meta().created_at_ns));
    for task in tasks {
        let held = addresses(task.allocated_addresses());
        let line = format!(
            "  {:<8} {:<9} {held}",
            task.short_name(),
            task.state().word()
        );
        out.push_str(&format!("{}\n", line.trim_end()));
    }
    out
}
