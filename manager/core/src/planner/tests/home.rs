use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, ContainerSpec, Kind, Mount, MountType, NodeState, ServiceSpec, TaskState,
};

use crate::planner::testing::{Lab, placement_mut, restart_policy_mut};

pub(super) fn own_volume(spec: &mut ServiceSpec) {
    restart_policy_mut(spec).delay_ns = Some(0);
    let task = spec.task.get_or_insert_default();
    task.container = Some(ContainerSpec {
        mounts: vec![Mount {
            r#type: MountType::Volume.into(),
            source: "data-{{.Task.Slot}}".into(),
            target: "/data".into(),
            ..Mount::default()
        }],
        ..ContainerSpec::default()
    });
}

fn homes(lab: &Lab) -> Vec<(u64, String)> {
    let service = lab.world.service("db").unwrap();
    let homes = service.homes.iter();
    homes.map(|h| (h.slot, h.node_id.clone())).collect()
}

#[test]
fn slot_home_is_the_first_node_it_starts_on() {
    let mut lab = Lab::new(3);
    lab.add_service("db", 2, own_volume);
    lab.decide();
    assert_eq!(homes(&lab), [], "nothing has started");
    let first = lab.task("db", 1);
    lab.report(&first, TaskState::Rejected);
    lab.run_workers();
    let now = lab.task("db", 1).node_id;
    assert_eq!(homes(&lab)[0], (1, now.clone()));
    lab.report(&lab.task("db", 1), TaskState::Failed);
    lab.run_workers();
    assert_eq!(lab.task("db", 1).node_id, now);
}

#[test]
fn slot_waits_for_home_until_slot_or_node_is_removed() {
    let mut lab = Lab::new(3);
    lab.add_service("db", 3, own_volume);
    lab.run_workers();
    let home = lab.task("db", 3).node_id;
    lab.set_node_state(&home, NodeState::Down);
    lab.run_workers();
    let waits = lab.task("db", 3);
    assert_eq!(waits.state(), TaskState::Pending);
    let verdict = waits.verdict.unwrap();
    assert!(
        verdict.summary.contains("without its volume"),
        "{verdict:?}"
    );
    assert!(
        verdict
            .refusals
            .iter()
            .any(|r| r.remedy.contains("--reset-home 3"))
    );
    lab.remove(Kind::Node, &home);
    lab.run_workers();
    assert_eq!(
        lab.task("db", 3).state(),
        TaskState::Running,
        "its home is gone"
    );
    lab.scale("db", 1);
    lab.run_workers();
    assert_eq!(homes(&lab).len(), 1);
    lab.update_spec("db", true, |s| {
        s.task.as_mut().unwrap().container = Some(ContainerSpec::default());
    });
    lab.run_workers();
    assert_eq!(homes(&lab), [], "it has no volumes of its own any more");
}

#[test]
fn drain_empties_node_even_if_slots_cannot_move() {
    let mut lab = Lab::new(2);
    lab.add_service("db", 2, own_volume);
    lab.run_workers();
    let home = lab.task("db", 1).node_id;
    lab.set_availability(&home, Availability::Drain);
    lab.run_workers();
    assert_eq!(lab.task("db", 1).state(), TaskState::Pending);
    assert!(lab.world.tasks_on_node(&home).all(|t| t.is_terminal()));
    lab.set_availability(&home, Availability::Active);
    lab.run_workers();
    assert_eq!(lab.task("db", 1).node_id, home);
    assert_eq!(
        lab.world.task(lab.task("db", 1).id()).unwrap().state(),
        TaskState::Running
    );
}

#[test]
fn slot_retries_home_after_requirements_shrink() {
    let mut lab = Lab::new(2);
    lab.add_service("db", 1, own_volume);
    lab.run_workers();
    let home = lab.task("db", 1).node_id;
    lab.update_spec("db", false, |s| {
        placement_mut(s).constraints = vec!["node.labels.zone==eu".into()];
    });
    lab.report(&lab.task("db", 1), TaskState::Failed);
    lab.run_workers();
    assert_eq!(lab.task("db", 1).state(), TaskState::Pending);
    lab.update_spec("db", false, |s| placement_mut(s).constraints.clear());
    lab.run_workers();
    let task = lab.task("db", 1);
    assert_eq!((task.state(), task.node_id), (TaskState::Running, home));
}

#[test]
fn slot_with_lost_home_can_use_another_volume_copy() {
    let mut lab = Lab::new(3);
    lab.add_service("db", 1, own_volume);
    lab.run_workers();
    let home = lab.task("db", 1).node_id;
    lab.set_node_state(&home, NodeState::Down);
    lab.run_workers();
    let other = if home == "n1" { "n2" } else { "n1" };
    // As by `--reset-home 1 --constraint-add node.hostname==OTHER`.
    lab.edit_service("db", |service, _| service.homes.clear());
    lab.update_spec("db", false, |s| {
        placement_mut(s).constraints = vec![format!("node.hostname=={other}")];
    });
    lab.run_workers();
    let task = lab.task("db", 1);
    assert_eq!(
        (task.state(), task.node_id.as_str()),
        (TaskState::Running, other)
    );
}
