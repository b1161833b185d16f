//! The single binary: command line, daemon and drill. Depends on manager and worker,
//! unless it is built without the feature `daemon`.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]
// The main function is libFuzzer's.
#![cfg_attr(fuzzing, no_main)]

pub mod backup;
pub mod cli;
mod compat;
#[cfg(feature = "daemon")]
pub mod daemon;
pub mod dashboard;
pub mod drill;
pub mod format;
#[cfg(test)]
#[doc(hidden)]
pub mod fuzzing;
pub mod import;
pub mod top;
pub mod ui;

pub use compat::root::*;
