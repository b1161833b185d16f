//! Access control of gRPC. One table says who may call each method, how large a message
//! may be, and how many calls one caller may make ([`METHODS`]). [`AccessLayer`]
//! enforces it before a message is read, so that refused messages are never decoded.
//!
//! The table knows certificates, not the swarm's state, so each handler
//! also checks whether its caller is still a member, and with which role.

mod body;
mod buffered;
mod layer;
mod memory_estimate;
mod table;
mod unread;
mod usage;

pub use crate::compat::access::*;
pub use body::bytes_with_guard;
pub use layer::{AccessLayer, AccessService};
pub use table::{AllowedCallers, METHODS, Method, find_method};

/// Maximum size of one answer of a manager to people's clients, bytes. Lists grow with the swarm: one
/// of 2,000 services has 20 MB if their specs are large.
pub const ANSWER_BYTES_MAX: usize = 64 << 20;
