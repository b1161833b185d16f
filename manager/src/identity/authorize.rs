//! Authorizes a caller: its certificate says who it is, the World says whether it is still a
//! member. Connections outlive certificates, removals and demotions, so every call is checked, not
//! every connection.

use skep_core::rights::{ContextIdentity, Rights};
use skep_core::state::{Nanos, World};
use skep_proto::access::find_method;
use skep_proto::clock::now_ns;
use skep_proto::objects::Identified;
use skep_proto::transport::{Caller, ExpiredCertificate, Peer, PeerRole, caller};
use skep_proto::v1::{Cluster, ContextRole, Node, Role};
use skep_proto::{Code, Error, Result};

use super::{next_certificate_role, trusted_roots_digest};
pub use crate::compat::identity_authorize::*;

/// Maximum difference between the clocks of managers, for the age of certificates.
const SKEW_NS_MAX: Nanos = 600 * 1_000_000_000;

/// Returns the caller, if it is currently a node of this swarm (or has a context) with one of
/// `roles`. A demoted manager counts as a worker, whatever its old certificate says. A node that
/// this manager does not know *yet* gets a retryable error.
pub fn authorize<'a>(world: &World, caller: &'a Caller, roles: &[PeerRole]) -> Result<&'a Peer> {
    let Caller::Certified(peer, _) = caller else {
        return caller.require_role(&[]);
    };
    let cluster = require_cluster(world)?;
    check_membership(world, cluster, peer)?;
    let role = match peer.role {
        PeerRole::Operator | PeerRole::Viewer | PeerRole::Deployer | PeerRole::LimitedOperator => {
            client_certificate_rights(cluster, peer)?;
            peer.role
        }
        PeerRole::Worker | PeerRole::Manager => {
            let id = &peer.node_id;
            let node = world.node(id).ok_or_else(|| {
                Error::unavailable(format!("node {id} is not known to this manager yet"))
                    .on(format!("node {id}"))
                    .hint("try again in a moment, or use another manager")
            })?;
            // An open connection still presents its first certificate, so the expiry of the newest
            // one issued to the node counts, too.
            if peer.not_after_ns.max(node.cert_not_after_ns) <= now_ns() {
                return Err(certificate_expired_error(peer));
            }
            if next_certificate_role(node) == Role::Worker {
                PeerRole::Worker
            } else {
                peer.role
            }
        }
    };
    if roles.contains(&role) {
        return Ok(peer);
    }
    if role != peer.role {
        return Err(not_a_manager_error(&peer.node_id));
    }
    let refusal = format!(
        "a {} certificate does not allow this call",
        role.organizational_unit()
    );
    Err(Error::permission(refusal).on(format!("node {}", peer.node_id)))
}

fn not_a_manager_error(node_id: &str) -> Error {
    Error::permission(format!("node {node_id} is no longer a manager"))
        .on(format!("node {node_id}"))
}

/// Returns the node that may renew an expired certificate: it is still in the swarm, and has got no
/// newer certificate. So copies of a node's earlier keys are worthless. `world` is up to date.
pub fn authorize_expired_renewal<'a>(
    world: &'a World,
    expired: &ExpiredCertificate,
) -> Result<&'a Node> {
    let peer = &expired.peer;
    check_membership(world, require_cluster(world)?, peer)?;
    if peer.role.context_role().is_some() {
        return Err(certificate_expired_error(peer));
    }
    let hint = "on that host, run skep swarm leave --force, then join again";
    let node = world.node(&peer.node_id).ok_or_else(|| {
        Error::permission(format!(
            "node {} is not in the swarm: it was removed, or joined after the backup that the swarm \
             was restored from",
            peer.node_id
        ))
        .hint(hint)
    })?;
    let is_newest = match node.newest_cert_at_ns {
        0 => peer.not_after_ns.saturating_add(1_000_000_000) > node.cert_not_after_ns,
        at_ns => expired.issued_ns.saturating_add(SKEW_NS_MAX) >= at_ns,
    };
    if !is_newest {
        return Err(Error::permission(format!(
            "the expired certificate of node {} has already been replaced by a newer certificate",
            peer.node_id
        ))
        .hint(hint));
    }
    Ok(node)
}

