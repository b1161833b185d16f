//! Look-ups by owner: the services of a stack, its grant, and the stack that a name belongs to.

use std::sync::Arc;

use skep_proto::grants::{Quota, grant_name};
use skep_proto::v1::{ContextRole, Service, StackGrant};

use super::World;
use super::world::rows_with_ids;

/// Level of the state from which it records owners, grants and what hosts use.
const LEVEL: u32 = 3;

/// Whether `name` has the form `STACK_…`, in any case.
pub(crate) fn has_stack_prefix(name: &str, stack: &str) -> bool {
    let parts = name.split_at_checked(stack.len());
    !stack.is_empty()
        && parts
            .is_some_and(|(head, rest)| head.eq_ignore_ascii_case(stack) && rest.starts_with('_'))
}

impl World {
    /// Whether the state's level includes owners. Below it, labels stand in for them.
    pub(crate) fn supports_owners(&self) -> bool {
        self.level() >= LEVEL
    }

    /// Returns the level to which the state has to rise because there are deployers to confine.
    pub fn schema_level_needed_for_owners(&self) -> Option<u32> {
        let mut contexts = self.cluster().into_iter().flat_map(|c| &c.contexts);
        let has_deployer =
            contexts.any(|c| c.role() == ContextRole::Deployer && c.revoked_at_ns == 0);
        (has_deployer && !self.supports_owners()).then_some(LEVEL)
    }

    /// Returns the grant of an owner.
    pub(crate) fn stack_grant(&self, owner: &str) -> StackGrant {
        self.cluster()
            .map(|c| c.stack_grant(owner))
            .unwrap_or_default()
    }

    /// Iterates over the services that the grant of an owner covers.
    pub(crate) fn services_owned_by<'a>(
        &'a self,
        owner: &str,
    ) -> impl Iterator<Item = &'a Arc<Service>> + use<'a> {
        let ids = self.index.services_by_owner.get(grant_name(owner));
        rows_with_ids(ids, &self.services)
    }

    /// Returns how much of a quota the services of an owner take.
    pub(crate) fn quota_used(&self, owner: &str, quota: Quota) -> i64 {
        let services = self.services_owned_by(owner).map(AsRef::as_ref);
        quota.total_usage(services, self.node_count())
    }

    /// Iterates over the stacks that have services, a grant or a deployer; some more than once.
    pub(crate) fn stacks(&self) -> impl Iterator<Item = &str> {
        let named = self.cluster().into_iter().flat_map(|cluster| {
            let contexts = cluster.contexts.iter().filter(|c| c.revoked_at_ns == 0);
            let granted = cluster.grants.iter().map(|grant| &grant.stack);
            contexts.flat_map(|context| &context.stacks).chain(granted)
        });
        let all = self.index.services_by_owner.keys().chain(named);
        all.map(String::as_str)
    }
}
