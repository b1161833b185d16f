//! Authorizes nodes that call the leader, and determines their address.

use std::net::SocketAddr;

use skep_core::state::World;
use skep_proto::transport::{Caller, Peer, PeerRole};
use skep_proto::{Error, Result};

use super::assignment::manager_addr;
use crate::identity;

/// Authorizes a caller with a worker's or a manager's certificate of this swarm. Returns it with
/// the address that the swarm knows it by.
pub fn authorize_node(world: &World, caller: &Caller) -> Result<(Peer, String)> {
    let roles = [PeerRole::Worker, PeerRole::Manager];
    let peer = identity::authorize(world, caller, &roles)?;
    let Caller::Certified(_, remote) = caller else {
        return Err(Error::permission("this call requires a node certificate"));
    };
    Ok((peer.clone(), remote_addr(world, &peer.node_id, *remote)))
}

/// Returns the remote address of the connection. The worker on the leader's own host may connect
/// over loopback, and then gets the address that the manager advertises.
fn remote_addr(world: &World, node_id: &str, remote: SocketAddr) -> String {
    let ip = remote.ip().to_canonical();
    let advertised = world
        .node(node_id)
        .filter(|_| ip.is_loopback())
        .and_then(|node| manager_addr(node)?.parse::<SocketAddr>().ok())
        .map(|addr| addr.ip());
    advertised.unwrap_or(ip).to_string()
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::ManagerStatus;

    use super::*;
    use crate::dispatch::testkit::{
        CLUSTER, cluster, node, put_object, remove_node, world_from_changes,
    };

    fn certified(node_id: &str, cluster_id: &str, role: PeerRole) -> Caller {
        let peer = Peer {
            node_id: node_id.to_owned(),
            role,
            cluster_id: cluster_id.to_owned(),
            not_after_ns: i64::MAX,
        };
        Caller::Certified(peer, ([127, 0, 0, 1], 1).into())
    }

    #[test]
    fn only_nodes_of_this_swarm_are_authorised() {
        let mut world = world_from_changes([put_object(cluster()), put_object(node("n1"))]);
        let worker = certified("n1", CLUSTER, PeerRole::Worker);
        assert!(authorize_node(&world, &worker).is_ok());
        assert!(authorize_node(&world, &certified("n1", CLUSTER, PeerRole::Operator)).is_err());
        assert!(authorize_node(&world, &certified("n1", "c2", PeerRole::Worker)).is_err());
        assert!(authorize_node(&world, &certified("n2", CLUSTER, PeerRole::Worker)).is_err());
        assert!(authorize_node(&world, &Caller::Local).is_err());
        crate::dispatch::testkit::apply(&mut world, remove_node("n1"));
        assert!(authorize_node(&world, &worker).is_err());
    }

    #[test]
    fn manager_on_leader_host_uses_its_advertised_address() {
        let mut manager = node("n1");
        manager.manager = Some(ManagerStatus {
            addr: "10.0.0.1:2377".to_owned(),
            ..ManagerStatus::default()
        });
        let world = world_from_changes([
            put_object(cluster()),
            put_object(manager),
            put_object(node("n2")),
        ]);
        let loopback: SocketAddr = ([127, 0, 0, 1], 1).into();
        assert_eq!(remote_addr(&world, "n1", loopback), "10.0.0.1");
        assert_eq!(remote_addr(&world, "n2", loopback), "127.0.0.1");
        assert_eq!(
            remote_addr(&world, "n1", ([10, 0, 0, 9], 1).into()),
            "10.0.0.9"
        );
    }
}
