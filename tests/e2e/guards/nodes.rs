//! Nodes that claim more than they are.

use std::net::Ipv4Addr;

use skep_proto::objects::Identified;
use skep_proto::v1::object::Object;
use skep_proto::v1::raft_client::RaftClient;
use skep_proto::v1::{
    AttachedContainer, AttachedContainers, Kind, NodeDescription, RaftHelloRequest,
};

use super::manager::{Manager, host};

pub async fn a_description_has_few_addresses(manager: &Manager<'_>) {
    let daemon = manager.daemon;
    // One address in each subnet that the swarm could assign.
    let addr = |at: u32| Ipv4Addr::from(0x0a00_0001 + (at << 8)).to_string();
    let with = |count| NodeDescription {
        addrs: (0..count).map(addr).collect(),
        ..host("greedy")
    };
    let join = async || manager.join(with(4_096)).await;
    let what = "a join with 4,096 addresses";
    daemon.refuses(what, "at most 64", join).await;
    let join = async || manager.join(with(15_000)).await;
    let what = "a join with 15,000 addresses";
    daemon.refuses(what, "at most 65536", join).await;

    let node = manager.join(with(1)).await.unwrap();
    let session = async || manager.session(&node, with(15_000)).await;
    let what = "a session with 15,000 addresses";
    daemon.refuses(what, "at most 64", session).await;
    assert_eq!(stored(manager, &node.peer().node_id).await.addrs, [addr(0)]);
}

pub async fn a_node_is_on_no_network_by_saying_so(manager: &Manager<'_>) {
    let create = ["network", "create", "--subnet", "10.200.0.0/24", "closed"];
    manager.lab.ok(1, &create);
    let Object::Network(network) = manager.get(Kind::Network, "closed").await else {
        panic!("no network");
    };
    let containers = vec![AttachedContainer {
        id: "1".repeat(64),
        name: "db".to_owned(),
        network_id: network.id().to_owned(),
        addrs: vec!["10.200.0.9".to_owned()],
        aliases: Vec::new(),
    }];
    let said = NodeDescription {
        attached: Some(AttachedContainers { containers }),
        ..host("intruder")
    };
    let is_on_none = async |node_id: &str| {
        let attached = stored(manager, node_id).await.attached;
        assert_eq!(attached.unwrap_or_default().containers, []);
    };
    let join = async || manager.join(said.clone()).await.unwrap();
    let what = "a join with a container on a network that is not attachable";
    let node = manager.daemon.is_quick(what, join).await;
    is_on_none(&node.peer().node_id).await;
    let session = async || manager.session(&node, said.clone()).await.unwrap();
    let what = "a session with that container";
    let _open = manager.daemon.is_quick(what, session).await;
    is_on_none(&node.peer().node_id).await;
}

pub async fn a_demoted_manager_is_no_member(manager: &Manager<'_>) {
    let token = manager.lab.token("manager");
    let node = manager.join_with(&token, host("demoted")).await.unwrap();
    let mut raft = RaftClient::new(manager.connect(&node).await);
    raft.hello(RaftHelloRequest {}).await.unwrap();
    manager.lab.ok(1, &["node", "demote", "demoted"]);
    let hello = async || raft.hello(RaftHelloRequest {}).await;
    let (what, words) = ("Raft with a demoted certificate", "no longer a manager");
    manager.daemon.refuses(what, words, hello).await;
}

async fn stored(manager: &Manager<'_>, node_id: &str) -> NodeDescription {
    let Object::Node(node) = manager.get(Kind::Node, node_id).await else {
        panic!("no node");
    };
    node.description.unwrap()
}
