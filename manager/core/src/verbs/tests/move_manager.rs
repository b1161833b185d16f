use skep_proto::Code;

use super::*;

fn to(node: &str, addr: &str) -> Verb {
    Verb::MoveManager(MoveManager {
        node: node.to_owned(),
        addr: addr.to_owned(),
    })
}

fn enter(swarm: &mut Swarm, id: &str, raft_id: u64, addr: &str) {
    swarm.join(id, Role::Manager);
    swarm.ok(Verb::SetManager(SetManager {
        node_id: id.to_owned(),
        manager: Some(ManagerStatus {
            raft_id,
            addr: addr.to_owned(),
            ..ManagerStatus::default()
        }),
    }));
}

#[test]
fn manager_moves_only_to_an_unused_address() {
    let mut swarm = Swarm::founded();
    enter(&mut swarm, "n2", 2, "10.0.0.2:2400");
    enter(&mut swarm, "n3", 3, "10.0.0.3:2400");
    swarm.ok(to("n2", "m2.example"));
    let moved = swarm.node("n2").manager.unwrap();
    assert_eq!((moved.raft_id, moved.addr.as_str()), (2, "m2.example:2400"));
    let version = swarm.world.version();
    swarm.ok(to("n2", "m2.example:2400"));
    assert_eq!(swarm.world.version(), version, "it is there already");
    assert_eq!(swarm.err(to("n2", "10.0.0.3")).code(), Code::Exists);
    assert_eq!(swarm.err(to("n2", "10.0.0.300")).field, "addr");
    swarm.join("n4", Role::Worker);
    assert_eq!(swarm.err(to("n4", "10.0.0.4")).code(), Code::Precondition);
}
