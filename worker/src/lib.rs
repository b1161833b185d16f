//! The worker of a node: holds a session with the leader, runs the tasks assigned to it, and
//! reports their status. Does not depend on the manager's code, only on the protocol in
//! `skep_proto`.
//!
//! - [`Worker`]: one worker, started and stopped as a whole.
//! - `session`: finds the leader, keeps one stream to it, and sends heartbeats.
//! - `task`: a state machine per task, and the set of them.
//! - [`identity`]: joins a host to the swarm and renews its certificate.
//! - [`runtime`]: container runtimes: a Docker Engine, or a simulation.
//! - `network`: endpoints, routes and encryption of the swarm's networks.
//! - `names`: a DNS server for those networks.
//! - `files`: secrets and configs, in memory only.
//! - `store`: state that survives a restart of the agent.
//! - `images`: image transfers between nodes.
//! - `measure`: resource use of the host and its tasks.
//! - `logs`: container logs, streamed on request.
//! - `reach`: access to containers from elsewhere in the swarm, such as exec, attach and copy.
//! - `volumes`: volumes of this host, read and written as streams.
//! - `remnants`: removes containers that this host left behind as an earlier node.
//! - `requirements`: detects a rootless engine and an outdated `nft`.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod compat;
pub mod identity;
#[allow(clippy::disallowed_methods, reason = "not simulated")]
pub mod network;
pub mod runtime;

mod clock;
mod config;
mod describe;
mod disk;
mod files;
#[doc(hidden)]
pub mod fuzzing;
mod generic;
mod gpus;
mod host_use;
mod hostname;
#[allow(clippy::disallowed_methods, reason = "not simulated")]
mod images;
mod logs;
mod measure;
#[allow(clippy::disallowed_methods, reason = "not simulated")]
mod names;
mod reach;
mod remnants;
mod requirements;
mod session;
mod store;
mod task;
#[allow(clippy::disallowed_methods, reason = "not simulated")]
mod volumes;
mod worker;

pub use config::{Heartbeats, WorkerConfig, WorkerStatus};
pub use describe::without_engine;
pub use generic::parse_declared as declared_resources;
pub use hostname::configured_or_system as hostname;
pub use measure::{Loads, Named};
pub use requirements::check_host;
pub use worker::Worker;
