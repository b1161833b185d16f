//! Cache of connections to managers, so that asking a follower again who leads needs no new
//! handshake.

use std::collections::BTreeMap;
use std::time::Duration;

use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial_lazy};
use tonic::transport::Channel;

/// Returns the timeouts and keepalives of a worker's connections. Keepalives are rare, because each
/// one costs every manager a ping per worker, and heartbeats and parallel calls detect silent
/// managers sooner.
pub fn dial_options() -> DialOptions {
    DialOptions {
        connect_timeout: Duration::from_millis(1500),
        // A manager to which very many workers connect at once does their TLS handshakes in order.
        handshake_timeout: Some(Duration::from_secs(15)),
        keepalive_interval: Duration::from_secs(10),
        keepalive_timeout: Duration::from_secs(5),
        ..DialOptions::default()
    }
}

/// Returns a lazy connection to the node `node_id` for image and volume transfers.
pub(crate) fn dial_peer(addr: &str, node_id: &str, credentials: &Credentials) -> Channel {
    let options = DialOptions {
        // Behind a firewall nothing answers, and another source or a manager can carry the data.
        connect_timeout: Duration::from_secs(2),
        window_bytes: 8 << 20,
        node_id: Some(node_id.to_owned()),
        ..DialOptions::default()
    };
    let trust = ClientTlsMode::Credentials(credentials.clone());
    dial_lazy(addr, &trust, &options)
}

/// Cached connections to managers, by address.
#[derive(Debug)]
pub struct Dialer {
    credentials: Credentials,
    /// Expiry of the certificate that the cached connections were made with.
    not_after_ns: i64,
    channels: BTreeMap<String, Channel>,
}

impl Dialer {
    /// Creates an empty cache of connections.
    pub fn new(credentials: Credentials) -> Self {
        Self {
            not_after_ns: credentials.peer().not_after_ns,
            credentials,
            channels: BTreeMap::new(),
        }
    }

    /// Returns the connection to a manager, which is dialled at its first use and after each
    /// failure.
    pub fn channel(&mut self, addr: &str) -> Channel {
        let not_after_ns = self.credentials.peer().not_after_ns;
        if not_after_ns != self.not_after_ns {
            // New connections use the renewed certificate.
            self.channels.clear();
            self.not_after_ns = not_after_ns;
        }
        self.channels
            .entry(addr.to_owned())
            .or_insert_with(|| {
                let trust = ClientTlsMode::Credentials(self.credentials.clone());
                dial_lazy(addr, &trust, &dial_options())
            })
            .clone()
    }

    /// Drops the connections to all addresses that are not `wanted`.
    pub fn retain(&mut self, wanted: impl Fn(&str) -> bool) {
        self.channels.retain(|addr, _| wanted(addr));
    }

    /// Drops the connection to `addr`; the next use dials again.
    pub fn drop_connection(&mut self, addr: &str) {
        self.channels.remove(addr);
    }
}
