//! Library of a Skep manager. See `ARCHITECTURE.md` for an overview.
//!
//! A manager acts on what the pure functions of `skep_core` decide: it commits, answers and
//! dispatches. They are re-exported here under the paths that other crates have used.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod audit;
pub mod backups;
mod bootstrap;
mod clock;
mod compat;
pub mod consensus;
pub mod control;
pub mod dispatch;
pub mod drill;
mod https;
pub mod identity;
pub mod images;
pub mod keys;
pub mod manager;
mod metrics;
mod prometheus;
mod proposer;
mod roles;
pub mod seam;
mod serve;
pub mod volume_backups;

pub use skep_core::state;
#[cfg(feature = "testing")]
pub use skep_core::testing;

/// The planner, under the name that other crates have used.
pub mod engine {
    pub use skep_core::explain::explain;
    pub use skep_core::planner::Planner as Engine;
    pub use skep_core::planner::*;
}
