use super::*;
use crate::state::invariants;
use crate::testing::SECOND;

/// A swarm with a manager and the workers `w1` and `w2`, on each of which a task of `web` runs.
fn swarm() -> Swarm {
    let mut swarm = Swarm::founded();
    let manager = ManagerStatus {
        raft_id: 3,
        addr: "10.0.0.1:2377".to_owned(),
        ..ManagerStatus::default()
    };
    swarm.ok(Verb::SetManager(SetManager {
        node_id: NODE.to_owned(),
        manager: Some(manager),
    }));
    let mut web = spec("web");
    web.mode = Some(service_spec::Mode::Replicated(Replicated { replicas: 2 }));
    swarm.ok(create(web));
    for (slot, id) in [(1, "w1"), (2, "w2")] {
        swarm.join(id, Role::Worker);
        swarm.ok(seen(id, Vec::new()));
        swarm.place(&format!("t{slot}"), "web", slot, id, TaskState::Running);
    }
    swarm
}

fn seen(id: &str, running: Vec<TaskReport>) -> Verb {
    Verb::NodeSeen(NodeSeen {
        node_id: id.to_owned(),
        addr: "10.0.0.9".to_owned(),
        running,
        ..NodeSeen::default()
    })
}

fn restore(swarm: &Swarm, later: Nanos) -> Swarm {
    let now = swarm.now + later;
    let world = restored_world(swarm.world.clone(), joiner("new", Role::Manager), now);
    Swarm::from_world(world, now)
}

/// Report of a running task in a slot of `web`.
fn runs(swarm: &Swarm, id: &str, slot: u64) -> TaskReport {
    TaskReport {
        task_id: id.to_owned(),
        status: Some(TaskStatus {
            state: TaskState::Running.into(),
            ..TaskStatus::default()
        }),
        place: Some(TaskPlace {
            service_id: swarm.service("web").id().to_owned(),
            slot,
            ..TaskPlace::default()
        }),
    }
}

#[test]
fn restore_preserves_objects_and_identities() {
    let before = swarm();
    let after = restore(&before, SECOND);
    assert_eq!(after.service("web"), before.service("web"));
    assert_eq!(after.task("t1"), before.task("t1"));
    let (old, new) = (before.cluster(), after.cluster());
    assert_eq!((old.id(), &old.spec), (new.id(), &new.spec));
    assert_eq!(
        (old.root_ca, old.join_tokens),
        (new.root_ca, new.join_tokens)
    );
    assert_eq!(new.restored_at_ns, after.now);
}

#[test]
fn versions_stay_unique_across_repeated_restores() {
    let before = swarm();
    let first = restore(&before, 0);
    assert!(first.world.version() > before.world.version() + 10_000);
    let mut used = restore(&before, 3_600 * SECOND);
    let second = restore(&before, 7_200 * SECOND);
    for _ in 0..100 {
        used.ok(seen("w1", Vec::new()));
        used.ok(Verb::NodeLost(NodeLost {
            node_ids: vec!["w1".to_owned()],
            state: NodeState::Suspect.into(),
            ..NodeLost::default()
        }));
    }
    assert!(second.world.version() > used.world.version());
}

#[test]
fn managers_are_down_and_workers_are_awaited() {
    let after = restore(&swarm(), SECOND);
    let lost = after.node(NODE);
    assert_eq!(
        (lost.state(), lost.manager.clone()),
        (NodeState::Down, None)
    );
    assert_eq!(lost.spec.unwrap().role(), Role::Worker);
    let worker = after.node("w1");
    assert_eq!(worker.state(), NodeState::Unknown);
    assert!(worker.is_awaiting_reconnect());
}

#[test]
fn tasks_of_awaited_nodes_stay_where_they_are() {
    let mut after = restore(&swarm(), SECOND);
    after.ok(seen("new", Vec::new()));
    after.decide();
    for (id, node) in [("t1", "w1"), ("t2", "w2")] {
        let task = after.task(id);
        assert_eq!((task.desired(), &*task.node_id), (TaskState::Running, node));
    }
    assert_eq!(after.world.task_count(), 2);
    after.ok(seen("w1", vec![runs(&after, "t1", 1)]));
    after.decide();
    assert!(!after.node("w1").is_awaiting_reconnect());
    assert_eq!(after.world.task_count(), 2);
}

#[test]
fn a_task_from_after_the_backup_keeps_its_slot() {
    let mut after = restore(&swarm(), SECOND);
    after.ok(seen("new", Vec::new()));
    // Since the backup, the task in slot 1 was replaced on its node, and slot 3 was added.
    let running = vec![runs(&after, "later", 1), runs(&after, "surplus", 3)];
    after.ok(seen("w1", running));
    after.decide();
    let task = after.task("later");
    assert_eq!(
        (task.desired(), task.state()),
        (TaskState::Running, TaskState::Running)
    );
    assert_eq!(after.task("t1").state(), TaskState::Shutdown);
    assert!(
        after.world.task("surplus").is_none(),
        "its slot is not wanted"
    );
    // `w1` is no longer awaited, so its task is not adopted, although slot 2 is free.
    after.ok(seen("w2", Vec::new()));
    after.ok(seen("w1", vec![runs(&after, "unasked", 2)]));
    assert!(after.world.task("unasked").is_none(), "w1 is not awaited");
    assert_eq!(invariants::check(&after.world), []);
}

#[test]
fn a_task_that_moved_after_the_backup_stays_where_it_is() {
    let mut after = restore(&swarm(), SECOND);
    let running = vec![runs(&after, "t1", 1), runs(&after, "moved", 2)];
    after.ok(seen("w1", running));
    after.decide();
    assert_eq!(after.task("moved").desired(), TaskState::Running);
    assert_eq!(after.task("t2").desired(), TaskState::Shutdown);
    assert_eq!(after.task("t1").desired(), TaskState::Running);
}
