//! The control API: turns writes into transactions and answers reads.
//!
//! [`skep_core::verbs`] turn each write into changes; [`skep_core::read`] filters objects, fills in
//! observed values and derives events; both are pure. [`ControlService`] is the gRPC service over
//! them. Every other API of a manager is a thin layer over these two.
//!
//! Invariant: nothing else defines what a verb means, so that all APIs agree; and nothing
//! here waits for anything but the world and the leader.

mod backlog;
mod backup;
mod call;
mod check;
mod containers;
mod dependencies;
mod explanation;
mod feed;
mod history;
mod issue;
mod managers;
mod names;
mod pending_audit;
mod permits;
mod prepare;
mod quorum;
mod reach;
mod record;
mod service;
mod stream;
#[cfg(test)]
mod tests;
mod volumes;
mod watch;

pub use crate::compat::control::*;
pub(crate) use backup::stream_backup;
pub use dependencies::{
    ControlDependencies, LoadMetricsProvider, LogProvider, ManagerTerminator, MemberHealth,
    NetworkStatusProvider,
};
pub use reach::{ContainerConnector, ContainerRequests, ContainerResponses};
pub use service::ControlService;
