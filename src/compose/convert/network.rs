//! Networks of a stack, and the services' attachments to them.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::Result;
use skep_proto::suggest;
use skep_proto::v1::{NetworkAttachment, NetworkSpec, Subnet};

use super::{is_external, stack_labels, swarm_resource_name};
use crate::parse;
use crate::view::NodeView;

/// Network of services that name none.
const DEFAULT: &str = "default";
/// Predefined networks of every engine.
pub const OF_THE_ENGINE: [&str; 3] = ["host", "bridge", "none"];

/// The file's networks, by their keys in the file.
#[derive(Debug, Default)]
pub struct StackNetworks {
    /// Names in the swarm by key; always includes the default network.
    names: BTreeMap<String, String>,
    /// Networks that the stack creates.
    own: BTreeMap<String, NetworkSpec>,
}

impl StackNetworks {
    /// Reads the `networks` section.
    pub fn read(stack: &str, section: &NodeView<'_>) -> Result<Self> {
        let mut networks = Self::default();
        let nothing = NodeView::new(None, "networks.default");
        let is_declared = section.entries().any(|(key, _)| key == DEFAULT);
        let implied = (!is_declared).then_some((DEFAULT, nothing));
        for (key, view) in section.entries().chain(implied) {
            let name = swarm_resource_name(stack, key, &view);
            if let Some(spec) = convert_network(stack, &name, &view)? {
                networks.own.insert(key.to_owned(), spec);
            }
            networks.names.insert(key.to_owned(), name);
        }
        Ok(networks)
    }

    /// Returns the keys of a service's networks, each with its attachment options.
    fn service_networks<'a>(service: &NodeView<'a>) -> Vec<(&'a str, NodeView<'a>)> {
        let listed: Vec<_> = service.get("networks").entries().collect();
        if listed.is_empty() {
            vec![(DEFAULT, NodeView::new(None, ""))]
        } else {
            listed
        }
    }

    /// Returns the network attachments of a service's tasks. On each network they have the
    /// service's short name as an alias.
    pub fn attachments_for(
        &self,
        name: &str,
        service: &NodeView<'_>,
    ) -> Result<Vec<NetworkAttachment>> {
        if let Some(mode) = engine_network_mode(service) {
            return Ok(vec![NetworkAttachment {
                network: mode.to_owned(),
                ..NetworkAttachment::default()
            }]);
        }
        let mut attachments = Vec::new();
        for (key, view) in Self::service_networks(service) {
            let Some(network) = self.names.get(key) else {
                let known: Vec<&str> = self.names.keys().map(String::as_str).collect();
                let networks = service.get("networks");
                return Err(networks.error(suggest::unknown_name_message("network", key, &known)));
            };
            let is_predefined = OF_THE_ENGINE.contains(&network.as_str());
            let mut aliases = view.get("aliases").string_list();
            if !aliases.iter().any(|alias| alias == name) && !is_predefined {
                aliases.push(name.to_owned());
            }
            let chosen = view.get("x-skep");
            let of_tasks = chosen.get("ip").items();
            let mut addrs = Vec::new();
            for place in std::iter::once(view.get("ipv4_address")).chain(of_tasks) {
                addrs.extend(place.parse_or_default(parse::parse_address_range)?);
            }
            attachments.push(NetworkAttachment {
                network: network.clone(),
                aliases,
                options: view.get("driver_opts").string_pairs(),
                virtual_addr: chosen.get("vip").text(),
                addrs,
            });
        }
        Ok(attachments)
    }

    /// Returns the networks that these services use: specs of those to create, and names of
    /// external ones.
    pub fn used_by_services<'a>(
        self,
        services: impl Iterator<Item = NodeView<'a>>,
    ) -> (Vec<NetworkSpec>, Vec<String>) {
        let attached = services.filter(|service| engine_network_mode(service).is_none());
        let networks = attached.flat_map(|service| Self::service_networks(&service));
        let used: BTreeSet<&str> = networks.map(|(key, _)| key).collect();
        let Self { names, mut own } = self;
        own.retain(|key, _| used.contains(key.as_str()));
        let external = names.into_iter().filter(|(key, name)| {
            used.contains(key.as_str())
                && !own.contains_key(key)
                && !OF_THE_ENGINE.contains(&name.as_str())
        });
        let external = external.map(|(_, name)| name).collect();
        (own.into_values().collect(), external)
    }
}

/// Returns the engine's network that `network_mode` selects, if any.
fn engine_network_mode<'a>(service: &NodeView<'a>) -> Option<&'a str> {
    let mode = service.get("network_mode").as_str()?;
    OF_THE_ENGINE.contains(&mode).then_some(mode)
}

/// Converts an entry of the `networks` section; `None` if it is external.
fn convert_network(stack: &str, name: &str, view: &NodeView<'_>) -> Result<Option<NetworkSpec>> {
    if is_external(view) {
        let keys = [
            "driver",
            "driver_opts",
            "internal",
            "attachable",
            "ipam",
            "labels",
        ];
        view.reject_keys(&keys, "cannot be set on an external network")?;
        return Ok(None);
    }
    let ipam = view.get("ipam");
    let driver = ipam.get("driver");
    if !["", "default"].contains(&driver.text().as_str()) {
        return Err(driver.error(
            "IPAM drivers are not supported, because managers assign addresses; remove this key",
        ));
    }
    let subnets = ipam.get("config").items().map(|config| Subnet {
        subnet: config.get("subnet").text(),
        gateway: config.get("gateway").text(),
        range: config.get("ip_range").text(),
        reserved: config.get("aux_addresses").string_pairs(),
        ..Subnet::default()
    });
    Ok(Some(NetworkSpec {
        name: name.to_owned(),
        labels: stack_labels(stack, view),
        driver: view.get("driver").text(),
        options: view.get("driver_opts").string_pairs(),
        internal: view.get("internal").is_true(),
        attachable: view.get("attachable").is_true(),
        ingress: false,
        ipv6: view.get("enable_ipv6").is_true(),
        subnets: subnets.collect(),
    }))
}
