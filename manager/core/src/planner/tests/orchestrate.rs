use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, Kind, NodeState, TaskState};

use crate::planner::testing::{Lab, make_global, placement_mut, restart_policy_mut};

#[test]
fn a_new_service_is_created_and_placed_in_one_decision() {
    let mut lab = Lab::new(3);
    lab.add_service("web", 5, |_| {});
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [2, 2, 1]);
    assert!(
        lab.live_tasks("web")
            .iter()
            .all(|t| t.state() == TaskState::Assigned)
    );
    assert_eq!(lab.last.changes.len(), 5, "one change per task");
}

#[test]
fn scaling_up_fills_the_lowest_free_slots() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 4, |_| {});
    lab.run_workers();
    lab.scale("web", 2);
    lab.run_workers();
    let slots: Vec<u64> = lab.live_tasks("web").iter().map(|t| t.slot).collect();
    assert_eq!(slots.len(), 2);
    lab.scale("web", 5);
    lab.run_workers();
    let slots: Vec<u64> = lab.live_tasks("web").iter().map(|t| t.slot).collect();
    assert_eq!(slots, [1, 2, 3, 4, 5]);
}

#[test]
fn scale_down_picks_fullest_nodes_and_keeps_no_history() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 4, |_| {});
    lab.run_workers();
    lab.scale("web", 2);
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [1, 1]);
    lab.run_workers();
    assert_eq!(lab.tasks("web").len(), 2);
}

#[test]
fn scale_down_removes_non_running_tasks_first() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 2, |_| {});
    lab.run_workers();
    lab.scale("web", 4);
    lab.decide();
    lab.scale("web", 2);
    lab.decide();
    let slots: Vec<u64> = lab.live_tasks("web").iter().map(|t| t.slot).collect();
    assert_eq!(slots, [1, 2]);
}

#[test]
fn scale_down_removes_recently_failed_tasks_first() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 2, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.run_workers();
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.decide();
    lab.run_workers();
    lab.scale("web", 1);
    lab.decide();
    let slots: Vec<u64> = lab.live_tasks("web").iter().map(|t| t.slot).collect();
    assert_eq!(slots, [2]);
}

#[test]
fn tasks_that_were_never_placed_are_deleted_at_once() {
    let mut lab = Lab::new(0);
    lab.add_service("web", 3, |_| {});
    lab.decide();
    assert_eq!(lab.tasks("web").len(), 3);
    lab.remove(Kind::Service, "web");
    lab.decide();
    assert_eq!(lab.world.task_count(), 0);
}

#[test]
fn tasks_of_a_removed_service_are_forgotten_once_they_stopped() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 2, |_| {});
    lab.run_workers();
    lab.remove(Kind::Service, "web");
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 remove/running\n2 n1 remove/running"
    );
    lab.run_workers();
    assert_eq!(lab.world.task_count(), 0);
}

#[test]
fn global_service_runs_on_every_eligible_node() {
    let mut lab = Lab::new(3);
    lab.edit_node_spec("n3", |s| drop(s.labels.insert("zone".into(), "eu".into())));
    lab.set_availability("n2", Availability::Pause);
    lab.add_service("agent", 0, |s| {
        make_global(s);
        placement_mut(s).constraints = vec!["node.labels.zone!=eu".into()];
    });
    lab.run_workers();
    assert_eq!(lab.format_records("agent"), "0 n1 running/running");
    lab.set_availability("n2", Availability::Active);
    lab.run_workers();
    assert_eq!(
        lab.format_records("agent"),
        "0 n1 running/running\n0 n2 running/running"
    );
    lab.edit_node_spec("n1", |s| drop(s.labels.insert("zone".into(), "eu".into())));
    lab.run_workers();
    assert_eq!(
        lab.format_records("agent"),
        "0 n1 shutdown/shutdown\n0 n2 running/running"
    );
}

#[test]
fn global_task_stops_on_drain_and_returns_after() {
    let mut lab = Lab::new(1);
    lab.add_service("agent", 0, make_global);
    lab.run_workers();
    lab.set_availability("n1", Availability::Drain);
    lab.run_workers();
    assert_eq!(lab.format_records("agent"), "0 n1 shutdown/shutdown");
    lab.set_availability("n1", Availability::Active);
    lab.run_workers();
    assert_eq!(
        lab.format_records("agent"),
        "0 n1 shutdown/shutdown\n0 n1 running/running"
    );
}

#[test]
fn global_task_records_are_removed_with_their_node() {
    let mut lab = Lab::new(2);
    lab.add_service("agent", 0, make_global);
    lab.run_workers();
    lab.remove(Kind::Node, "n1");
    lab.decide();
    assert_eq!(lab.format_records("agent"), "0 n2 running/running");
}

#[test]
fn suspect_node_keeps_its_tasks_and_gets_no_new_ones() {
    for state in [NodeState::Suspect, NodeState::Unknown] {
        let mut lab = Lab::new(2);
        lab.add_service("web", 2, |_| {});
        lab.add_service("agent", 0, make_global);
        lab.run_workers();
        lab.set_node_state("n1", state);
        assert_eq!(lab.decide(), "");
        lab.scale("web", 6);
        lab.decide();
        assert_eq!(lab.tasks_per_node("web"), [5, 1]);
        assert!(
            lab.world
                .tasks_on_node("n1")
                .all(|t| t.desired() == TaskState::Running)
        );
        assert!(
            lab.tasks("agent")
                .iter()
                .all(|t| t.state() == TaskState::Running),
            "{}",
            lab.world.node("n1").unwrap().id()
        );
    }
}
