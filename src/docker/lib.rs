//! Docker's API on this host. Skep answers requests about the swarm; all others are relayed byte
//! for byte to the host's own engine.
//!
//! A request's way: [`connection`] reads its head, [`router`] finds its row in the table [`routes`]
//! and calls the handler there. A request without a row is the engine's.
//!
//! Invariant: does not depend on manager, worker or any rule of the swarm. It calls the daemon as
//! every client does and converts the response to Docker's format, so both APIs behave alike.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

#[cfg(test)]
mod arbitrary_input;
mod attach;
mod body;
mod case_insensitive;
mod compat;
mod connection;
mod containers;
mod error;
mod event_history;
mod events;
mod exec;
mod field_versions;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod head;
pub mod import;
pub mod json;
mod listener;
mod local_network;
mod logs;
mod networks;
mod pin;
mod query;
mod reads;
mod relay;
mod response;
mod response_cache;
mod router;
mod routes;
mod stream;
mod swarm;
mod system;
mod version;
mod wire;
mod writes;

pub use connection::{SecondaryApi, Stream, serve, serve_authenticated_connection};
pub use listener::Listener;
pub use router::Router;
