//! Recreates networks that an upgrade of the engine has cut off from other hosts.
//!
//! From version 28 on, an engine drops traffic from other hosts to containers, unless their network
//! has an option that older engines do not store. So a network that an older engine created has to
//! be recreated after the upgrade.

use std::collections::HashMap;

use bollard::models::{EndpointIpamConfig, EndpointSettings};
use skep_proto::v1::HostNetwork;

use crate::engine::all_containers_options;
use crate::network::docker::{BridgeNetworks, EngineNetwork, TIMEOUT};
use crate::network::kernel;
use crate::network::plan::items::bridge_name;
use crate::runtime::{Result, RuntimeError};

/// API version from which engines know the option for unprotected networks.
pub const KNOWS_UNPROTECTED: (usize, usize) = (1, 48);
/// Label with the API version that a network was created with.
pub const LABEL_API: &str = "io.skep.api";

/// Parses the value of [`LABEL_API`].
pub fn parse_api_version_label(label: &str) -> Option<(usize, usize)> {
    let (major, minor) = label.split_once('.')?;
    Some((major.parse().ok()?, minor.parse().ok()?))
}

/// Whether an engine with API version `api` drops traffic from other hosts to the network of this
/// bridge. `rules`: the engine's chain for bridges, as `iptables -S` prints it.
fn blocks_remote_traffic(
    api: (usize, usize),
    created_by: Option<(usize, usize)>,
    bridge: &str,
    rules: &str,
) -> bool {
    let drops = format!("-A DOCKER ! -i {bridge} -o {bridge} -j DROP");
    api >= KNOWS_UNPROTECTED
        && match created_by {
            Some(created_by) => created_by < KNOWS_UNPROTECTED,
            None => rules.lines().any(|rule| rule == drops),
        }
}

impl BridgeNetworks {
    /// Checks all networks after a connection to the engine was opened, because its version may
    /// have changed.
    pub(super) async fn recreate_outdated_networks(&self) -> Result<()> {
        let tables = self.networks.tables().borrow().clone();
        for found in self.list_swarm_networks().await? {
            if let Some(network) = tables.networks.get(&found.id) {
                self.ensure_network(network).await?;
            }
        }
        Ok(())
    }

    /// Whether a network of the engine has to be recreated.
    pub(super) async fn must_recreate(&self, found: &EngineNetwork) -> Result<bool> {
        let api = self.client.api_version().await?;
        if api < KNOWS_UNPROTECTED || found.created_by.is_some_and(|by| by >= KNOWS_UNPROTECTED) {
            return Ok(false);
        }
        // Without the `iptables` program the engine has no such rules.
        let rules = kernel::run_program("iptables", &["-w", "5", "-S", "DOCKER"], "").await;
        let (bridge, rules) = (bridge_name(&found.id), rules.unwrap_or_default());
        let created_by = found.created_by;
        Ok(blocks_remote_traffic(api, created_by, &bridge, &rules))
    }

    /// Removes a network of the engine, and remembers its containers for [`Self::reconnect_containers`].
    pub(super) async fn tear_down_network(&self, found: &EngineNetwork) -> Result<()> {
        let on_it = HashMap::from([("network", vec![found.engine_id.clone()])]);
        let options = all_containers_options(&on_it);
        let containers = self.client.list_containers(TIMEOUT, options).await?;
        tracing::warn!(
            network = found.name,
            containers = containers.len(),
            "recreating a network because the upgraded Docker Engine blocks its traffic from other hosts"
        );
        for id in containers.into_iter().filter_map(|container| container.id) {
            let Some(inspected) = self.find_container(&id).await? else {
                continue;
            };
            let networks = inspected.network_settings.and_then(|s| s.networks);
            let place = networks.and_then(|mut networks| networks.remove(&found.name));
            if let Some(place) = place {
                let mut waiting = self.waiting.lock().await;
                let of_network = waiting.entry(found.id.clone()).or_default();
                of_network.push((id.clone(), reconnect_settings(place)));
            }
            self.disconnect_container(&found.engine_id, &id).await?;
        }
        self.remove_network(found).await
    }

    /// Reconnects the containers that were on a network before it was removed.
    pub(super) async fn reconnect_containers(
        &self,
        network: &HostNetwork,
        name: &str,
    ) -> Result<()> {
        let mut all = self.waiting.lock().await;
        let Some(waiting) = all.get_mut(&network.id) else {
            return Ok(());
        };
        while let Some((container, settings)) = waiting.last().cloned() {
            match self.connect_container(name, &container, settings).await {
                Err(error @ RuntimeError::Unavailable(_)) => return Err(error),
                // The container is gone, or already connected to the network.
                Err(error) => tracing::warn!(%error, network = name,
                    "cannot reconnect a container to its network"),
                Ok(()) => {}
            }
            waiting.pop();
        }
        all.remove(&network.id);
        drop(all);
        self.on_container_started().await
    }
}

/// Returns endpoint settings that request the container's addresses and names again.
fn reconnect_settings(place: EndpointSettings) -> EndpointSettings {
    let given = place.ipam_config.unwrap_or_default();
    let held = |addr: Option<String>| addr.filter(|addr| !addr.is_empty());
    EndpointSettings {
        ipam_config: Some(EndpointIpamConfig {
            ipv4_address: held(given.ipv4_address).or(held(place.ip_address)),
            ipv6_address: held(given.ipv6_address).or(held(place.global_ipv6_address)),
            ..EndpointIpamConfig::default()
        }),
        aliases: place.aliases,
        gw_priority: place.gw_priority,
        ..EndpointSettings::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_networks_from_an_older_engine_are_recreated() {
        let rules = "-N DOCKER\n-A DOCKER ! -i skep-a -o skep-a -j DROP\n\
                     -A DOCKER ! -i skep-b -o skep-b -j ACCEPT\n";
        let (old, new) = ((1, 41), (1, 51));
        assert!(blocks_remote_traffic(new, Some(old), "skep-b", ""));
        assert!(!blocks_remote_traffic(new, Some(new), "skep-a", rules));
        assert!(
            !blocks_remote_traffic(old, Some(old), "skep-a", rules),
            "it is still there"
        );
        // Without the label with the API version, the engine's firewall rules decide.
        assert!(blocks_remote_traffic(new, None, "skep-a", rules));
        assert!(!blocks_remote_traffic(new, None, "skep-b", rules));
        assert_eq!(parse_api_version_label("1.47"), Some((1, 47)));
        assert_eq!(parse_api_version_label("latest"), None);
    }

    #[test]
    fn container_regains_its_addresses() {
        let place = reconnect_settings(EndpointSettings {
            ip_address: Some("10.0.0.5".to_owned()),
            global_ipv6_address: Some(String::new()),
            aliases: Some(vec!["db".to_owned()]),
            network_id: Some("gone".to_owned()),
            ..EndpointSettings::default()
        });
        let addresses = place.ipam_config.unwrap();
        assert_eq!(addresses.ipv4_address.as_deref(), Some("10.0.0.5"));
        assert_eq!((addresses.ipv6_address, place.network_id), (None, None));
        assert_eq!(place.aliases.unwrap(), ["db"]);
    }
}
