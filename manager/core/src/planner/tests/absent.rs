use skep_proto::v1::{Cluster, Kind, NodeState, Role};

use super::home::own_volume;
use crate::explain::explain;
use crate::planner::absent::NOTE_EVERY_NS;
use crate::planner::testing::{Lab, SECOND};
use crate::state::Nanos;
use crate::state::node::LEFT;

const HOUR: Nanos = 3_600 * SECOND;

/// Returns a swarm that forgets workers after two hours.
fn lab(nodes: usize) -> Lab {
    let mut lab = Lab::new(nodes);
    lab.decide();
    forget_after(&mut lab, 2 * HOUR);
    lab
}

fn forget_after(lab: &mut Lab, ns: Nanos) {
    let mut cluster: Cluster = lab.cluster();
    cluster.spec.get_or_insert_default().forget_nodes_after_ns = ns;
    lab.put(cluster);
    lab.decide();
}

fn lose(lab: &mut Lab, id: &str) {
    lab.set_node_state(id, NodeState::Down);
    lab.decide();
}

/// Lets time pass as for a leader that is there: it decides whenever it wants to.
fn watch(lab: &mut Lab, ns: Nanos) -> String {
    let (end, mut said) = (lab.now + ns, String::new());
    while let Some(at) = lab.last.wake_at.filter(|at| *at <= end) {
        lab.now = at;
        said.push_str(&lab.decide());
    }
    lab.now = end;
    said.push_str(&lab.decide());
    said
}

fn is_there(lab: &Lab, id: &str) -> bool {
    lab.world.node(id).is_some()
}

fn why(lab: &Lab, id: &str) -> String {
    let removed = lab.cluster().removed_nodes;
    let its = removed.into_iter().find(|removed| removed.node_id == id);
    its.map(|removed| removed.why).unwrap_or_default()
}

#[test]
fn long_down_worker_is_removed_with_a_reason() {
    let mut lab = lab(3);
    lab.add_service("web", 3, |_| {});
    lab.run_workers();
    lose(&mut lab, "n3");
    lab.run_workers();
    watch(&mut lab, 2 * HOUR - SECOND);
    assert!(is_there(&lab, "n3"));
    let said = watch(&mut lab, NOTE_EVERY_NS);
    assert!(
        said.starts_with(
            "n3 removed: it was down for 2 h, and workers are removed after being down for 2 h"
        ),
        "{said}"
    );
    assert!(!is_there(&lab, "n3"));
    assert!(why(&lab, "n3").starts_with("it was down for 2 h"));
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("web"), [2, 1]);
    assert_eq!(lab.last.wake_at, None, "nobody is down any more");
}

#[test]
fn automatic_node_removal_is_opt_in() {
    let mut lab = lab(3);
    lose(&mut lab, "n3");
    watch(&mut lab, HOUR);
    forget_after(&mut lab, 0);
    assert_eq!(watch(&mut lab, 900 * HOUR), "");
    assert!(is_there(&lab, "n3"));
    assert_eq!(lab.last.wake_at, None);
}

#[test]
fn returning_worker_resets_its_removal_timer() {
    let mut lab = lab(3);
    lose(&mut lab, "n3");
    watch(&mut lab, HOUR + HOUR / 2);
    lab.set_node_state("n3", NodeState::Ready);
    lab.decide();
    watch(&mut lab, SECOND);
    lose(&mut lab, "n3");
    watch(&mut lab, HOUR + HOUR / 2);
    assert!(is_there(&lab, "n3"));
    watch(&mut lab, HOUR);
    assert!(!is_there(&lab, "n3"));
}

#[test]
fn time_without_a_leader_does_not_count() {
    let mut lab = lab(3);
    lose(&mut lab, "n3");
    watch(&mut lab, HOUR);
    // The swarm is off for a week.
    lab.now += 168 * HOUR;
    lab.decide();
    watch(&mut lab, 2 * HOUR - SECOND);
    assert!(is_there(&lab, "n3"));
    watch(&mut lab, NOTE_EVERY_NS);
    assert!(!is_there(&lab, "n3"));
}

#[test]
fn managers_are_never_removed() {
    let mut lab = lab(5);
    for (id, role, shown) in [("n4", Role::Manager, false), ("n5", Role::Worker, true)] {
        let mut node = lab.node(id);
        node.spec.get_or_insert_default().role = role.into();
        node.manager = shown.then(Default::default);
        lab.put(node);
        lab.now += HOUR;
        lose(&mut lab, id);
    }
    watch(&mut lab, 24 * HOUR);
    assert!(is_there(&lab, "n4"), "it is to be a manager");
    assert!(is_there(&lab, "n5"), "it is still in the Raft group");
    // Once it has left the group, it is a worker.
    let mut node = lab.node("n5");
    node.manager = None;
    lab.put(node);
    lab.decide();
    watch(&mut lab, 3 * HOUR);
    assert!(is_there(&lab, "n4") && !is_there(&lab, "n5"));
}

#[test]
fn node_with_sole_volume_copy_is_not_removed() {
    let mut lab = lab(3);
    lab.add_service("db", 1, own_volume);
    lab.run_workers();
    let home = lab.task("db", 1).node_id;
    lose(&mut lab, &home);
    watch(&mut lab, 24 * HOUR);
    assert!(is_there(&lab, &home));
    let notes = explain(&lab.world, &home, lab.now).unwrap().notes;
    assert_eq!(
        notes[1],
        "the node is not removed automatically, because it has the only copy of the volumes of db.1"
    );
    assert!(notes[2].contains("--reset-home 1 db"), "{notes:?}");
    lab.remove(Kind::Service, "db");
    lab.run_workers();
    watch(&mut lab, HOUR);
    assert!(!is_there(&lab, &home));
}

#[test]
fn losing_half_the_nodes_suspends_removal() {
    let mut lab = lab(4);
    for id in ["n3", "n4"] {
        lab.now += 30 * SECOND;
        lose(&mut lab, id);
    }
    watch(&mut lab, 24 * HOUR);
    assert!(is_there(&lab, "n3") && is_there(&lab, "n4"));
    let notes = explain(&lab.world, "n3", lab.now).unwrap().notes;
    assert!(
        notes[1].starts_with("2 of 4 nodes were lost at once"),
        "{notes:?}"
    );
    // The other one may be about to come back, too.
    lab.set_node_state("n4", NodeState::Ready);
    lab.decide();
    watch(&mut lab, HOUR);
    assert!(is_there(&lab, "n3"));
    let notes = explain(&lab.world, "n3", lab.now).unwrap().notes;
    assert!(
        notes[1].starts_with("the node will be removed from the swarm in"),
        "{notes:?}"
    );
    watch(&mut lab, 2 * HOUR);
    assert!(!is_there(&lab, "n3"));
}

#[test]
fn gradual_or_announced_departures_are_not_an_outage() {
    let mut lab = lab(6);
    for id in ["n1", "n2"] {
        lab.now += HOUR / 2;
        lose(&mut lab, id);
    }
    for id in ["n3", "n4"] {
        let mut node = lab.node(id);
        let status = node.status.get_or_insert_default();
        status.set_state(NodeState::Down);
        status.since_ns = lab.now;
        LEFT.clone_into(&mut status.message);
        lab.put(node);
    }
    lab.decide();
    watch(&mut lab, 3 * HOUR);
    let left = ["n1", "n2", "n3", "n4", "n5", "n6"].map(|id| is_there(&lab, id));
    assert_eq!(left, [false, false, false, false, true, true]);
}
