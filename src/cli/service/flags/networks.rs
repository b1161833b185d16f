//! Flags for a service's networks and its endpoint mode.

use std::collections::BTreeMap;

use skep_client::Client;
use skep_compose::parse::{self, PortSpec};
use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::{EndpointMode, NetworkAttachment, ServiceSpec, TaskSpec};

use super::{add_or_replace, alone};
use crate::cli::none_if_not_found;

/// Network flags of `create`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Networks")]
pub struct CreateFlags {
    /// Network, by name or as name=backend,alias=db; vip= and ip= set the addresses of the service
    /// and of its tasks (can be repeated)
    #[arg(long, value_name = "NETWORK", value_parser = parse::parse_network_attachment)]
    network: Vec<NetworkAttachment>,
}

impl CreateFlags {
    /// Attaches the service's tasks to the networks.
    pub fn apply(self, task: &mut TaskSpec) {
        task.networks = self.network;
    }
}

/// Network flags of `update`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Networks")]
pub struct UpdateFlags {
    /// Add a network, or update aliases and addresses on it (can be repeated)
    #[arg(long, value_name = "NETWORK", value_parser = parse::parse_network_attachment)]
    network_add: Vec<NetworkAttachment>,
    /// Remove a network (can be repeated)
    #[arg(long, value_name = "NETWORK")]
    network_rm: Vec<String>,
    /// Network names as the user gave them, by network id.
    #[arg(skip)]
    names: BTreeMap<String, String>,
}

impl UpdateFlags {
    /// Replaces network names with ids, since specs of services refer to networks by id.
    pub async fn resolve_names(&mut self, client: &Client) -> Result<()> {
        let added = self.network_add.iter_mut().map(|a| &mut a.network);
        for reference in added.chain(&mut self.network_rm) {
            // An unknown name may be one of the engines' own networks; the managers validate it.
            if let Some(network) = none_if_not_found(client.network(reference).await)? {
                let name = std::mem::replace(reference, network.id().to_owned());
                self.names.insert(reference.clone(), name);
            }
        }
        Ok(())
    }

    /// Returns each removal flag on its own, with its text on the command line.
    pub fn split_removal_flags(&self) -> Vec<(String, Self)> {
        let typed = |(text, alone): (String, Self)| {
            let id = text.rsplit(' ').next().unwrap_or_default();
            let text = match self.names.get(id) {
                Some(name) => format!("--network-rm {name}"),
                None => text,
            };
            (text, alone)
        };
        alone!(self: network_rm).into_iter().map(typed).collect()
    }

    /// Applies the additions and removals to the task's networks.
    pub fn apply(&self, task: &mut TaskSpec) {
        let networks = &mut task.networks;
        networks.retain(|old| !self.network_rm.contains(&old.network));
        add_or_replace(networks, &self.network_add, |new| &new.network);
    }
}

/// Endpoint flags of `create` and `update`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Networks")]
pub struct EndpointFlags {
    /// Endpoint mode: vip, one virtual IP for all tasks, or dnsrr, DNS round-robin over the tasks'
    /// own addresses [default: vip]
    #[arg(long, value_name = "MODE", value_parser = parse::parse_enum_variant::<EndpointMode>)]
    endpoint_mode: Option<EndpointMode>,
    /// Session affinity: send a client's connections to the same task
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    sticky: Option<bool>,
    /// Prefer tasks on the host where a connection begins or comes in, as long as it has any
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    local_first: Option<bool>,
    /// Port of the virtual IP that leads to another port of the tasks, such as 80:8080 (can be
    /// repeated; replaces all; "" removes them)
    #[arg(long, value_name = "PORT:TARGET[/PROTOCOL]", value_parser = parse_vip_port_mapping)]
    virtual_port: Option<Vec<PortSpec>>,
}

fn parse_vip_port_mapping(text: &str) -> std::result::Result<PortSpec, String> {
    match text {
        "" => Ok(PortSpec::new()),
        text => parse::parse_port_spec(text),
    }
}

impl EndpointFlags {
    pub(super) fn apply(&self, spec: &mut ServiceSpec) {
        let has_balance = self.sticky.is_some() || self.local_first.is_some();
        if self.endpoint_mode.is_none() && !has_balance && self.virtual_port.is_none() {
            return;
        }
        let endpoint = spec.endpoint.get_or_insert_default();
        if let Some(mode) = self.endpoint_mode {
            endpoint.set_mode(mode);
        }
        endpoint.sticky = self.sticky.unwrap_or(endpoint.sticky);
        endpoint.local_first = self.local_first.unwrap_or(endpoint.local_first);
        if let Some(ports) = &self.virtual_port {
            endpoint.virtual_ports = ports.concat();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_added_changed_and_removed() {
        let on = |text: &str| parse::parse_network_attachment(text).unwrap();
        let mut task = TaskSpec::default();
        let create = CreateFlags {
            network: vec![on("front"), on("back")],
        };
        create.apply(&mut task);
        let update = UpdateFlags {
            network_add: vec![on("name=back,alias=db"), on("logs")],
            network_rm: vec!["front".into()],
            ..UpdateFlags::default()
        };
        update.apply(&mut task);
        assert_eq!(task.networks, [on("name=back,alias=db"), on("logs")]);
    }

    #[test]
    fn omitted_network_options_are_kept() {
        let mut spec = ServiceSpec::default();
        EndpointFlags::default().apply(&mut spec);
        assert_eq!(spec.endpoint, None);
        let both = EndpointFlags {
            endpoint_mode: Some(parse::parse_enum_variant::<EndpointMode>("dnsrr").unwrap()),
            sticky: Some(true),
            local_first: Some(true),
            virtual_port: Some(vec![parse_vip_port_mapping("80:8080").unwrap()]),
        };
        both.apply(&mut spec);
        let port = &spec.endpoint.as_ref().unwrap().virtual_ports[0];
        assert_eq!((port.published_port, port.target_port), (80, 8080));
        let vip = EndpointFlags {
            endpoint_mode: Some(EndpointMode::Vip),
            virtual_port: Some(vec![parse_vip_port_mapping("").unwrap()]),
            ..EndpointFlags::default()
        };
        vip.apply(&mut spec);
        let endpoint = spec.endpoint.unwrap();
        assert_eq!(endpoint.mode(), EndpointMode::Vip);
        assert!(endpoint.sticky && endpoint.local_first);
        assert_eq!(endpoint.virtual_ports, []);
        assert!(
            parse::parse_enum_variant::<EndpointMode>("lb")
                .unwrap_err()
                .contains("dnsrr")
        );
    }
}
