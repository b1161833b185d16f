//! Network between managers: connection cache, Raft's client calls and gRPC service, and streams
//! that detect a dead process.

mod client;
mod heartbeats;
mod link;
mod peers;
mod server;

pub(super) use client::PeerClientFactory;
#[cfg(test)]
pub(super) use heartbeats::HeartbeatStream;
pub(super) use link::maintain_peer_links;
pub(super) use peers::{PeerConnections, TrafficClass};
pub use server::RaftService;

/// Maximum message size, sent or received: about a MiB of entries, one entry of any size beyond
/// that, and room for the rest.
pub(super) const MESSAGE_BYTES_MAX: usize = 4 << 20;
