//! `skep top`: hosts, services and tasks, live on a terminal.
//!
//! Invariant: calls managers as any client does. The screen does no I/O, which makes it testable.

mod columns;
mod detail;
mod feed;
mod gauges;
mod list;
mod logs;
mod render;
mod run;
mod screen;
mod swarm;
#[cfg(test)]
mod tests;

pub use run::{Options, run};
