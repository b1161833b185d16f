//! Connection cache: one connection per manager and kind of traffic, dialled on demand and again
//! after this manager's certificate has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, dial_lazy};
use skep_proto::v1::raft_client::RaftClient;
use tokio::runtime::Handle;
use tonic::transport::Channel;

use super::MESSAGE_BYTES_MAX;
use crate::consensus::types::{Member, RaftId};

/// Traffic class with its own connection, because entries and snapshots must not delay heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::consensus) enum TrafficClass {
    /// Heartbeats, votes, failure detection, queries.
    Control,
    /// Log entries.
    Log,
    /// Snapshots.
    Bulk,
}

struct Connection {
    addr: String,
    certificate: Vec<u8>,
    client: RaftClient<Channel>,
}

/// Connection cache of this manager.
pub(in crate::consensus) struct PeerConnections {
    credentials: Credentials,
    runtime: Handle,
    connections: Mutex<BTreeMap<(RaftId, TrafficClass), Connection>>,
    /// Newest address of each member. Raft keeps a client for as long as its member is one, whatever
    /// address it had at first.
    addrs: Mutex<BTreeMap<RaftId, String>>,
}

impl PeerConnections {
    pub fn new(credentials: Credentials, runtime: Handle) -> Self {
        Self {
            credentials,
            runtime,
            connections: Mutex::default(),
            addrs: Mutex::default(),
        }
    }

    /// Records the members' addresses, which [`Self::client`] dials from now on.
    pub fn update_addresses(&self, members: &BTreeMap<RaftId, Member>) {
        let addrs = members.iter().map(|(id, node)| (*id, node.addr.clone()));
        *self.addrs.lock() = addrs.collect();
    }

    /// Returns a client for a manager. It dials on the first call, and again on the next call after a
    /// lost connection. `addr` is used if the manager is no member of the group yet.
    pub fn client(&self, id: RaftId, addr: &str, class: TrafficClass) -> RaftClient<Channel> {
        let certificate = self.credentials.cert_pem();
        let addrs = self.addrs.lock();
        let addr = addrs.get(&id).map_or(addr, String::as_str);
        let mut connections = self.connections.lock();
        if let Some(known) = connections.get(&(id, class))
            && known.addr == addr
            && known.certificate == certificate
        {
            return known.client.clone();
        }
        let client = self.dial(class, addr);
        let connection = Connection {
            addr: addr.to_owned(),
            certificate,
            client: client.clone(),
        };
        connections.insert((id, class), connection);
        client
    }

    /// Returns the [`Self::client`] for control traffic.
    pub fn control_client(&self, id: RaftId, addr: &str) -> RaftClient<Channel> {
        self.client(id, addr, TrafficClass::Control)
    }

    /// Returns a client on a separate, uncached connection.
    pub fn dial(&self, class: TrafficClass, addr: &str) -> RaftClient<Channel> {
        // The connection's Tokio tasks must run on consensus' own threads, whoever calls this.
        let _inside = self.runtime.enter();
        let keepalive_interval = match class {
            TrafficClass::Control => Duration::from_secs(2),
            // These connections are mostly idle; the timeout detects a host that fails silently.
            TrafficClass::Log | TrafficClass::Bulk => Duration::from_secs(10),
        };
        let options = DialOptions {
            connect_timeout: Duration::from_millis(1500),
            keepalive_interval,
            keepalive_timeout: Duration::from_secs(2),
            user_timeout: Duration::from_secs(3),
            ..DialOptions::default()
        };
        let trust = ClientTlsMode::Credentials(self.credentials.clone());
        RaftClient::new(dial_lazy(addr, &trust, &options))
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Closes the connections to a removed manager.
    pub fn forget_peer(&self, id: RaftId) {
        self.connections.lock().retain(|(known, _), _| *known != id);
    }
}
