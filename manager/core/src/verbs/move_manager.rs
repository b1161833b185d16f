//! Changes the address at which the managers reach one of them.

use skep_proto::objects::Identified;
use skep_proto::v1::{Kind, ManagerStatus, MoveManager, NodePatch};
use skep_proto::{Code, Error, Result};

use super::{Context, ExecutedWrite, patch_node};
use crate::resolve;
use crate::state::node::manager_addr;

/// Stores the new address. The leader then takes it over into the Raft group, once the manager
/// answers there.
pub(super) fn change_manager_addr(
    context: &Context<'_>,
    verb: &MoveManager,
) -> Result<ExecutedWrite> {
    let found = resolve::node(context.world, &verb.node)?;
    let name = resolve::node_name(found);
    let object = format!("node {name}");
    let Some(manager) = &found.manager else {
        return Err(Error::precondition(
            "this node is not a manager: workers do not need an address, because they connect to \
             the managers",
        )
        .at("addr")
        .on(object)
        .hint(format!(
            "if all managers have new addresses, run this on {name}: skep swarm rejoin ADDRESS"
        )));
    };
    let addr = manager_addr(&verb.addr, &manager.addr).map_err(|e| e.on(object.as_str()))?;
    let is_there = |other: &&std::sync::Arc<skep_proto::v1::Node>| {
        let manager = other.manager.as_ref();
        other.id() != found.id() && manager.is_some_and(|manager| manager.addr == addr)
    };
    if let Some(other) = context.world.managers().find(is_there) {
        let other = resolve::node_name(other);
        let message = format!("manager {other} already has the address {addr}");
        return Err(Error::new(Code::Exists, message)
            .at("addr")
            .on(object)
            .hint(format!("if {other} has moved, change its address first")));
    }
    if addr == manager.addr {
        return Ok(context.respond(Kind::Node, found.id(), Vec::new()));
    }
    let patch = NodePatch {
        id: found.id().to_owned(),
        manager: Some(ManagerStatus {
            addr,
            ..manager.clone()
        }),
        ..NodePatch::default()
    };
    Ok(context.respond(Kind::Node, found.id(), vec![patch_node(patch)]))
}
