//! Verbs for contexts: records the certificate of a new one, and revokes all of a name.

use skep_proto::v1::{
    Cluster, ContextGrant, ContextRole, RecordContext, RemovedNode, RevokeContext,
};
use skep_proto::{Code, Error, Result};

use super::cluster::require_cluster;
use super::{Context, ExecutedWrite, put_change};
use crate::state::{Nanos, SECOND_NS, check};

/// Maximum length of a context's name, in characters.
pub const NAME_LEN_MAX: usize = 64;
/// Longest lifetime of a context's certificate.
pub const VALID_FOR_NS_MAX: Nanos = 10 * 365 * 24 * 3_600 * SECOND_NS;
/// Maximum certificates that are recorded at once. All of them are part of the cluster object, which
/// is written as a whole.
const CONTEXTS_MAX: usize = 1_000;
/// Maximum stacks and prefixes of one scope.
const SCOPE_MAX: usize = 100;
/// Maximum length of a stack's name or of a prefix, in characters.
const SCOPE_NAME_LEN_MAX: usize = 63;

/// Validates the name, role and scope of a new context.
pub fn validate(grant: &ContextGrant) -> Result<()> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    let name = &grant.name;
    if name.is_empty() || name.len() > NAME_LEN_MAX || !name.chars().all(allowed) {
        let message = format!("must be 1 to {NAME_LEN_MAX} letters, digits or any of -_.@");
        return Err(Error::invalid("name", message));
    }
    let has_scope = !grant.stacks.is_empty() || !grant.prefixes.is_empty();
    match grant.role() {
        ContextRole::Unspecified => {
            return Err(Error::invalid("role", "is not supported by this version")
                .hint("valid values: viewer, deployer, operator, administrator"));
        }
        ContextRole::Deployer if !has_scope => {
            return Err(Error::invalid("role", "a deployer needs a scope").hint(
                "use --stack NAME for a stack, or --prefix TEXT for names that start with TEXT",
            ));
        }
        ContextRole::Deployer => {}
        _ if has_scope => {
            return Err(Error::invalid("role", "only a deployer can have a scope")
                .hint("use --role deployer, or omit --stack and --prefix"));
        }
        _ => {}
    }
    for (field, names) in [("stacks", &grant.stacks), ("prefixes", &grant.prefixes)] {
        check::check_max_count(field, "entries", names.len(), SCOPE_MAX)?;
        let is_bad = |name: &&String| {
            name.is_empty() || name.len() > SCOPE_NAME_LEN_MAX || !name.chars().all(allowed)
        };
        if let Some(bad) = names.iter().find(is_bad) {
            let message = format!(
                "{bad:?} is not a valid name prefix: use 1 to {SCOPE_NAME_LEN_MAX} letters, \
                 digits, - and _"
            );
            return Err(Error::invalid(field, message));
        }
    }
    Ok(())
}

pub(super) fn record_client_context(
    context: &Context<'_>,
    verb: &RecordContext,
) -> Result<ExecutedWrite> {
    let grant = check::required("grant", verb.grant.as_ref())?;
    validate(grant)?;
    let about = format!("context {}", grant.name);
    let mut next = without_expired_contexts(context)?;
    let same =
        |old: &ContextGrant| old.name == grant.name && old.not_after_ns == grant.not_after_ns;
    if next.contexts.iter().any(same) {
        let message = "a certificate with this name and expiry already exists";
        return Err(Error::new(Code::Exists, message).on(about));
    }
    if next.contexts.len() >= CONTEXTS_MAX {
        let message = format!("the limit of {CONTEXTS_MAX} contexts has been reached");
        let hint = "list contexts with skep context ls --all; each is removed when it expires";
        return Err(Error::new(Code::Exhausted, message).on(about).hint(hint));
    }
    next.contexts.push(ContextGrant {
        created_at_ns: context.now,
        revoked_at_ns: 0,
        ..grant.clone()
    });
    Ok(context.respond_without_object(&grant.name, vec![put_change(next)]))
}

/// Refuses all certificates of the name: the recorded ones, and those from before they were
/// recorded.
pub(super) fn revoke(context: &Context<'_>, verb: &RevokeContext) -> Result<ExecutedWrite> {
    let name = &verb.name;
    if name.is_empty() {
        return Err(
            Error::invalid("name", "is empty").hint("run skep context ls --all to list contexts")
        );
    }
    // Revoked names and removed nodes are on one list, so the node would be locked out.
    if context.world.node(name).is_some() {
        return Err(
            Error::precondition(format!("{name} is a node, not a context"))
                .on(format!("node {name}"))
                .hint(format!(
                    "to remove the node from the swarm: skep node rm {name}"
                )),
        );
    }
    let mut next = without_expired_contexts(context)?;
    let mut revoked = 0;
    for grant in &mut next.contexts {
        if grant.name == *name && grant.revoked_at_ns == 0 {
            grant.revoked_at_ns = context.now;
            revoked += 1;
        }
    }
    let was_listed = next.removed_nodes.iter().any(|r| r.node_id == *name);
    if revoked == 0 && was_listed {
        let warning = format!("context {name} was already revoked");
        return Ok(context
            .respond_without_object(name, Vec::new())
            .with_warnings(vec![warning]));
    }
    let warnings = match revoked {
        0 => vec![format!(
            "there is no record of context {name}; any certificates with that name that predate \
             context roles will now be rejected"
        )],
        _ => Vec::new(),
    };
    next.removed_nodes
        .retain(|removed| removed.node_id != *name);
    next.removed_nodes.push(RemovedNode {
        why: String::new(),
        node_id: name.clone(),
        until_ns: context.now.saturating_add(VALID_FOR_NS_MAX),
    });
    Ok(context
        .respond_without_object(name, vec![put_change(next)])
        .with_warnings(warnings))
}

/// Returns the cluster object without contexts that have expired.
fn without_expired_contexts(context: &Context<'_>) -> Result<Cluster> {
    let mut next = Cluster::clone(require_cluster(context)?);
    next.contexts
        .retain(|grant| grant.not_after_ns > context.now);
    Ok(next)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::write_request::Verb;

    use super::*;
    use crate::testing::{NODE, Swarm};

    #[test]
    fn node_is_not_accepted_as_a_context() {
        let mut swarm = Swarm::founded();
        let revoke = |name: &str| {
            Verb::RevokeContext(RevokeContext {
                name: name.to_owned(),
            })
        };
        let refused = swarm.err(revoke(NODE));
        assert_eq!(refused.code(), Code::Precondition);
        assert!(refused.hint.contains("skep node rm"), "{}", refused.hint);
        assert_eq!(swarm.cluster().removed_nodes, []);
        swarm.ok(revoke("ann"));
    }
}
