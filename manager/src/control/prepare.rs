//! Completes a write on the manager that receives it, before it goes to the leader: adds defaults
//! and generates secrets, which must not be derived from a seed.
//!
//! Invariant: nothing is generated for a caller without the right to the write.

use skep_core::state::World;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{UpdateCluster, WriteRequest};
use skep_proto::{Error, Result, seal};

use super::call::AuthorizedCall;
use crate::identity::authorize::require_cluster;
use crate::identity::{begin_rotation, generate_token_secret, random_id};

/// Longest request id, in characters; every id is remembered for a while.
const REQUEST_ID_LEN_MAX: usize = 128;
const SELF: &str = "self";

/// Completes `request`, which reached the manager on node `self_node_id`, if its caller may make it.
pub(super) fn prepare_write(
    request: &mut WriteRequest,
    call: &AuthorizedCall,
    world: &World,
    self_node_id: &str,
) -> Result<()> {
    validate_write(request, call, self_node_id)?;
    // The id makes the manager's own retries idempotent, even if the leader's response was
    // lost.
    if request.request_id.is_empty() {
        request.request_id = random_id()?;
    }
    if !call.from_manager {
        request.asker = call.requester_identity();
    }
    let Some(verb) = &mut request.verb else {
        return Ok(());
    };
    call.rights.check_write(world, verb)?;
    add_generated_secrets(world, verb, call.from_manager)
}

/// Refuses a write that no caller of this kind may send, and replaces `self` by the node's id.
pub(super) fn validate_write(
    request: &mut WriteRequest,
    call: &AuthorizedCall,
    self_node_id: &str,
) -> Result<()> {
    if request.request_id.len() > REQUEST_ID_LEN_MAX {
        let message = format!("must be at most {REQUEST_ID_LEN_MAX} characters");
        return Err(Error::invalid("request_id", message));
    }
    let Some(verb) = &mut request.verb else {
        let message = "the requested operation is missing or not supported by this version";
        return Err(Error::invalid("verb", message));
    };
    call.check_operation_allowed(verb)?;
    match verb {
        Verb::UpdateNode(verb) if verb.node == SELF => self_node_id.clone_into(&mut verb.node),
        Verb::RemoveNode(verb) if verb.node == SELF => self_node_id.clone_into(&mut verb.node),
        Verb::MoveManager(verb) if verb.node == SELF => self_node_id.clone_into(&mut verb.node),
        _ => {}
    }
    Ok(())
}

/// Generates the secrets that a write needs. `from_manager`: another manager has prepared it.
pub(super) fn add_generated_secrets(
    world: &World,
    verb: &mut Verb,
    from_manager: bool,
) -> Result<()> {
    match verb {
        Verb::UpdateCluster(verb) if !from_manager => add_token_secrets(verb)?,
        Verb::CreateJoinToken(verb) if !from_manager => verb.secret = generate_token_secret()?,
        Verb::RotateRootCa(verb) if verb.root_ca.is_none() => {
            *verb = begin_rotation(require_cluster(world)?, verb)?
        }
        _ => {}
    }
    Ok(())
}

fn add_token_secrets(verb: &mut UpdateCluster) -> Result<()> {
    for (rotate, secret) in [
        (verb.rotate_worker_token, &mut verb.worker_token_secret),
        (verb.rotate_manager_token, &mut verb.manager_token_secret),
    ] {
        secret.clear();
        if rotate {
            *secret = generate_token_secret()?;
        }
    }
    // The key is generated whenever it may be needed; the leader decides whether it is.
    verb.unlock_key_secret.clear();
    if verb.rotate_unlock_key || verb.spec.as_ref().is_some_and(|spec| spec.autolock) {
        verb.unlock_key_secret = seal::random_bytes::<{ seal::KEY_BYTES }>()?.to_vec();
    }
    Ok(())
}
