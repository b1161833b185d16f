//! Migration from a live Docker Swarm: the objects that are missing here, their volumes, and the
//! takeover of running stacks.
//!
//! Invariant: pure; `skep import` reads, prints and applies.

pub mod plan;
pub mod takeover;
#[cfg(test)]
mod tests;
pub mod volumes;
