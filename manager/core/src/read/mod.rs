//! Reads of the replicated state: one object, a filtered list, recent events.
//!
//! Invariant: responses contain no secrets, and look the same whichever manager answers, so
//! that a client may ask any.

mod brief;
mod event;
pub(crate) mod filter;
mod list;
pub mod volumes;

pub use event::{EventFilter, FilterableEvent, leader_events, non_task_events, transaction_events};
pub use list::{get, get_if_version_matches, list};

use std::collections::BTreeMap;

use skep_proto::v1::{Node, Object, Reachability, object};

pub use crate::compat::read::*;
use crate::redact;

/// Observations that are not in the replicated state, and are added to manager nodes in responses.
#[derive(Debug, Clone, Default)]
pub struct LiveManagerStatus {
    /// Id of the node that a client means by `self`.
    pub self_node_id: String,
    /// The leader's Raft id, if a leader is known.
    pub leader: Option<u64>,
    /// The leader's term.
    pub term: u64,
    /// Reachability of the Raft group's members, by Raft id.
    pub reachability: BTreeMap<u64, Reachability>,
    /// Newest level of the state that each of them knows, by Raft id; 0: unknown.
    pub levels: BTreeMap<u64, u32>,
}

impl LiveManagerStatus {
    /// Returns the object as callers may see it: without secrets, and with the observed state.
    pub fn to_response_object(&self, object: impl Into<Object>) -> Object {
        let mut object = redact::redact_object_secrets(object.into());
        if let Some(object::Object::Node(node)) = &mut object.object {
            self.add_manager_status(node);
        }
        object
    }

    /// Adds leadership and reachability to a manager node.
    pub fn add_manager_status(&self, node: &mut Node) {
        if let Some(manager) = &mut node.manager {
            manager.leader = self.leader == Some(manager.raft_id);
            manager.term = if manager.leader { self.term } else { 0 };
            let seen = self.reachability.get(&manager.raft_id).copied();
            manager.reachability = seen.unwrap_or_default().into();
            let level = self.levels.get(&manager.raft_id).copied();
            manager.level = level.unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests;
