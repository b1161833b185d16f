//! Write operations on nodes: joining, spec and role.
//!
//! `spec.role` is the desired role; `role` is the role in the node's newest certificate;
//! `manager` is set while the node is in the Raft group.

use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{
    CertificateIssued, Kind, ManagerStatus, Node, NodePatch, NodeState, NodeStatus, RegisterNode,
    Role, SetManager, UpdateNode,
};
use skep_proto::{Code, Error, Result};

use super::{Context, ExecutedWrite, check_version, patch_node, put_if_changed};
use crate::resolve;
use crate::state::cluster::trusted_roots_digest;
use crate::state::node::next_certificate_role;
use crate::state::{check, description, node};

/// Changes a node's spec.
pub(super) fn update(context: &Context<'_>, verb: &UpdateNode) -> Result<ExecutedWrite> {
    let found = resolve::node(context.world, &verb.node)?;
    let name = resolve::node_name(found);
    let object = format!("node {name}");
    let inspect = format!("skep node inspect {name}");
    check_version(&object, &inspect, found.meta().version, verb.version)?;
    let spec = check::required("spec", verb.spec.as_ref()).map_err(|e| e.on(&object))?;
    node::validate(spec).map_err(|e| e.on(object.as_str()))?;
    let has_name = |node: &&Arc<Node>| resolve::node_name(node).eq_ignore_ascii_case(&spec.name);
    let mut others = context.world.nodes().filter(|node| node.id() != found.id());
    if let Some(other) = others.find(has_name).filter(|_| !spec.name.is_empty()) {
        let message = format!(
            "name {} conflicts with an existing object: node {} already uses that name",
            spec.name,
            other.id()
        );
        return Err(Error::new(Code::Exists, message).at("name").on(object));
    }
    if found.desired_role() == Role::Manager && spec.role() == Role::Worker {
        let nodes = context.world.nodes();
        if nodes.filter(|n| n.desired_role() == Role::Manager).count() <= 1 {
            let message = "attempting to demote the last manager of the swarm";
            let hint = "promote another node first: skep node promote NODE";
            return Err(Error::precondition(message).on(object).hint(hint));
        }
    }
    let mut node = Node::clone(found);
    if found.spec.as_ref() != Some(spec) {
        node.spec = Some(spec.clone());
        if spec.role() == Role::Manager && next_certificate_role(found) == Role::Worker {
            // Makes the node renew its certificate, even if it still has a manager's. One from
            // before a demotion is refused by managers that have not yet learned of this promotion.
            node.cert_trust.clear();
        }
    }
    let changes = put_if_changed(Some(found), node);
    Ok(context.respond(Kind::Node, found.id(), changes))
}

/// Registers a node. Idempotent; the spec of a known node is not changed.
pub(super) fn register(context: &Context<'_>, verb: &RegisterNode) -> Result<ExecutedWrite> {
    let asked = check::required("node", verb.node.as_ref())?;
    let id = asked.id();
    node::validate_id("node.meta.id", id)?;
    let spec = asked.spec.clone().unwrap_or_default();
    node::validate(&spec)?;
    if context.world.is_node_removed(id) {
        return Err(removed_node_error(id));
    }
    let known = context.world.node(id);
    let number = known.map_or(0, |known| known.number);
    let accepted = |reported| description::sanitize(context.world, number, reported);
    let description = asked.description.as_ref().map(accepted).transpose()?;
    let node = match known {
        Some(known) => Node {
            description: description.or_else(|| known.description.clone()),
            cert_not_after_ns: asked.cert_not_after_ns.max(known.cert_not_after_ns),
            cert_trust: asked.cert_trust.clone(),
            ..(**known).clone()
        },
        None => Node {
            role: spec.role,
            spec: Some(spec),
            status: Some(asked.status.clone().unwrap_or_else(|| NodeStatus {
                state: NodeState::Unknown.into(),
                message: "joined; not connected yet".to_owned(),
                since_ns: context.now,
                ..NodeStatus::default()
            })),
            manager: None,
            description,
            newest_cert_at_ns: context.now,
            ..asked.clone()
        },
    };
    let changes = put_if_changed(known, node);
    Ok(context.respond(Kind::Node, id, changes))
}

/// Records that a node entered or left the Raft group.
pub(super) fn set_manager_status(
    context: &Context<'_>,
    verb: &SetManager,
) -> Result<ExecutedWrite> {
    let id = &verb.node_id;
    let Some(node) = context.world.node(id) else {
        return match &verb.manager {
            Some(_) => Err(Error::not_found("node", id)),
            None => Ok(context.respond_without_object(id, Vec::new())),
        };
    };
    let manager = verb.manager.clone().map(persisted_manager_status);
    if node.manager == manager {
        return Ok(context.respond(Kind::Node, id, Vec::new()));
    }
    let patch = NodePatch {
        id: id.clone(),
        clear_manager: manager.is_none(),
        manager,
        ..NodePatch::default()
    };
    Ok(context.respond(Kind::Node, id, vec![patch_node(patch)]))
}

/// Returns the part of a manager's status that is stored; the rest is added in responses.
fn persisted_manager_status(manager: ManagerStatus) -> ManagerStatus {
    ManagerStatus {
        raft_id: manager.raft_id,
        addr: manager.addr,
        ..ManagerStatus::default()
    }
}

/// Records the certificate that a node is about to receive. Fails if it would record
/// roots that are not trusted any more, or a role that the node should not have.
pub(super) fn record_certificate(
    context: &Context<'_>,
    verb: &CertificateIssued,
) -> Result<ExecutedWrite> {
    let id = &verb.node_id;
    let cluster = context.world.cluster();
    let node = require_known_node(context, id)?;
    let object = format!("node {}", resolve::node_name(node));
    let again = "renew the certificate again";
    if verb.trust != node.cert_trust
        && cluster.is_some_and(|c| trusted_roots_digest(c) != verb.trust)
    {
        let message = "the trusted root CAs changed while the certificate was being issued";
        return Err(Error::precondition(message).on(object).hint(again));
    }
    if verb.role() == Role::Manager && next_certificate_role(node) != Role::Manager {
        let message = "the node was demoted while the certificate was being issued";
        return Err(Error::precondition(message).on(object).hint(again));
    }
    let patch = NodePatch {
        id: id.clone(),
        role: Some(verb.role),
        cert_not_after_ns: Some(verb.not_after_ns.max(node.cert_not_after_ns)),
        cert_trust: Some(verb.trust.clone()),
        newest_cert_at_ns: Some(context.now),
        ..NodePatch::default()
    };
    Ok(context.respond(Kind::Node, id, vec![patch_node(patch)]))
}

/// Returns the node that sent a report, unless it is unknown or was removed.
pub(super) fn require_known_node<'a>(context: &Context<'a>, id: &str) -> Result<&'a Arc<Node>> {
    match context.world.node(id) {
        Some(node) => Ok(node),
        None if context.world.is_node_removed(id) => Err(removed_node_error(id)),
        None => Err(Error::not_found("node", id)),
    }
}

/// Error for a node that an operator removed.
fn removed_node_error(id: &str) -> Error {
    Error::permission(format!("node {id} was removed from the swarm"))
        .on(format!("node {id}"))
        .hint("on that host, run `skep swarm leave --force`, then join with a fresh token")
}
