use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, Kind, NodeState, RestartCondition, Task, TaskState};

use crate::planner::testing::{Lab, SECOND, placement_mut, restart_policy_mut};

fn running(nodes: usize, with: impl FnOnce(&mut skep_proto::v1::ServiceSpec)) -> Lab {
    let mut lab = Lab::new(nodes);
    lab.add_service("web", 1, with);
    lab.run_workers();
    lab
}

#[test]
fn failed_task_restarts_after_the_delay() {
    let mut lab = running(1, |_| {});
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/failed\n1 n1 ready/assigned"
    );
    assert_eq!(
        lab.last.wake_at,
        Some(lab.now + 5 * SECOND),
        "Swarm's default is 5 s"
    );
    lab.run_workers();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/failed\n1 n1 ready/ready",
        "prepared meanwhile"
    );
    assert_eq!(lab.advance_time(5 * SECOND - 1), "");
    lab.advance_time(1);
    assert_eq!(lab.task("web", 1).desired(), TaskState::Running);
    assert_eq!(lab.last.wake_at, None);
}

#[test]
fn without_a_delay_the_next_task_may_start_at_once() {
    let mut lab = running(1, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/failed\n1 n1 running/assigned"
    );
}

#[test]
fn a_task_rejected_while_it_waits_does_not_shorten_the_wait() {
    let mut lab = running(1, |s| restart_policy_mut(s).delay_ns = Some(10 * SECOND));
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.decide();
    let start = lab.task("web", 1).start_at_ns;
    lab.update_spec("web", false, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.report(&lab.task("web", 1), TaskState::Rejected);
    lab.decide();
    assert_eq!(lab.task("web", 1).start_at_ns, start);
}

#[test]
fn restart_condition_decides_which_exits_restart() {
    for (condition, end, follows) in [
        (RestartCondition::Any, TaskState::Complete, true),
        (RestartCondition::OnFailure, TaskState::Complete, false),
        (RestartCondition::OnFailure, TaskState::Failed, true),
        (RestartCondition::None, TaskState::Failed, false),
        (RestartCondition::None, TaskState::Complete, false),
    ] {
        let mut lab = running(1, |s| restart_policy_mut(s).condition = condition.into());
        lab.report(&lab.task("web", 1), end);
        lab.decide();
        assert_eq!(
            lab.live_tasks("web").len() == 1,
            follows,
            "{condition:?} {end:?}"
        );
        lab.scale("web", 2);
        lab.decide();
        assert_eq!(
            lab.live_tasks("web").len(),
            1 + usize::from(follows),
            "a finished slot stays taken"
        );
    }
}

#[test]
fn attempts_are_limited_and_survive_a_trimmed_history() {
    let mut lab = running(1, |s| {
        restart_policy_mut(s).max_attempts = 7;
        restart_policy_mut(s).delay_ns = Some(0);
    });
    for left in (0..8).rev() {
        lab.now += 1;
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
        assert_eq!(
            lab.live_tasks("web").len(),
            usize::from(left > 0),
            "{left} left"
        );
    }
}

#[test]
fn attempts_out_of_the_window_are_forgotten() {
    let mut lab = running(1, |s| {
        restart_policy_mut(s).max_attempts = 2;
        restart_policy_mut(s).delay_ns = Some(0);
        restart_policy_mut(s).window_ns = 60 * SECOND;
    });
    for _ in 0..10 {
        lab.now += 31 * SECOND;
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
        assert_eq!(lab.live_tasks("web").len(), 1);
    }
    for _ in 0..2 {
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
        lab.now += SECOND;
        if lab.live_tasks("web").is_empty() {
            return;
        }
    }
    panic!("three failures within the window, and it is restarted still");
}

#[test]
fn down_node_tasks_are_replaced_without_waiting() {
    let mut lab = running(2, |s| restart_policy_mut(s).delay_ns = Some(0));
    let home = lab.task("web", 1).node_id;
    lab.set_node_state(&home, NodeState::Down);
    lab.decide();
    let moved = lab.task("web", 1);
    assert_ne!(moved.node_id, home);
    assert_eq!(moved.desired(), TaskState::Running);
    assert_eq!(moved.state(), TaskState::Assigned);
}

#[test]
fn a_down_node_s_tasks_wait_for_the_restart_delay() {
    let mut lab = running(2, |_| {});
    let home = lab.task("web", 1).node_id;
    lab.set_node_state(&home, NodeState::Down);
    lab.decide();
    assert_eq!(lab.task("web", 1).start_at_ns, lab.now + 5 * SECOND);
}

/// Drains the node of the task, and prepares its successor. Returns the old task.
fn prepared_elsewhere(lab: &mut Lab) -> Task {
    let old = lab.task("web", 1);
    lab.set_availability(&old.node_id, Availability::Drain);
    lab.decide();
    lab.report(&lab.live_tasks("web").pop().unwrap(), TaskState::Ready);
    lab.decide();
    old
}

#[test]
fn drained_tasks_move_without_restart_delay() {
    let mut lab = running(2, |_| {});
    let old = prepared_elsewhere(&mut lab);
    let new = lab.task("web", 1);
    assert_ne!(new.node_id, old.node_id);
    assert_eq!(new.desired(), TaskState::Ready, "the old one still runs");
    lab.report(&old, TaskState::Shutdown);
    lab.decide();
    assert_eq!(lab.task("web", 1).desired(), TaskState::Running);
}

#[test]
fn stuck_task_delays_its_successor_for_a_minute() {
    let mut lab = running(2, |_| {});
    prepared_elsewhere(&mut lab);
    lab.advance_time(60 * SECOND - 1);
    assert_eq!(lab.task("web", 1).desired(), TaskState::Ready);
    lab.advance_time(1);
    assert_eq!(lab.task("web", 1).desired(), TaskState::Running);
}

#[test]
fn a_removed_node_s_tasks_are_orphaned_and_replaced() {
    let mut lab = running(2, |s| restart_policy_mut(s).delay_ns = Some(0));
    let old = lab.task("web", 1);
    lab.remove(Kind::Node, &old.node_id);
    lab.decide();
    assert_ne!(lab.task("web", 1).node_id, old.node_id);
    assert_eq!(
        lab.world.task(old.id()).unwrap().state(),
        TaskState::Orphaned
    );
}

#[test]
fn a_node_that_is_down_for_a_day_loses_its_tasks() {
    let mut lab = running(2, |_| {});
    let old = lab.task("web", 1);
    lab.set_node_state(&old.node_id, NodeState::Down);
    lab.run_workers();
    lab.advance_time(10 * SECOND);
    lab.run_workers();
    lab.advance_time(24 * 3_600 * SECOND - 10 * SECOND);
    assert_eq!(
        lab.world.task(old.id()).unwrap().state(),
        TaskState::Orphaned
    );
    assert_eq!(lab.last.wake_at, None);
}

#[test]
fn tasks_leave_node_that_violates_constraints() {
    let mut lab = Lab::new(2);
    for id in ["n1", "n2"] {
        lab.edit_node_spec(id, |s| drop(s.labels.insert("zone".into(), "eu".into())));
    }
    lab.add_service("web", 1, |s| {
        placement_mut(s).constraints = vec!["node.labels.zone==eu".into()]
    });
    lab.run_workers();
    let old = lab.task("web", 1);
    lab.edit_node_spec(&old.node_id, |s| s.labels.clear());
    lab.decide();
    assert_ne!(lab.task("web", 1).node_id, old.node_id);
    let error = lab
        .world
        .task(old.id())
        .unwrap()
        .status
        .clone()
        .unwrap()
        .error;
    assert_eq!(error, "assigned node no longer meets constraints");
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
}

#[test]
fn paused_node_keeps_its_tasks() {
    let mut lab = running(2, |_| {});
    let old = lab.task("web", 1);
    lab.set_availability(&old.node_id, Availability::Pause);
    assert_eq!(lab.decide(), "");
}

#[test]
fn repeatedly_failing_task_backs_off() {
    let mut lab = running(1, |_| {});
    let mut waits = Vec::new();
    for _ in 0..9 {
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
        let wait = lab.task("web", 1).start_at_ns - lab.now;
        waits.push(wait / SECOND);
        lab.advance_time(wait);
        lab.run_workers();
        assert_eq!(lab.task("web", 1).state(), TaskState::Running);
    }
    assert_eq!(waits, [5, 5, 5, 10, 20, 40, 80, 160, 300]);
    lab.now += 61 * SECOND;
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.decide();
    let next = lab.task("web", 1);
    assert_eq!(next.start_at_ns - lab.now, 5 * SECOND, "it ran well before");
    assert_eq!(next.restarts.unwrap().in_a_row, 1);
}

#[test]
fn repeated_completion_is_not_a_failure() {
    let mut lab = running(1, |_| {});
    for _ in 0..9 {
        lab.report(&lab.task("web", 1), TaskState::Complete);
        lab.decide();
        assert_eq!(lab.task("web", 1).start_at_ns - lab.now, 5 * SECOND);
        lab.advance_time(5 * SECOND);
        lab.run_workers();
    }
}

#[test]
fn a_lost_node_does_not_count_as_a_failure_of_the_task() {
    let mut lab = running(2, |_| {});
    for _ in 0..5 {
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
        lab.advance_time(lab.task("web", 1).start_at_ns - lab.now);
        lab.run_workers();
    }
    let home = lab.task("web", 1).node_id;
    lab.set_node_state(&home, NodeState::Down);
    lab.decide();
    let moved = lab.task("web", 1);
    assert_eq!(moved.start_at_ns, lab.now + 5 * SECOND);
    assert_eq!(moved.restarts.unwrap().in_a_row, 5);
}

#[test]
fn drain_period_extends_the_wait_for_a_stopping_task() {
    let mut lab = running(2, |s| {
        let task = s.task.get_or_insert_default();
        task.container.get_or_insert_default().drain_period_ns = 30 * SECOND;
    });
    prepared_elsewhere(&mut lab);
    lab.advance_time(90 * SECOND - 1);
    assert_eq!(lab.task("web", 1).desired(), TaskState::Ready);
    lab.advance_time(1);
    assert_eq!(lab.task("web", 1).desired(), TaskState::Running);
}
