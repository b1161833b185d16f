//! Validation of a node's description of itself, when it joins and whenever it changes. Because
//! other nodes and the scheduler act on it, all of it is bounded and parsed before it is stored.

use std::net::IpAddr;

use prost::Message;
use skep_proto::v1::{EngineDescription, GenericResource, NodeDescription, ReportedVolumes};
use skep_proto::{Error, Result, volumes};

use super::network::attached::sanitize_container_report;
use super::{World, check};
pub use crate::compat::state_description::*;

/// Maximum size of a description, in bytes.
const BYTES_MAX: usize = 256 << 10;
/// Maximum length of a host name.
const HOSTNAME_LEN_MAX: usize = 253;
/// Maximum length of names, other than the host name, and of versions.
const NAME_LEN_MAX: usize = 255;
/// Maximum length of the text that says why a feature of the node does not work.
const REASON_LEN_MAX: usize = 4 << 10;
/// Maximum addresses of one host, because each is in the packet
/// filters of the other hosts, and keeps a subnet from being assigned.
const ADDRS_MAX: usize = 64;
/// Maximum entries of each list in a description, other than the addresses.
const ENTRIES_MAX: usize = 4_096;
/// Maximum of each amount in a description, such as bytes of memory.
const AMOUNT_MAX: i64 = 1 << 60;
/// Length of a WireGuard key.
const KEY_BYTES: usize = 32;

/// Returns the description as it is stored for the node with this number (0:
/// it has none yet). Drops standalone containers that the node may not have on
/// a network; any other value that a working node cannot report is an error.
pub fn sanitize(world: &World, number: u32, report: &NodeDescription) -> Result<NodeDescription> {
    let at = |field: &str| format!("description.{field}");
    check::check_max_count("description", "bytes", report.encoded_len(), BYTES_MAX)?;
    check_name(&at("hostname"), &report.hostname, HOSTNAME_LEN_MAX)?;
    check_name(&at("skep_version"), &report.skep_version, NAME_LEN_MAX)?;
    if let Some(platform) = &report.platform {
        check_name(&at("platform.os"), &platform.os, NAME_LEN_MAX)?;
        let architecture = &platform.architecture;
        check_name(&at("platform.architecture"), architecture, NAME_LEN_MAX)?;
    }
    let resources = report.resources.unwrap_or_default();
    check_resource_quantity(&at("resources.nano_cpus"), resources.nano_cpus)?;
    check_resource_quantity(&at("resources.memory_bytes"), resources.memory_bytes)?;
    check_generic_resources(&at("generic"), &report.generic)?;
    if let Some(engine) = &report.engine {
        check_engine(&at("engine"), engine)?;
    }
    check::check_max_count(&at("addrs"), "addresses", report.addrs.len(), ADDRS_MAX)?;
    for addr in &report.addrs {
        check_host_addr(&at("addrs"), addr)?;
    }
    if !report.data_addr.is_empty() {
        check_host_addr(&at("data_addr"), &report.data_addr)?;
    }
    if u16::try_from(report.peer_port).is_err() {
        let text = format!("{} is not a valid port", report.peer_port);
        return Err(Error::invalid(at("peer_port"), text));
    }
    if let Some(encryption) = &report.encryption {
        for key in [&encryption.key, &encryption.next_key] {
            if !key.is_empty() && key.len() != KEY_BYTES {
                let text = format!("a key must be {KEY_BYTES} bytes long, got {}", key.len());
                return Err(Error::invalid(at("encryption"), text));
            }
        }
        let bytes = encryption.error.len();
        check::check_max_count(&at("encryption.error"), "bytes", bytes, REASON_LEN_MAX)?;
    }
    let mut accepted = report.clone();
    if !world.supports_volumes() {
        accepted.volumes = None;
    }
    if !world.supports_owners() {
        accepted.host_use = None;
    }
    if let Some(used) = &mut accepted.host_use {
        check_names(&at("host_use.routes"), "routes", &used.routes)?;
        for ports in [&mut used.tcp_ports, &mut used.udp_ports] {
            check::check_max_count(&at("host_use"), "ports", ports.len(), ENTRIES_MAX)?;
            ports.sort_unstable();
        }
    }
    if let Some(volumes) = &mut accepted.volumes {
        check_reported_volumes(&at("volumes"), volumes)?;
        volumes.volumes.sort_by(|a, b| a.name.cmp(&b.name));
        volumes.volumes.dedup_by(|a, b| a.name == b.name);
    }
    if let Some(attached) = &mut accepted.attached {
        *attached = sanitize_container_report(world, number, attached);
    }
    Ok(accepted)
}

fn check_reported_volumes(at: &str, reported: &ReportedVolumes) -> Result<()> {
    check::check_max_count(at, "volumes", reported.volumes.len(), volumes::REPORTED_MAX)?;
    for volume in &reported.volumes {
        check_name(at, &volume.name, volumes::NAME_BYTES_MAX)?;
        check_name(at, &volume.id, NAME_LEN_MAX)?;
    }
    Ok(())
}

