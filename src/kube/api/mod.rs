//! Kubernetes' API: stock `kubectl` on a swarm, through the listeners of Docker's API.
//!
//! `path` and `request` parse what clients send, `state` reads the swarm, `view` shows its services,
//! tasks and nodes as Kubernetes' objects, and `write` turns objects into services. `kept` stores
//! the objects as they were written: a workload in a label of its service, so that both change in
//! one commit, and every other object in a config of its own.
//!
//! Invariant: a client of the managers like Docker's API, without a rule of the swarm. Holds nothing
//! between requests but recent lists, for watches that continue them.

mod claims;
mod connection;
mod convert;
mod exec;
mod forward;
mod history;
mod limits;
mod list;
mod logs;
mod merge;
mod names;
mod path;
mod ports;
mod quota;
mod request;
mod response;
mod review;
mod router;
mod spdy;
mod state;
mod stored;
mod upgrade;
mod view;
mod watch;
mod write;

pub use connection::serve;
pub use path::is_kube_request;
pub use router::Router;
#[cfg(any(test, feature = "fuzzing"))]
pub use write::fuzzing;
