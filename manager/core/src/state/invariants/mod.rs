//! Invariants that every replicated state must meet, whatever the planner decides. They share no
//! code with the planner, and are checked after every step of a simulation.

mod address;
mod capacity;
mod generic;
mod history;
mod host_port;
mod job;
mod max_replicas;
mod node;
mod port;
mod reference;
mod slot;
mod volume;

use std::fmt;

use super::World;

/// A violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name, which is that of its file.
    pub property: &'static str,
    /// Description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.what)
    }
}

type InvariantCheck = (&'static str, fn(&World) -> Vec<String>);

const PROPERTIES: &[InvariantCheck] = &[
    ("slot", slot::find_violations),
    ("node", node::find_violations),
    ("capacity", capacity::find_violations),
    ("generic", generic::find_violations),
    ("host_port", host_port::find_violations),
    ("max_replicas", max_replicas::find_violations),
    ("reference", reference::find_violations),
    ("history", history::find_violations),
    ("job", job::find_violations),
    ("address", address::find_violations),
    ("port", port::find_violations),
    ("volume", volume::find_violations),
];

/// Returns all violated invariants of a state between two transactions.
pub fn check(world: &World) -> Vec<Violation> {
    let violations = PROPERTIES.iter().flat_map(|&(property, check)| {
        let found = check(world).into_iter();
        found.map(move |what| Violation { property, what })
    });
    violations.collect()
}
