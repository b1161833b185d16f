//! Removes a node from the swarm for good.

use skep_proto::objects::Identified;
use skep_proto::v1::{NodeState, RemoveNode, Role, volume_copy::State};
use skep_proto::{Error, Result};

use super::{Context, ExecutedWrite};
use crate::resolve;
use crate::state::node::next_certificate_role;
use crate::state::node_removal::removal_changes;
use crate::state::volume::volumes_with_current_copy_on;
use crate::text::format_volume_names;

/// Removes a node for good, unless it is a manager or still lives.
pub(super) fn remove(context: &Context<'_>, verb: &RemoveNode) -> Result<ExecutedWrite> {
    let found = resolve::node(context.world, &verb.node)?;
    let (id, name) = (found.id(), resolve::node_name(found));
    if next_certificate_role(found) == Role::Manager {
        let still = if found.desired_role() == Role::Worker {
            " (it is being demoted: try again in a moment)"
        } else {
            ""
        };
        return Err(Error::precondition(format!(
            "node {id} is a cluster manager and is a member of the raft cluster. \
             It must be demoted to worker before removal{still}"
        ))
        .on(format!("node {name}"))
        .hint(format!("skep node demote {name}, then skep node rm {name}")));
    }
    if matches!(found.state(), NodeState::Ready | NodeState::Suspect) && !verb.force {
        return Err(Error::precondition(format!("node {id} is not down and can't be removed"))
            .on(format!("node {name}"))
            .hint(format!(
                "run `skep swarm leave` on it, or force its removal: skep node rm --force {name}"
            )));
    }
    let changes = removal_changes(context.world, found, context.now, "");
    // A volume that was moving to this node continues with its old copy.
    let stranded = volumes_with_current_copy_on(context.world, id)
        .filter(|volume| volume.copy_in_state(State::Previous).is_none());
    let stranded: Vec<&str> = stranded.map(|volume| volume.name.as_str()).collect();
    let warning = stranded.first().map(|first| {
        format!(
            "{name} has the only copy of {}: tasks that need the data wait until the host \
             rejoins, or until you run skep volume recover or skep volume abandon; see skep \
             explain {first}",
            format_volume_names(&stranded)
        )
    });
    Ok(context
        .respond_without_object(id, changes)
        .with_warnings(warning.into_iter().collect()))
}
