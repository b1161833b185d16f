//! The single binary: command line, daemon and drill. Depends on manager and worker.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]
// The main function is libFuzzer's.
#![cfg_attr(fuzzing, no_main)]

pub mod backup;
pub mod cli;
pub mod client;
pub mod daemon;
pub mod dashboard;
pub mod docker;
pub mod drill;
pub mod format;
#[cfg(test)]
#[doc(hidden)]
pub mod fuzzing;
pub mod import;
pub mod json;
mod kube;
mod parse;
pub mod stack;
mod stall;
pub mod suggest;
mod terms;
pub mod text;
pub mod top;
pub mod ui;

/// Deprecated name of [`json`].
pub use json as shape;