/// Authorizes Raft's own calls. An outdated World must not refuse them, because they bring it up to
/// date. So only permanent reasons count: a foreign or removed caller, or a certificate from before
/// the node's demotion. Raft itself knows who may vote and lead.
pub fn authorize_raft_member<'a>(world: &World, caller: &'a Caller) -> Result<&'a Peer> {
    let peer = caller.require_role(&[PeerRole::Manager])?;
    check_not_revoked(world, peer)?;
    // Whoever is promoted again gets a new certificate, which this World may not know yet.
    let demoted = |node: &&std::sync::Arc<Node>| {
        next_certificate_role(node) == Role::Worker && peer.not_after_ns <= node.cert_not_after_ns
    };
    if world.node(&peer.node_id).filter(demoted).is_some() {
        return Err(not_a_manager_error(&peer.node_id));
    }
    Ok(peer)
}

/// Authorizes calls of administrators: any user who may open the local socket, an administrator's
/// context, or a manager that forwards such a call.
pub fn authorize_operator(world: &World, caller: &Caller) -> Result<()> {
    let rights = caller_rights(world, caller)?;
    rights.require_role(ContextRole::Administrator, "this call")
}

/// Authorizes a call of `path`, a method for people in the table of `skep_proto::access`. `action`
/// names the command that makes it. Returns the caller with its rights.
pub fn authorize_request<T>(
    world: &World,
    request: &tonic::Request<T>,
    path: &str,
    action: &str,
) -> Result<(Caller, Rights)> {
    let caller = caller(request)?;
    let rights = caller_rights(world, &caller)?;
    if !rights.is_unrestricted() {
        let least = find_method(path).and_then(|method| method.who.minimum_role());
        rights.require_role(least.unwrap_or(ContextRole::Administrator), action)?;
    }
    Ok((caller, rights))
}

/// Returns the rights of a caller who is no worker: those of its context, else all.
pub fn caller_rights(world: &World, caller: &Caller) -> Result<Rights> {
    match caller {
        Caller::Local => Ok(Rights::unrestricted()),
        Caller::Certified(peer, _) if peer.role.context_role().is_some() => {
            let cluster = require_cluster(world)?;
            check_membership(world, cluster, peer)?;
            client_certificate_rights(cluster, peer)
        }
        _ => authorize(world, caller, &[PeerRole::Manager]).map(|_| Rights::unrestricted()),
    }
}

fn client_certificate_rights(cluster: &Cluster, peer: &Peer) -> Result<Rights> {
    if peer.not_after_ns <= now_ns() {
        return Err(certificate_expired_error(peer));
    }
    let holder = ContextIdentity {
        name: &peer.node_id,
        role: peer.role.context_role().unwrap_or_default(),
        not_after_ns: peer.not_after_ns,
    };
    Rights::for_context(cluster, holder)
}

/// Returns the swarm's cluster object, or a retryable error while this manager lacks it.
pub(crate) fn require_cluster(world: &World) -> Result<&Cluster> {
    world.cluster().map(AsRef::as_ref).ok_or_else(|| {
        Error::unavailable("this manager has not caught up yet")
            .hint("try again in a moment, or use another manager")
    })
}

/// Returns an error for certificates that are refused for good, whatever the request: those of
/// another swarm and of removed nodes. Cheap enough to check before a request is read.
pub fn check_not_revoked(world: &World, peer: &Peer) -> Result<()> {
    match world.cluster() {
        Some(cluster) => check_membership(world, cluster, peer),
        None => Ok(()),
    }
}

fn check_membership(world: &World, cluster: &Cluster, peer: &Peer) -> Result<()> {
    if peer.cluster_id != cluster.id() {
        return Err(Error::permission(format!(
            "the certificate of {} belongs to another swarm ({})",
            peer.node_id, peer.cluster_id
        )));
    }
    // The names of revoked contexts are on the same list, but one may have been created again.
    if peer.role.context_role().is_none() && world.is_node_removed(&peer.node_id) {
        let mut removed = cluster.removed_nodes.iter();
        let removed = removed.find(|removed| removed.node_id == peer.node_id);
        let why = match removed.map_or("", |removed| &removed.why) {
            "" => String::new(),
            why => format!(": {why}"),
        };
        let id = &peer.node_id;
        return Err(
            Error::permission(format!("{}{why}", node_removed_message(id)))
                .on(format!("node {id}"))
                .hint(
                    "on that host, run skep swarm leave --force, then join again with a new token",
                ),
        );
    }
    Ok(())
}

fn node_removed_message(node_id: &str) -> String {
    format!("node {node_id} was removed from the swarm")
}

