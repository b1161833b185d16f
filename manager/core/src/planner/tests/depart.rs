use skep_proto::objects::Identified;
use skep_proto::v1::{
    Availability, NodeState, RestartCondition, ServiceSpec, TaskState, UpdateConfig, UpdateOrder,
};

use crate::planner::testing::{Lab, SECOND, make_global, restart_policy_mut};

fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig {
        parallelism: 1,
        order: UpdateOrder::StartFirst.into(),
        ..UpdateConfig::default()
    });
}

/// Returns a swarm with the only replica on `n1`, and `n2` empty.
fn one_on_n1(with: impl FnOnce(&mut ServiceSpec)) -> Lab {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, with);
    lab.run_workers();
    lab.put(crate::planner::testing::node("n2"));
    lab.decide();
    lab
}

#[test]
fn a_successor_runs_before_the_old_task_stops() {
    let mut lab = one_on_n1(start_first);
    let old = lab.task("web", 1);
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 running/running\n1 n2 running/assigned"
    );
    let new = lab.live_tasks("web").pop().unwrap();
    lab.report(&new, TaskState::Starting);
    lab.decide();
    assert_eq!(lab.live_tasks("web").len(), 2, "it is not healthy yet");
    lab.report(&new, TaskState::Running);
    lab.decide();
    assert_eq!(lab.task("web", 1).id(), new.id());
    assert_eq!(
        lab.world.task(old.id()).unwrap().desired(),
        TaskState::Shutdown
    );
}

#[test]
fn failed_successor_is_retried_while_old_task_runs() {
    let mut lab = one_on_n1(|s| {
        start_first(s);
        restart_policy_mut(s).max_attempts = 1;
    });
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    for _ in 0..2 {
        let new = lab.live_tasks("web").pop().unwrap();
        assert_eq!(new.node_id, "n2");
        lab.report(&new, TaskState::Failed);
        lab.decide();
        lab.advance_time(5 * SECOND);
    }
    assert_eq!(lab.task("web", 1).node_id, "n1", "the old task runs on");
    assert_eq!(lab.last.wake_at, None);
}

#[test]
fn drain_does_not_wait_for_non_running_task() {
    let mut lab = one_on_n1(start_first);
    let old = lab.task("web", 1);
    lab.report(&old, TaskState::Failed);
    lab.decide();
    let next = lab.task("web", 1);
    lab.set_availability(&next.node_id, Availability::Drain);
    lab.decide();
    assert_ne!(lab.task("web", 1).node_id, next.node_id);
}

#[test]
fn old_task_stops_after_successor_is_prepared() {
    let mut lab = one_on_n1(|_| {});
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 running/running\n1 n2 ready/assigned"
    );
    let new = lab.live_tasks("web").pop().unwrap();
    lab.report(&new, TaskState::Preparing);
    lab.decide();
    assert_eq!(
        lab.live_tasks("web").len(),
        2,
        "its image is still on the way"
    );
    lab.report(&new, TaskState::Ready);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/running\n1 n2 ready/ready"
    );
    let old = lab.tasks("web").remove(0);
    lab.report(&old, TaskState::Shutdown);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/shutdown\n1 n2 running/ready"
    );
}

#[test]
fn drain_does_not_wait_for_unpreparable_successor() {
    for end in [TaskState::Rejected, TaskState::Preparing] {
        let mut lab = one_on_n1(|_| {});
        let old = lab.task("web", 1);
        lab.set_availability("n1", Availability::Drain);
        lab.decide();
        let new = lab.live_tasks("web").pop().unwrap();
        lab.report(&new, end);
        lab.decide();
        if end == TaskState::Preparing {
            lab.advance_time(59 * SECOND);
            assert_eq!(
                lab.world.task(old.id()).unwrap().desired(),
                TaskState::Running
            );
            lab.advance_time(SECOND);
        }
        assert_eq!(
            lab.world.task(old.id()).unwrap().desired(),
            TaskState::Shutdown,
            "{end:?}"
        );
        assert_eq!(lab.live_tasks("web").len(), 1);
    }
}

