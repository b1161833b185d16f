//! Identities in a swarm: the root certificate, join tokens, certificates for nodes and operators,
//! and the authorization that every service uses.
//!
//! Invariant: a node's private key is generated on that node and never sent, so that no other host
//! can leak it. Only an operator's key is generated for its caller, over the local socket. Roles
//! are not decided here but read from the World, which is their only source.

pub mod authorize;
pub mod ca;
pub mod found;
mod operator;
mod own_root;
mod random;
mod register;
mod restore;
mod rotation;
mod self_issue;
mod service;

pub use authorize::{
    authorize, authorize_operator, authorize_raft_member, authorize_request, caller_rights,
    check_not_revoked, is_node_removed_error, needs_renewal,
};
pub use ca::{Csr, RootAuthority, Subject};
pub use found::{BootstrapOptions, BootstrappedSwarm, bootstrap_swarm};
pub use operator::{OperatorCredentials, issue_client_certificate, issue_operator_certificate};
pub(crate) use random::write_request_with_id;
pub use random::{generate_join_token, generate_token_secret, random_id};
pub(crate) use restore::next_unused_raft_term;
pub use restore::{FirstManagerOptions, RestoredSwarm, restore};
pub use rotation::{begin_rotation, run_root_rotation_finisher};
pub use self_issue::self_issue_certificate;
pub(crate) use service::manager_peers;
pub use service::{IdentityOptions, IdentityService};
pub use skep_core::state::cluster::trusted_roots_digest;
pub use skep_core::state::node::next_certificate_role;

use skep_core::state::cluster::{NODE_CERT_EXPIRY_NS_DEFAULT, NODE_CERT_EXPIRY_NS_MIN};
use skep_proto::v1::ClusterSpec;

pub use crate::compat::identity::*;

/// Default lifetime of a node's certificate: 90 days.
pub const CERT_EXPIRY_NS: i64 = NODE_CERT_EXPIRY_NS_DEFAULT;
/// Minimum lifetime that the cluster's spec can set: 1 hour.
pub const CERT_EXPIRY_NS_MIN: i64 = NODE_CERT_EXPIRY_NS_MIN;

/// Returns the lifetime of this cluster's node certificates, ns.
pub fn cert_expiry_ns(spec: Option<&ClusterSpec>) -> i64 {
    spec.and_then(|spec| spec.node_cert_expiry_ns)
        .unwrap_or(CERT_EXPIRY_NS)
        .max(CERT_EXPIRY_NS_MIN)
}
