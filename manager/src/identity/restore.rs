//! Restores a swarm from a backup on one host: its first certificate, and its initial state.

use skep_core::resolve::node_name;
use skep_core::state::World;
use skep_core::verbs::{restored_world, was_manager};
use skep_proto::clock::now_ns;
use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, BackupHead, ManagerStatus, NodeDescription};
use skep_proto::{Error, Result};

use super::ca::RootAuthority;
use super::found::create_first_manager;
use super::{cert_expiry_ns, trusted_roots_digest};

/// Settings for the host that is a swarm's only manager.
#[derive(Debug, Clone, Default)]
pub struct FirstManagerOptions {
    /// Availability of the host's node.
    pub availability: Availability,
    /// Description of the host's node.
    pub description: NodeDescription,
    /// Raft id of the host, and `host:port` at which other managers reach it.
    pub manager: ManagerStatus,
    /// Lifetime of the host's certificate, ns, which overrides the swarm's setting to test renewal.
    pub cert_expiry_ns: Option<i64>,
}

/// Everything that the host starts with.
#[derive(Debug, Clone)]
pub struct RestoredSwarm {
    /// The swarm's state.
    pub world: World,
    /// Term after which the new Raft log begins.
    pub term: u64,
    /// Id of the host's node. It is new, because the earlier managers keep theirs.
    pub node_id: String,
    /// Certificate of the host's node, PEM.
    pub cert_pem: Vec<u8>,
    /// Private key of the host's node, PEM.
    pub key_pem: Vec<u8>,
    /// Trusted root certificates, PEM.
    pub root_pem: Vec<u8>,
    /// Names of the managers at the time of the backup.
    pub lost: Vec<String>,
    /// Names of the workers that have yet to find this host.
    pub awaited: Vec<String>,
}

/// Prepares the restored swarm from a backup's content. Has no side effects.
pub fn restore(
    head: &BackupHead,
    world: World,
    options: FirstManagerOptions,
) -> Result<RestoredSwarm> {
    let now_ns = now_ns();
    let unusable = |what: &str| {
        Error::precondition(format!("the backup cannot be used: {what}")).hint("use another backup")
    };
    let cluster = world
        .cluster()
        .filter(|cluster| cluster.id() == head.cluster_id)
        .cloned()
        .ok_or_else(|| unusable("the file contains no swarm state"))?;
    let root = cluster
        .root_ca
        .as_ref()
        .ok_or_else(|| unusable("the file contains no root certificate"))?;
    let expiry_ns = cert_expiry_ns(cluster.spec.as_ref());
    let authority = RootAuthority::from_root_ca(root)?;
    let first = create_first_manager(&authority, cluster.id(), expiry_ns, options)?;
    let mut node = first.node;
    node.cert_trust = trusted_roots_digest(&cluster);
    if let Some(status) = &mut node.status {
        "restored the swarm; its worker has not connected yet".clone_into(&mut status.message);
    }
    let lost = world.nodes().filter(|node| was_manager(node));
    let lost = lost.map(|node| node_name(node).to_owned()).collect();
    let root_pem = root.trusted_pem();
    let world = restored_world(world, node, now_ns);
    let awaited = world.nodes().filter(|node| node.is_awaiting_reconnect());
    let awaited = awaited.map(|node| node_name(node).to_owned()).collect();
    Ok(RestoredSwarm {
        term: next_unused_raft_term(head.term, now_ns),
        node_id: first.node_id,
        cert_pem: first.cert_pem,
        key_pem: first.key_pem,
        root_pem,
        lost,
        awaited,
        world,
    })
}

/// Returns a term above all that workers may know: those since the backup, and those of an earlier
/// restore. A swarm has less than one election a second, so the seconds since 1970 are such a term.
pub(crate) fn next_unused_raft_term(term: u64, now_ns: i64) -> u64 {
    let second = u64::try_from(now_ns / 1_000_000_000).unwrap_or(0);
    second.max(term + (1 << 20))
}

#[cfg(test)]
mod tests {
    use skep_core::state::Seed;
    use skep_core::verbs::execute;
    use skep_proto::transport::Credentials;
    use skep_proto::v1::{Transaction, write_request::Verb};

    use super::*;
    use crate::identity::{BootstrapOptions, bootstrap_swarm};

    #[test]
    fn the_new_manager_has_a_certificate_of_the_old_root() {
        let founding = bootstrap_swarm(BootstrapOptions::default()).unwrap();
        let execution = execute(&World::default(), &founding.request, now_ns(), Seed(1)).unwrap();
        assert!(matches!(founding.request.verb, Some(Verb::InitCluster(_))));
        let mut world = World::default();
        world.apply(&Transaction {
            at_ns: now_ns(),
            changes: execution.changes,
            outcomes: Vec::new(),
        });
        let head = BackupHead {
            cluster_id: founding.cluster_id.clone(),
            term: 7,
            ..BackupHead::default()
        };
        let restored = restore(&head, world.clone(), FirstManagerOptions::default()).unwrap();
        let credentials =
            Credentials::from_pem(&restored.cert_pem, &restored.key_pem, &founding.root_pem);
        let peer = credentials.unwrap().peer();
        assert_eq!(peer.cluster_id, founding.cluster_id);
        assert_eq!(peer.node_id, restored.node_id);
        assert_ne!(peer.node_id, founding.node_id);
        assert_eq!(restored.lost.len(), 1);
        let managers: Vec<&str> = restored.world.managers().map(|n| n.id()).collect();
        assert_eq!(managers, [restored.node_id.as_str()]);

        let foreign = BackupHead {
            cluster_id: "another".to_owned(),
            ..head
        };
        let refused = restore(&foreign, world, FirstManagerOptions::default()).unwrap_err();
        assert!(refused.message.contains("cannot be used"));
    }

    #[test]
    fn terms_grow_with_every_restore() {
        let hour_ns = 3_600_000_000_000;
        let first = next_unused_raft_term(40, 1_800_000_000_000_000_000);
        assert!(first > 40 + 1_000);
        assert!(next_unused_raft_term(40, 1_800_000_000_000_000_000 + hour_ns) > first + 1_000);
        // Even with a host clock at 1970, the term must rise.
        assert!(next_unused_raft_term(first, 0) > first + 1_000);
    }
}
