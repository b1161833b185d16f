use skep_proto::v1::{
    Cluster, Meta, Node, NodeState, Reachability, Task, TaskState, TaskStatus, UpdateStatus,
    update_status,
};

use super::plan::{SwarmSnapshot, UpgradePlan};
use crate::cli::rows::tests::{NOW, node, service};

const HOUR: i64 = 3_600 * 1_000_000_000;

fn host(name: &str, leader: Option<bool>, version: &str, level: u32) -> Node {
    let mut node = node(name, name, leader);
    node.description.get_or_insert_default().skep_version = version.to_owned();
    if let Some(manager) = &mut node.manager {
        manager.level = level;
    }
    node
}

fn running(id: &str, service: &str, node: &str) -> Task {
    Task {
        meta: Some(Meta {
            id: id.into(),
            ..Meta::default()
        }),
        service_id: service.into(),
        node_id: node.into(),
        desired: TaskState::Running.into(),
        status: Some(TaskStatus {
            state: TaskState::Running.into(),
            ..TaskStatus::default()
        }),
        ..Task::default()
    }
}

fn swarm() -> SwarmSnapshot {
    SwarmSnapshot {
        cluster: Cluster::default(),
        nodes: vec![
            host("alpha", Some(true), "0.1.0", 1),
            host("beta", Some(false), "0.1.0", 1),
            host("gamma", Some(false), "0.1.0", 1),
            host("work-10", None, "0.1.0", 0),
            host("work-9", None, "0.1.0", 0),
        ],
        services: vec![service("s1", "db", 1), service("s2", "web", 2)],
        tasks: vec![
            running("t1", "s1", "work-9"),
            running("t2", "s2", "work-9"),
            running("t3", "s2", "beta"),
        ],
        backup_ns: NOW - HOUR,
        now_ns: NOW,
    }
}

#[test]
fn a_swarm_that_is_well_begins_with_a_worker() {
    let plan = UpgradePlan::new(&swarm());
    assert!(plan.is_ready());
    insta::assert_snapshot!(plan.to_text(), @"
    HOST      ROLE      SKEP      NOTES
    work-9    worker    0.1.0     runs the only task of db, which survives a Skep restart but not a reboot
    work-10   worker    0.1.0
    beta      manager   0.1.0
    gamma     manager   0.1.0
    alpha     leader    0.1.0     hands over leadership when it stops

    last backup: about an hour ago
    ready: all hosts have the same version; start an upgrade with work-9
    ");
}

#[test]
fn hosts_upgrade_in_turn_with_the_leader_last() {
    let mut seen = swarm();
    let mut order = Vec::new();
    for _ in 0..seen.nodes.len() {
        // The first host has the new version already, once there is one.
        let text = UpgradePlan::new(&seen).to_text();
        let last = text.lines().last().unwrap();
        let name = last.rsplit(' ').next().unwrap().to_owned();
        let next = seen.nodes.iter_mut().find(|node| node.hostname() == name);
        let next = next.unwrap();
        next.description.get_or_insert_default().skep_version = "0.10.0-rc.1".to_owned();
        if let Some(manager) = &mut next.manager {
            manager.level = 2;
        }
        order.push(name);
    }
    assert_eq!(order, ["work-9", "work-10", "beta", "gamma", "alpha"]);
    let done = UpgradePlan::new(&seen).to_text();
    assert!(
        done.contains("can downgrade until a new feature is used"),
        "{done}"
    );
    seen.cluster.level = 2;
    assert!(!UpgradePlan::new(&seen).to_text().contains("can downgrade"));
}

#[test]
fn whatever_speaks_against_it_is_named() {
    let mut seen = swarm();
    seen.nodes[3].status.get_or_insert_default().state = NodeState::Down.into();
    let manager = seen.nodes[1].manager.as_mut().unwrap();
    manager.reachability = Reachability::Unreachable.into();
    seen.services[1].update_status = Some(UpdateStatus {
        state: update_status::State::Updating.into(),
        ..UpdateStatus::default()
    });
    seen.backup_ns = NOW - 50 * HOUR;
    let plan = UpgradePlan::new(&seen);
    assert!(!plan.is_ready());
    insta::assert_snapshot!(plan.to_text(), @"
    HOST      ROLE      SKEP      NOTES
    work-9    worker    0.1.0     runs the only task of db, which survives a Skep restart but not a reboot
    work-10   worker    0.1.0     its daemon is not connected
    beta      manager   0.1.0     the other managers cannot reach it
    gamma     manager   0.1.0
    alpha     leader    0.1.0     hands over leadership when it stops

    not ready: work-10: its daemon is not connected
    not ready: beta: the other managers cannot reach it
    not ready: managers: 2 of 3 are reachable, and 2 must stay reachable while one restarts
    not ready: backup: the last one was written 2 days ago; create a new one with skep swarm backup FILE
    not ready: service web: an update is in progress; wait for it to finish
    ");

    let alone = SwarmSnapshot {
        nodes: vec![host("alpha", Some(true), "0.1.0", 1)],
        backup_ns: 0,
        now_ns: NOW,
        ..SwarmSnapshot::default()
    };
    let text = UpgradePlan::new(&alone).to_text();
    assert!(
        text.contains("with 1 manager the swarm accepts no changes"),
        "{text}"
    );
    assert!(text.contains("backup: none found"), "{text}");
    assert!(!text.contains("hands over"), "{text}");
}