#[test]
fn drain_stops_task_with_no_eligible_node() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |_| {});
    lab.run_workers();
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/running\n1  ready/pending"
    );
}

#[test]
fn drain_stops_task_without_successor() {
    let mut lab = one_on_n1(|s| restart_policy_mut(s).set_condition(RestartCondition::None));
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    assert_eq!(lab.format_records("web"), "1 n1 shutdown/running");
}

#[test]
fn cancelled_drain_leaves_task_in_place() {
    let mut lab = one_on_n1(|_| {});
    let old = lab.task("web", 1);
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    lab.set_availability("n1", Availability::Active);
    lab.run_workers();
    assert_eq!(lab.task("web", 1).id(), old.id());
}

#[test]
fn lost_successor_is_replaced_while_old_task_runs() {
    let mut lab = one_on_n1(|_| {});
    lab.put(crate::planner::testing::node("n3"));
    lab.decide();
    let old = lab.task("web", 1);
    lab.set_availability("n1", Availability::Drain);
    lab.decide();
    let first = lab.live_tasks("web").pop().unwrap();
    lab.set_availability(&first.node_id, Availability::Drain);
    lab.decide();
    let second = lab.live_tasks("web").pop().unwrap();
    assert!(!["n1", first.node_id.as_str()].contains(&second.node_id.as_str()));
    assert_eq!(
        lab.world.task(old.id()).unwrap().desired(),
        TaskState::Running
    );
}

#[test]
fn unresponsive_draining_node_is_evacuated_at_once() {
    let mut lab = one_on_n1(|s| s.max_unavailable = Some(1));
    lab.scale("web", 2);
    lab.run_workers();
    lab.scale("web", 1);
    lab.run_workers();
    let held = lab.task("web", 1);
    lab.set_availability(&held.node_id, Availability::Drain);
    lab.set_node_state(&held.node_id, NodeState::Down);
    lab.decide();
    assert_ne!(lab.task("web", 1).node_id, held.node_id);
}

#[test]
fn drain_stops_global_tasks() {
    let mut lab = Lab::new(2);
    lab.add_service("agent", 0, |s| {
        make_global(s);
        start_first(s);
    });
    lab.run_workers();
    lab.set_availability("n1", Availability::Drain);
    lab.run_workers();
    assert_eq!(
        lab.format_records("agent"),
        "0 n1 shutdown/shutdown\n0 n2 running/running"
    );
}

#[test]
fn unavailable_replicas_never_exceed_the_budget() {
    for most in 1..4u64 {
        let mut lab = Lab::new(3);
        lab.add_service("web", 9, |s| s.max_unavailable = Some(most));
        lab.run_workers();
        lab.set_availability("n1", Availability::Drain);
        lab.set_availability("n2", Availability::Drain);
        let mut steps = 0;
        loop {
            lab.decide();
            let running = lab
                .live_tasks("web")
                .iter()
                .filter(|t| t.state() == TaskState::Running)
                .count() as u64;
            assert!(running + most >= 9, "{}", lab.format_records("web"));
            // One task takes the next step towards its desired state.
            let next = lab.tasks("web").into_iter().find(|t| {
                !t.is_terminal()
                    && t.state() >= TaskState::Assigned
                    && match t.desired() {
                        TaskState::Ready => t.state() < TaskState::Ready,
                        TaskState::Running => t.state() < TaskState::Running,
                        _ => true,
                    }
            });
            let Some(task) = next else { break };
            let to = match task.desired() {
                TaskState::Ready => TaskState::Ready,
                TaskState::Running => TaskState::Running,
                _ => TaskState::Shutdown,
            };
            lab.report(&task, to);
            steps += 1;
        }
        assert!(steps >= 12, "six tasks were moved");
        assert_eq!(lab.tasks_per_node("web"), [9, 0, 0]);
    }
}
