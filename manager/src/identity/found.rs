//! Founds a swarm: creates its root, its join tokens and its first node.

use skep_core::state::cluster::{HEARTBEAT_PERIOD_NS_DEFAULT, NAME, TASK_HISTORY_LIMIT_DEFAULT};
use skep_proto::clock::now_ns;
use skep_proto::token::root_digest;
use skep_proto::transport::PeerRole;
use skep_proto::v1::{
    Availability, Cluster, ClusterSpec, InitCluster, JoinTokens, ManagerStatus, Meta, Node,
    NodeDescription, NodeSpec, NodeState, NodeStatus, Role, WriteRequest, write_request::Verb,
};
use skep_proto::{Result, seal};

use super::ca::{RootAuthority, Subject, generate_key_and_csr};
use super::random::{generate_join_token, random_id, write_request_with_id};
use super::restore::FirstManagerOptions;
use super::{CERT_EXPIRY_NS, cert_expiry_ns};
pub use crate::compat::identity_found::*;

/// Settings for a new swarm and its first node.
#[derive(Debug, Clone, Default)]
pub struct BootstrapOptions {
    /// Absent fields get Swarm's defaults.
    pub spec: ClusterSpec,
    /// Availability of the first node.
    pub availability: Availability,
    /// Description of the first node.
    pub description: NodeDescription,
    /// Raft id of the first node, and `host:port` at which the others reach it.
    pub manager: ManagerStatus,
    /// Lifetime of the first certificate, ns, instead of the spec's value. May be below the minimum
    /// of an hour, to test renewal.
    pub cert_expiry_ns: Option<i64>,
}

/// Everything that a new swarm starts with.
#[derive(Debug, Clone)]
pub struct BootstrappedSwarm {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The first node's id.
    pub node_id: String,
    /// Its certificate, PEM.
    pub cert_pem: Vec<u8>,
    /// Its private key, PEM.
    pub key_pem: Vec<u8>,
    /// The root to trust, PEM.
    pub root_pem: Vec<u8>,
    /// First write: an `InitCluster`.
    pub request: WriteRequest,
}

/// Creates everything that a new swarm starts with. Has no side effects.
pub fn bootstrap_swarm(options: BootstrapOptions) -> Result<BootstrappedSwarm> {
    let now_ns = now_ns();
    let cluster_id = random_id()?;
    let spec = apply_spec_defaults(options.spec);
    let autolock = spec.autolock;
    let authority = RootAuthority::generate(now_ns)?;
    let root = authority.root_ca().clone();
    let host = FirstManagerOptions {
        availability: options.availability,
        description: options.description,
        manager: options.manager,
        cert_expiry_ns: options.cert_expiry_ns,
    };
    let first = create_first_manager(&authority, &cluster_id, cert_expiry_ns(Some(&spec)), host)?;
    let node = Node {
        cert_trust: root_digest(&root.cert_pem),
        ..first.node
    };
    let root_pem = root.cert_pem.clone();
    let cluster = Cluster {
        meta: Some(Meta {
            id: cluster_id.clone(),
            ..Meta::default()
        }),
        spec: Some(spec),
        join_tokens: Some(JoinTokens {
            worker: generate_join_token(&root.digest)?,
            manager: generate_join_token(&root.digest)?,
        }),
        root_ca: Some(root),
        unlock_key: if autolock {
            seal::random_bytes::<{ seal::KEY_BYTES }>()?.to_vec()
        } else {
            Vec::new()
        },
        ..Cluster::default()
    };
    let verb = Verb::InitCluster(InitCluster {
        cluster: Some(cluster),
        node: Some(node),
    });
    Ok(BootstrappedSwarm {
        request: write_request_with_id(0, verb)?,
        cluster_id,
        node_id: first.node_id,
        cert_pem: first.cert_pem,
        key_pem: first.key_pem,
        root_pem,
    })
}

/// Node and certificate of a swarm's only manager.
pub(super) struct FirstManager {
    pub node_id: String,
    /// Without `cert_trust`.
    pub node: Node,
    pub cert_pem: Vec<u8>,
    pub key_pem: Vec<u8>,
}

/// Creates the node of a host that starts a swarm, new or restored, and its certificate, which is
/// valid for `expiry_ns` unless the host's options say otherwise.
pub(super) fn create_first_manager(
    authority: &RootAuthority,
    cluster_id: &str,
    expiry_ns: i64,
    host: FirstManagerOptions,
) -> Result<FirstManager> {
    let (now_ns, node_id) = (now_ns(), random_id()?);
    let not_after_ns = now_ns.saturating_add(host.cert_expiry_ns.unwrap_or(expiry_ns));
    let subject = Subject::new(&node_id, PeerRole::Manager, cluster_id);
    let (key_pem, csr) = generate_key_and_csr()?;
    let cert_pem = authority.sign(&csr, &subject, now_ns, not_after_ns)?;
    let addr = host.manager.addr.rsplit_once(':');
    let node = Node {
        meta: Some(Meta {
            id: node_id.clone(),
            ..Meta::default()
        }),
        spec: Some(NodeSpec {
            role: Role::Manager.into(),
            availability: host.availability.into(),
            ..NodeSpec::default()
        }),
        description: Some(host.description),
        status: Some(NodeStatus {
            state: NodeState::Unknown.into(),
            addr: addr.map_or("", |(host, _)| host).to_owned(),
            since_ns: now_ns,
            ..NodeStatus::default()
        }),
        role: Role::Manager.into(),
        manager: Some(host.manager),
        cert_not_after_ns: not_after_ns,
        // Also without a number: its first session assigns one.
        ..Node::default()
    };
    Ok(FirstManager {
        node_id,
        node,
        cert_pem,
        key_pem,
    })
}

fn apply_spec_defaults(mut spec: ClusterSpec) -> ClusterSpec {
    if spec.name.is_empty() {
        spec.name = NAME.to_owned();
    }
    spec.task_history_limit
        .get_or_insert(TASK_HISTORY_LIMIT_DEFAULT);
    spec.heartbeat_period_ns
        .get_or_insert(HEARTBEAT_PERIOD_NS_DEFAULT);
    spec.node_cert_expiry_ns.get_or_insert(CERT_EXPIRY_NS);
    spec
}

#[cfg(test)]
mod tests {
    use skep_proto::token::JoinToken;
    use skep_proto::transport::Credentials;

    use super::*;

    #[test]
    fn new_swarm_has_consistent_credentials() {
        let founding = bootstrap_swarm(BootstrapOptions::default()).unwrap();
        let credentials =
            Credentials::from_pem(&founding.cert_pem, &founding.key_pem, &founding.root_pem)
                .unwrap();
        assert_eq!(credentials.peer().node_id, founding.node_id);
        assert_eq!(credentials.peer().cluster_id, founding.cluster_id);
        let Some(Verb::InitCluster(init)) = founding.request.verb else {
            panic!("not an InitCluster");
        };
        let (cluster, node) = (init.cluster.unwrap(), init.node.unwrap());
        let tokens = cluster.join_tokens.clone().unwrap();
        let digest = root_digest(&founding.root_pem);
        for token in [&tokens.worker, &tokens.manager] {
            assert_eq!(JoinToken::parse(token).unwrap().digest(), digest);
        }
        assert_ne!(tokens.worker, tokens.manager);
        assert_eq!(
            node.cert_trust,
            super::super::trusted_roots_digest(&cluster)
        );
        let lives_ns = node.cert_not_after_ns - skep_proto::clock::now_ns();
        assert!((lives_ns - CERT_EXPIRY_NS).abs() < 60_000_000_000);
    }
}