/// Whether a node was refused because it was removed, and not for its role, which may change.
pub fn is_node_removed_error(error: &Error, node_id: &str) -> bool {
    error.code() == Code::Permission && error.message.starts_with(&node_removed_message(node_id))
}

fn certificate_expired_error(peer: &Peer) -> Error {
    let error = Error::permission(format!("the certificate of {} has expired", peer.node_id));
    if peer.role.context_role().is_some() {
        return error.hint("an administrator can create a new one: skep context create NAME");
    }
    error.hint("on that host, run skep swarm leave --force, then join again")
}

/// Returns the role for which `node` should renew its certificate, if it should: its desired role
/// differs from its current one, or it does not trust exactly the current roots. A worker's session
/// then sends it a notice.
pub fn needs_renewal(cluster: &Cluster, node: &Node) -> Option<Role> {
    let wanted = next_certificate_role(node);
    (node.role() != wanted || node.cert_trust != trusted_roots_digest(cluster)).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Availability, ManagerStatus, Meta, NodeSpec, Object, RemovedNode};

    use super::*;

    const ALL: [PeerRole; 3] = [PeerRole::Manager, PeerRole::Worker, PeerRole::Operator];

    fn caller(id: &str, role: PeerRole) -> Caller {
        Caller::Certified(
            Peer {
                node_id: id.to_owned(),
                role,
                cluster_id: "c1".to_owned(),
                not_after_ns: now_ns() + 1_000_000_000_000,
            },
            "127.0.0.1:1".parse().unwrap(),
        )
    }

    fn node(id: &str, role: Role) -> Node {
        Node {
            meta: Some(Meta {
                id: id.to_owned(),
                ..Meta::default()
            }),
            spec: Some(NodeSpec {
                role: role.into(),
                availability: Availability::Active.into(),
                ..NodeSpec::default()
            }),
            ..Node::default()
        }
    }

    fn world(nodes: Vec<Node>, removed: &[&str]) -> World {
        let cluster = Cluster {
            meta: Some(Meta {
                id: "c1".to_owned(),
                ..Meta::default()
            }),
            removed_nodes: removed
                .iter()
                .map(|id| RemovedNode {
                    node_id: (*id).to_owned(),
                    until_ns: i64::MAX,
                    ..RemovedNode::default()
                })
                .collect(),
            ..Cluster::default()
        };
        let mut world = World::default();
        let objects =
            std::iter::once(Object::from(cluster)).chain(nodes.into_iter().map(Into::into));
        for object in objects {
            world.load(skep_proto::v1::Record {
                record: Some(skep_proto::v1::record::Record::Object(object)),
            });
        }
        world
    }

    fn code(result: Result<&Peer>) -> skep_proto::Code {
        result.unwrap_err().code()
    }

    #[test]
    fn node_is_authorised_only_for_its_role() {
        let world = world(vec![node("w", Role::Worker), node("m", Role::Manager)], &[]);
        let worker = caller("w", PeerRole::Worker);
        assert_eq!(
            authorize(&world, &worker, &[PeerRole::Worker])
                .unwrap()
                .node_id,
            "w"
        );
        let refused = authorize(&world, &worker, &[PeerRole::Manager]);
        assert_eq!(code(refused), skep_proto::Code::Permission);
        assert!(
            authorize(
                &world,
                &caller("m", PeerRole::Manager),
                &[PeerRole::Manager]
            )
            .is_ok()
        );
    }

    #[test]
    fn a_removed_node_is_refused_everywhere() {
        let world = world(vec![], &["gone"]);
        let gone = caller("gone", PeerRole::Manager);
        assert_eq!(
            code(authorize(&world, &gone, &ALL)),
            skep_proto::Code::Permission
        );
        let refused = authorize_raft_member(&world, &gone).unwrap_err();
        assert!(is_node_removed_error(&refused, "gone"));
        assert!(!is_node_removed_error(&not_a_manager_error("gone"), "gone"));
    }

    #[test]
    fn not_yet_known_node_may_retry() {
        let unknown = caller("new", PeerRole::Worker);
        let refused = authorize(&world(vec![], &[]), &unknown, &ALL).unwrap_err();
        assert!(refused.is_retryable());
        let behind = authorize(&World::default(), &unknown, &ALL).unwrap_err();
        assert!(behind.is_retryable());
    }

    #[test]
    fn lagging_manager_still_accepts_raft_calls() {
        let leader = caller("new", PeerRole::Manager);
        assert!(authorize_raft_member(&World::default(), &leader).is_ok());
        let behind = world(vec![node("new", Role::Worker)], &[]);
        assert!(authorize_raft_member(&behind, &leader).is_ok());
        assert!(authorize_raft_member(&behind, &caller("w", PeerRole::Worker)).is_err());
    }

    #[test]
    fn raft_rejects_certificate_issued_before_demotion() {
        let old = caller("m", PeerRole::Manager);
        let Caller::Certified(peer, _) = &old else {
            unreachable!()
        };
        let mut demoted = node("m", Role::Worker);
        // The World records the expiry in nanoseconds, a certificate in seconds.
        demoted.cert_not_after_ns = peer.not_after_ns + 5;
        let refused = world(vec![demoted.clone()], &[]);
        let refused = authorize_raft_member(&refused, &old).unwrap_err();
        assert!(refused.message.contains("no longer a manager"), "{refused}");
        let mut leaving = demoted.clone();
        leaving.manager = Some(ManagerStatus::default());
        assert!(authorize_raft_member(&world(vec![leaving], &[]), &old).is_ok());
        // The node was promoted again, which this manager does not know yet.
        demoted.cert_not_after_ns = peer.not_after_ns - 5_000_000_000;
        assert!(authorize_raft_member(&world(vec![demoted], &[]), &old).is_ok());
    }

    #[test]
    fn a_demoted_manager_is_a_worker_once_it_left_the_raft_group() {
        let mut demoted = node("m", Role::Worker);
        demoted.manager = Some(ManagerStatus::default());
        let old = caller("m", PeerRole::Manager);
        let only = [PeerRole::Manager];
        assert!(authorize(&world(vec![demoted.clone()], &[]), &old, &only).is_ok());
        demoted.manager = None;
        let world = world(vec![demoted], &[]);
        let refused = authorize(&world, &old, &only).unwrap_err();
        assert!(refused.message.contains("no longer a manager"), "{refused}");
        assert!(authorize(&world, &old, &[PeerRole::Worker]).is_ok());
    }

    #[test]
    fn foreign_expired_and_anonymous_callers_are_rejected() {
        let world = world(vec![node("w", Role::Worker)], &[]);
        for change in [
            (|peer: &mut Peer| peer.cluster_id = "c2".to_owned()) as fn(&mut Peer),
            |peer| peer.not_after_ns = 1,
        ] {
            let Caller::Certified(mut peer, at) = caller("w", PeerRole::Worker) else {
                unreachable!()
            };
            change(&mut peer);
            let refused = Caller::Certified(peer, at);
            assert_eq!(
                code(authorize(&world, &refused, &ALL)),
                skep_proto::Code::Permission
            );
        }
        let nobody = Caller::Unknown("127.0.0.1:1".parse().unwrap());
        assert!(authorize(&world, &nobody, &ALL).is_err());
        assert!(authorize_operator(&world, &nobody).is_err());
        assert!(authorize_operator(&world, &Caller::Local).is_ok());
        assert!(authorize_operator(&world, &caller("w", PeerRole::Worker)).is_err());
        assert!(authorize_operator(&world, &caller("ann", PeerRole::Operator)).is_ok());
    }

    #[test]
    fn open_connection_survives_certificate_renewal() {
        let mut renewed = node("w", Role::Worker);
        renewed.cert_not_after_ns = now_ns() + 1_000_000_000_000;
        let Caller::Certified(mut peer, at) = caller("w", PeerRole::Worker) else {
            unreachable!()
        };
        peer.not_after_ns = 1;
        let old = Caller::Certified(peer, at);
        assert!(authorize(&world(vec![renewed], &[]), &old, &[PeerRole::Worker]).is_ok());
    }

    #[test]
    fn node_renews_when_role_or_roots_change() {
        let cluster = Cluster::default();
        let mut node = node("w", Role::Worker);
        node.cert_trust = trusted_roots_digest(&cluster);
        assert_eq!(needs_renewal(&cluster, &node), None);
        node.spec.as_mut().unwrap().role = Role::Manager.into();
        assert_eq!(needs_renewal(&cluster, &node), Some(Role::Manager));
        node.role = Role::Manager.into();
        assert_eq!(needs_renewal(&cluster, &node), None);
        node.cert_trust = "other".to_owned();
        assert_eq!(needs_renewal(&cluster, &node), Some(Role::Manager));
    }
}
