//! Explains how much of its quotas a stack uses.

use skep_proto::grants::{Quota, StackOwned, grant_name};
use skep_proto::v1::Service;

use crate::state::World;

/// Returns a note on each quota of a stack.
pub(super) fn stack_quota_notes(world: &World, stack: &str) -> Vec<String> {
    describe_quota_usage(world, stack)
        .map(|(note, _)| note)
        .collect()
}

/// Iterates over notes on the quotas that keep deployers from adding a task to a service.
pub(super) fn exhausted_quota_notes(
    world: &World,
    service: &Service,
) -> impl Iterator<Item = String> {
    let usage = describe_quota_usage(world, service.owner_stack());
    usage.filter_map(|(note, is_reached)| is_reached.then_some(note))
}

fn describe_quota_usage(world: &World, owner: &str) -> impl Iterator<Item = (String, bool)> {
    let (stack, grant) = (grant_name(owner), world.stack_grant(owner));
    Quota::ALL.into_iter().filter_map(move |quota| {
        let (name, limit) = (quota.name(), quota.limit(&grant)?);
        let used = world.quota_used(owner, quota);
        let (amount, most) = (quota.format_quantity(used), quota.format_quantity(limit));
        let mut note = format!("stack {stack} uses {amount} of its quota {name}={most}");
        if used >= limit {
            note += &format!("; to let deployers add more: skep stack grant {stack} --{name} MORE");
        }
        Some((note, used >= limit))
    })
}
