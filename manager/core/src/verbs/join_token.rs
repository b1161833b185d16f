//! Join tokens whose nodes get labels.

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    Cluster, CreateJoinToken, Kind, LabelledToken, NodeSpec, RemoveJoinToken, RootCa,
};
use skep_proto::{Code, Error, Result};

use super::cluster::require_cluster;
use super::{Context, ExecutedWrite, put_if_changed};
use crate::state::cluster::{self, LABELLED_TOKENS_MAX};
use crate::state::node;

const OBJECT: &str = "swarm default";

/// Creates a token for a role and a set of labels, unless there is one, or replaces it.
pub(super) fn create(context: &Context<'_>, verb: &CreateJoinToken) -> Result<ExecutedWrite> {
    let mut next = Cluster::clone(require_cluster(context)?);
    let role = verb.role().word();
    if verb.labels.is_empty() {
        let message = "are missing";
        let hint = format!("skep swarm join-token {role} prints the token without labels");
        return Err(Error::invalid("labels", message).on(OBJECT).hint(hint));
    }
    let spec = NodeSpec {
        labels: verb.labels.clone(),
        role: verb.role,
        ..NodeSpec::default()
    };
    node::validate(&spec)?;
    let root = next.root_ca.as_ref().map(|root| root.digest.clone());
    let token = cluster::join_token("secret", &root.unwrap_or_default(), &verb.secret)?;
    let is_its =
        |other: &&mut LabelledToken| other.role == verb.role && other.labels == verb.labels;
    let count = next.labelled_tokens.len();
    let id = match next.labelled_tokens.iter_mut().find(is_its) {
        Some(present) => {
            if verb.rotate {
                present.token = token;
                present.created_at_ns = context.now;
            }
            present.id.clone()
        }
        None if count >= LABELLED_TOKENS_MAX => {
            let message = format!("there are already {LABELLED_TOKENS_MAX} labelled join tokens");
            let hint = "list the tokens with skep swarm join-token ls, and remove one \
                with skep swarm join-token rm";
            return Err(Error::new(Code::Exhausted, message).on(OBJECT).hint(hint));
        }
        None => {
            let id = context.seed.id("join token", "");
            next.labelled_tokens.push(LabelledToken {
                id: id.clone(),
                token,
                role: verb.role,
                labels: verb.labels.clone(),
                created_at_ns: context.now,
            });
            id
        }
    };
    Ok(store_cluster(context, next, &id))
}

/// Removes a token. Nodes that have joined with it stay.
pub(super) fn remove(context: &Context<'_>, verb: &RemoveJoinToken) -> Result<ExecutedWrite> {
    let mut next = Cluster::clone(require_cluster(context)?);
    let reference = verb.token.as_str();
    let is_it = |token: &&LabelledToken| token.id.starts_with(reference);
    let mut found = next.labelled_tokens.iter().filter(is_it);
    let id = match (found.next(), found.next()) {
        (Some(one), None) if !reference.is_empty() => one.id.clone(),
        (Some(_), Some(_)) if !reference.is_empty() => {
            let message = format!("join token id prefix {reference} is ambiguous");
            return Err(Error::new(Code::Ambiguous, message)
                .hint("use a longer prefix: skep swarm join-token ls"));
        }
        _ => {
            return Err(Error::not_found("join token", reference)
                .hint("skep swarm join-token ls lists the labelled tokens"));
        }
    };
    next.labelled_tokens.retain(|token| token.id != id);
    Ok(store_cluster(context, next, &id))
}

/// Returns the tokens for a new root, whose digest they contain, each with a new secret. One for which
/// there is no secret is dropped, because nobody could join with it.
pub(super) fn regenerate_tokens_for_root_ca(
    found: &Cluster,
    root: &RootCa,
    secrets: &[String],
) -> Result<Vec<LabelledToken>> {
    let tokens = found.labelled_tokens.iter().zip(secrets);
    let renewed = tokens.map(|(token, secret)| {
        Ok(LabelledToken {
            token: cluster::join_token("labelled_secrets", &root.digest, secret)?,
            ..token.clone()
        })
    });
    renewed.collect()
}

/// Returns the execution that stores the cluster object; its response names the token.
fn store_cluster(context: &Context<'_>, next: Cluster, token_id: &str) -> ExecutedWrite {
    let id = next.id().to_owned();
    let changes = put_if_changed(context.world.cluster(), next);
    let execution = context.respond(Kind::Cluster, &id, changes);
    execution.with_related_objects(vec![token_id.to_owned()])
}
