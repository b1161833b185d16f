//! Resolves the reference in an `explain` request, and summarizes the answer.

use skep_core::resolve;
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::Explanation;
use skep_proto::{Code, Error, Result};

/// Returns the full id of the service, task or node that `reference` names, or an empty one
/// for the whole swarm. The error applies if no stack has that name either.
pub(super) fn resolve_explain_target(world: &World, reference: &str) -> Result<String> {
    if reference.is_empty() {
        return Ok(String::new());
    }
    let not_found = match resolve::service_or_task(world, reference) {
        Ok(id) => return Ok(id),
        Err(error) => error,
    };
    match resolve::node(world, reference) {
        Ok(node) => Ok(node.id().to_owned()),
        Err(error) if error.code() == Code::Ambiguous => Err(error),
        Err(_) if not_found.code() != Code::NotFound => Err(not_found),
        Err(_) => {
            let services = world.services().map(|service| service.name());
            let nodes = world.nodes().map(|node| resolve::node_name(node));
            let message = format!("no such service, task, node or stack: {reference}");
            Err(Error::new(Code::NotFound, message)
                .hint("run `skep explain` without arguments to list all problems")
                .suggest(reference, services.chain(nodes)))
        }
    }
}

/// Summarizes an explanation of the whole swarm.
pub(super) fn summarize_swarm_problems(said: &mut Explanation) {
    said.headline = match said.problems.len() {
        0 => "nothing is wrong".to_owned(),
        1 => "1 thing is wrong".to_owned(),
        many => format!("{many} things are wrong"),
    };
}