fn check_engine(at: &str, engine: &EngineDescription) -> Result<()> {
    check_name(&format!("{at}.version"), &engine.version, NAME_LEN_MAX)?;
    let error = &engine.error;
    check::check_max_count(&format!("{at}.error"), "bytes", error.len(), REASON_LEN_MAX)?;
    let labels = format!("{at}.labels");
    check::check_max_count(&labels, "labels", engine.labels.len(), ENTRIES_MAX)?;
    let plugins = format!("{at}.plugins");
    check::check_max_count(&plugins, "plugins", engine.plugins.len(), ENTRIES_MAX)?;
    for plugin in &engine.plugins {
        check_name(&plugins, &plugin.r#type, NAME_LEN_MAX)?;
        check_name(&plugins, &plugin.name, NAME_LEN_MAX)?;
    }
    check_names(&format!("{at}.cdi_devices"), "devices", &engine.cdi_devices)
}

fn check_names(field: &str, units: &str, names: &[String]) -> Result<()> {
    check::check_max_count(field, units, names.len(), ENTRIES_MAX)?;
    let check = |name: &String| check_name(field, name, NAME_LEN_MAX);
    names.iter().try_for_each(check)
}

fn check_generic_resources(at: &str, resources: &[GenericResource]) -> Result<()> {
    let names = resources.iter().map(|resource| resource.names.len());
    let entries = resources.len() + names.sum::<usize>();
    check::check_max_count(at, "entries", entries, ENTRIES_MAX)?;
    for resource in resources {
        check_name(at, &resource.kind, NAME_LEN_MAX)?;
        check_resource_quantity(at, resource.count)?;
        check_names(at, "entries", &resource.names)?;
    }
    Ok(())
}

fn check_name(field: &str, value: &str, max: usize) -> Result<()> {
    check::check_max_count(field, "bytes", value.len(), max)?;
    if value.chars().any(char::is_control) {
        return Err(Error::invalid(field, "contains a control character"));
    }
    Ok(())
}

fn check_resource_quantity(field: &str, value: i64) -> Result<()> {
    if !(0..=AMOUNT_MAX).contains(&value) {
        let message = format!("{value} is not a valid resource quantity");
        return Err(Error::invalid(field, message));
    }
    Ok(())
}

/// Checks an address at which other hosts could reach this one.
fn check_host_addr(field: &str, value: &str) -> Result<()> {
    let parsed = value.parse::<IpAddr>();
    if parsed.is_ok_and(|ip| !ip.is_unspecified() && !ip.is_multicast()) {
        return Ok(());
    }
    let shown: String = value.chars().take(NAME_LEN_MAX).collect();
    let message = format!("{shown:?} is not a valid host IP address");
    Err(Error::invalid(field, message))
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{AttachedContainer, AttachedContainers, Plugin, Resources};

    use super::*;

    fn refused(change: impl FnOnce(&mut NodeDescription)) -> String {
        let mut report = NodeDescription::default();
        change(&mut report);
        let error = sanitize(&World::default(), 1, &report).unwrap_err();
        error.field
    }

    #[test]
    fn implausible_description_error_names_the_field() {
        let many = |n: u32| (0..n).map(|n| std::net::Ipv4Addr::from(n + 1).to_string());
        let cases = [
            refused(|d| d.hostname = "a\u{1b}[2J".to_owned()),
            refused(|d| d.hostname = "a".repeat(254)),
            refused(|d| d.addrs = many(65).collect()),
            refused(|d| d.addrs = vec!["0.0.0.0/0".to_owned()]),
            refused(|d| d.data_addr = "everywhere".to_owned()),
            refused(|d| d.peer_port = 70_000),
            refused(|d| d.resources.get_or_insert_default().memory_bytes = -1),
            refused(|d| d.encryption.get_or_insert_default().key = vec![0; 31]),
            refused(|d| {
                d.engine.get_or_insert_default().plugins = vec![Plugin::default(); 5_000];
            }),
            refused(|d| d.generic = vec![GenericResource::default(); 5_000]),
            refused(|d| d.skep_version = "1".repeat(300 << 10)),
            refused(|d| {
                d.volumes.get_or_insert_default().volumes = vec![Default::default(); 2_049]
            }),
        ];
        let fields = [
            "description.hostname",
            "description.hostname",
            "description.addrs",
            "description.addrs",
            "description.data_addr",
            "description.peer_port",
            "description.resources.memory_bytes",
            "description.encryption",
            "description.engine.plugins",
            "description.generic",
            "description",
            "description.volumes",
        ];
        assert_eq!(cases, fields);
    }

    #[test]
    fn valid_description_is_stored_without_foreign_networks() {
        let honest = NodeDescription {
            hostname: "web-1.example".to_owned(),
            addrs: vec!["10.0.0.1".to_owned(), "2001:db8::1".to_owned()],
            data_addr: "10.0.0.1".to_owned(),
            peer_port: 7946,
            resources: Some(Resources {
                nano_cpus: 4_000_000_000,
                memory_bytes: 8 << 30,
            }),
            ..NodeDescription::default()
        };
        let world = World::default();
        assert_eq!(sanitize(&world, 1, &honest), Ok(honest.clone()));
        let posing = NodeDescription {
            attached: Some(AttachedContainers {
                containers: vec![AttachedContainer {
                    name: "db".to_owned(),
                    network_id: "net".to_owned(),
                    addrs: vec!["10.1.0.9".to_owned()],
                    ..AttachedContainer::default()
                }],
            }),
            ..honest
        };
        let stored = sanitize(&world, 0, &posing).unwrap();
        assert!(stored.attached.unwrap().containers.is_empty());
    }
}
