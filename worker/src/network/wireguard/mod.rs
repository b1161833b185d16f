//! Tunnel for networks that are encrypted between hosts.
//!
//! It is a VXLAN tunnel like the other one, but its endpoints have addresses that exist on a
//! WireGuard device only (link-local ones, each derived from a key). The kernel itself sends the
//! tunnel's packets through that device and no other, accepts them from no other, and removes the
//! tunnel with the device: this depends on no firewall rule and no module. Without the device a
//! network has no route to other hosts (`RoutingEntryKey::Unreachable`).

mod config;
mod device;
mod keys;

use std::sync::Arc;
use std::time::Instant;

use imbl::OrdMap;
use skep_proto::id::NodeId;
use skep_proto::v1::{Encryption, HostNetwork, Peer};
use tokio::net::UnixStream;
use tokio::sync::watch;

pub use keys::{Keys, delete_keys};

use self::config::Config;
use crate::network::kernel::{VXLAN_BYTES, remove_wireguard};
use crate::network::plan::chains::LocalHostSettings;
use crate::network::tables::Tables;
use crate::publish::send_if_changed;

/// Difference between the MTUs of unencrypted and encrypted networks, in bytes. Where hosts reach
/// each other by IPv6, both MTUs are smaller by the same amount.
pub const BYTES: u32 = config::DEVICE_BYTES + config::TUNNEL_BYTES - VXLAN_BYTES;

/// Returns the reason why this host cannot join an encrypted network; `None` if it can.
pub fn unsupported_reason(network: &HostNetwork, encryption: &Encryption) -> Option<String> {
    let why = &encryption.error;
    (network.encrypted && !why.is_empty()).then(|| {
        let name = &network.name;
        format!("network {name} is encrypted, but this host does not support encryption: {why}")
    })
}

/// Manages the keys, WireGuard device and tunnel of one host.
#[derive(Default)]
pub struct Wireguard {
    node_id: NodeId,
    keys: Option<Keys>,
    /// Public keys that this host announces, or the reason why it cannot encrypt.
    status: watch::Sender<Option<Encryption>>,
    applied: Option<AppliedConfig>,
    /// Connection to the userspace WireGuard process, where the kernel has no WireGuard; it closes
    /// when the process ends.
    userspace: Option<UnixStream>,
    /// Whether this host is known to support WireGuard.
    is_supported: bool,
}

/// Input from which the WireGuard device was last configured.
struct AppliedConfig {
    peers: OrdMap<String, Arc<Peer>>,
    here: LocalHostSettings,
    config: Config,
}

impl Wireguard {
    /// Creates the state of the host `node_id`. Without keys it sets up no tunnel.
    pub fn new(
        node_id: &str,
        keys: Option<Keys>,
        status: watch::Sender<Option<Encryption>>,
    ) -> Self {
        Self {
            node_id: node_id.into(),
            keys,
            status,
            ..Self::default()
        }
    }

    /// Whether the tunnel of encrypted networks is up.
    pub fn is_up(&self) -> bool {
        self.applied.is_some()
    }

    /// Waits until the userspace WireGuard process ends; forever if there is none.
    pub async fn wait_for_userspace_exit(&self) {
        match &self.userspace {
            // The process sends nothing unasked, so its socket becomes readable only at its end.
            Some(userspace) => drop(userspace.readable().await),
            None => std::future::pending().await,
        }
    }

    /// Configures the tunnel as the network tables say; without `look` only if they have changed.
    /// Returns whether routes through it may be gone.
    pub async fn reconcile(
        &mut self,
        tables: &Tables,
        here: &LocalHostSettings,
        look: bool,
    ) -> bool {
        let Some(keys) = &mut self.keys else {
            return false;
        };
        let is_wanted = tables.networks.values().any(|network| network.encrypted);
        let is_known = match &self.applied {
            Some(applied) => {
                is_wanted && applied.here == *here && applied.peers.ptr_eq(&tables.peers)
            }
            None => !is_wanted,
        };
        if is_known && !look && self.status.borrow().is_some() {
            return false;
        }
        let own = tables.peers.get(self.node_id.as_str());
        let announced = own.and_then(|peer| peer.encryption.as_ref());
        let renewed = keys.renew(announced, Instant::now()).await;
        let mut encryption = keys.public_keys();
        let was_up = self.is_up();
        let done = match renewed {
            Ok(()) if is_wanted => self.configure(tables, here).await,
            Ok(()) => self.tear_down().await,
            Err(why) => Err(why),
        };
        let is_new = *done.as_ref().unwrap_or(&true);
        if done.is_err() {
            self.applied = None;
            self.userspace = None;
        }
        let why = done.err().unwrap_or_default();
        encryption.error.clone_from(&why);
        if send_if_changed(&self.status, Some(encryption)) && !why.is_empty() {
            tracing::info!(%why, "encrypted networks are not available on this host");
        }
        was_up != self.is_up() || is_new
    }

    async fn configure(
        &mut self,
        tables: &Tables,
        here: &LocalHostSettings,
    ) -> Result<bool, String> {
        let Some(keys) = &self.keys else {
            return Ok(false);
        };
        let config = Config::from_peers(&tables.peers, &self.node_id, here, &keys.public_keys());
        let before = self.applied.as_ref().map(|applied| &applied.config);
        let is_new = device::configure_device(&config, before, keys, here).await?;
        let is_alive = |userspace: &UnixStream| userspace.try_read(&mut [0]).is_err();
        if !self.userspace.as_ref().is_some_and(is_alive) {
            self.userspace = device::connect_userspace().await;
        }
        self.is_supported = true;
        self.applied = Some(AppliedConfig {
            peers: tables.peers.clone(),
            here: here.clone(),
            config,
        });
        Ok(is_new)
    }

    /// Removes device and tunnel, as no network is encrypted; still checks whether this host
    /// supports them.
    async fn tear_down(&mut self) -> Result<bool, String> {
        self.applied = None;
        self.userspace = None;
        remove_wireguard().await?;
        if !self.is_supported {
            device::check_support().await?;
            self.is_supported = true;
        }
        Ok(false)
    }
}
