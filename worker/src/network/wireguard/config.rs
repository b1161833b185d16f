//! Desired configuration of the WireGuard device and its tunnel, from the leader's network tables.
//! Pure.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use imbl::OrdMap;
use skep_proto::v1::{Encryption, Peer};

use super::keys::Key;
use crate::network::plan::chains::LocalHostSettings;
use crate::network::plan::hash64;

/// Overhead of a packet in WireGuard, with its UDP header and without the IP header.
pub const DEVICE_BYTES: u32 = 40;
/// Overhead of a packet in the VXLAN tunnel on the device, with its UDP and IPv6 headers.
pub const TUNNEL_BYTES: u32 = 70;

/// WireGuard peer: the host that has a public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// Address and UDP port at which the host receives WireGuard packets.
    pub endpoint: SocketAddr,
    /// Only address that the peer may have on the WireGuard device (`AllowedIPs`).
    pub addr: Ipv6Addr,
}

/// WireGuard configuration without the private key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// UDP port of the WireGuard device, the same on all hosts.
    pub port: u16,
    /// This host's addresses on the WireGuard device: the one in use, then its successor.
    pub own: Vec<Ipv6Addr>,
    /// Peers by public key. A host has two keys while it changes them.
    pub peers: BTreeMap<Key, PeerConfig>,
    /// Address of each other host on the WireGuard device, by the host's own address.
    pub hosts: BTreeMap<IpAddr, Ipv6Addr>,
}

impl Config {
    /// Derives the configuration of the host `node_id`, with its tunnel settings `here` and public
    /// keys `own`.
    pub fn from_peers(
        peers: &OrdMap<String, Arc<Peer>>,
        node_id: &str,
        here: &LocalHostSettings,
        own: &Encryption,
    ) -> Self {
        let mut config = Self {
            port: here.port.saturating_add(1),
            own: host_public_keys(own)
                .map(|key| link_local_addr(&key))
                .collect(),
            ..Self::default()
        };
        let mut hosts = BTreeMap::<IpAddr, &Peer>::new();
        for peer in peers.values().filter(|peer| peer.node_id != node_id) {
            let addr = peer.addr.parse::<IpAddr>().ok();
            let Some(addr) = addr.filter(|addr| here.addr != Some(*addr)) else {
                continue;
            };
            let known = hosts.entry(addr).or_insert(peer);
            if known.since_ns < peer.since_ns {
                *known = peer;
            }
        }
        for (host, peer) in hosts {
            for key in peer.encryption.iter().flat_map(host_public_keys) {
                let addr = link_local_addr(&key);
                config.hosts.entry(host).or_insert(addr);
                let endpoint = SocketAddr::from((host, config.port));
                let end = PeerConfig { endpoint, addr };
                config.peers.entry(key).or_insert(end);
            }
        }
        config
    }

    /// Returns the `wg addconf` lines for the peers that `these` selects.
    pub fn peer_sections(&self, these: impl Fn(&Key, &PeerConfig) -> bool) -> String {
        let mut lines = String::new();
        for (key, end) in self.peers.iter().filter(|(key, end)| these(key, end)) {
            let (key, PeerConfig { endpoint, addr }) = (STANDARD.encode(key), end);
            let _ = writeln!(
                lines,
                "[Peer]\nPublicKey = {key}\nEndpoint = {endpoint}\nAllowedIPs = {addr}/128"
            );
        }
        lines
    }
}

/// Returns a host's WireGuard public keys, the one in use first.
fn host_public_keys(encryption: &Encryption) -> impl Iterator<Item = Key> {
    let keys = [&encryption.key, &encryption.next_key].into_iter();
    keys.filter_map(|key| Key::try_from(key.as_slice()).ok())
}

/// Returns the link-local address of a key, which every host can derive and no other key has.
pub fn link_local_addr(key: &Key) -> Ipv6Addr {
    Ipv6Addr::from((0xfe80_u128 << 112) | u128::from(hash64(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(node_id: &str, addr: &str, keys: &[u8], since_ns: i64) -> (String, Arc<Peer>) {
        let key = |n: usize| keys.get(n).map(|byte| vec![*byte; 32]).unwrap_or_default();
        let peer = Peer {
            node_id: node_id.into(),
            addr: addr.into(),
            since_ns,
            encryption: Some(Encryption {
                key: key(0),
                next_key: key(1),
                ..Encryption::default()
            }),
        };
        (node_id.into(), Arc::new(peer))
    }

    fn config(peers: impl IntoIterator<Item = (String, Arc<Peer>)>) -> Config {
        let here = LocalHostSettings {
            addr: Some([10, 78, 0, 10].into()),
            port: 4789,
            ..LocalHostSettings::default()
        };
        let own = Encryption {
            key: vec![1; 32],
            ..Encryption::default()
        };
        Config::from_peers(&peers.into_iter().collect(), "here", &here, &own)
    }

    #[test]
    fn peer_is_sent_to_by_active_key_and_accepted_by_both() {
        let config = config([
            peer("here", "10.78.0.10", &[1], 1),
            peer("a", "10.78.0.11", &[2, 3], 1),
            peer("b", "10.78.0.12", &[], 1),
        ]);
        assert_eq!(config.own, [link_local_addr(&[1; 32])]);
        let host = IpAddr::from([10, 78, 0, 11]);
        assert_eq!(config.hosts, [(host, link_local_addr(&[2; 32]))].into());
        let keys: Vec<&Key> = config.peers.keys().collect();
        assert_eq!(keys, [&[2; 32], &[3; 32]]);
        let lines = config.peer_sections(|key, _| *key == [3; 32]);
        let addr = link_local_addr(&[3; 32]);
        assert!(addr.is_unicast_link_local(), "{addr}");
        let key = STANDARD.encode([3; 32]);
        assert_eq!(
            lines,
            format!(
                "[Peer]\nPublicKey = {key}\nEndpoint = 10.78.0.11:4790\nAllowedIPs = {addr}/128\n"
            )
        );
    }

    #[test]
    fn reinstalled_host_is_known_by_its_new_keys() {
        for (old, new) in [("a", "b"), ("b", "a")] {
            let config = config([
                peer(old, "10.78.0.11", &[2], 1),
                peer(new, "10.78.0.11", &[3], 2),
            ]);
            assert_eq!(config.peers.keys().collect::<Vec<_>>(), [&[3; 32]]);
        }
    }

    #[test]
    fn invalid_keys_and_addresses_are_skipped() {
        let (id, odd) = peer("a", "10.78.0.11\nPublicKey = x", &[2], 1);
        let mut short = (*peer("b", "10.78.0.12", &[], 1).1).clone();
        short.encryption.get_or_insert_default().key = vec![4; 31];
        let config = config([(id, odd), ("b".into(), Arc::new(short))]);
        assert_eq!((config.peers.len(), config.hosts.len()), (0, 0));
    }
}
