use skep_proto::v1::{ServiceSpec, TaskState, UpdateConfig, UpdateOrder, update_status::State};

use super::update::{force, status};
use crate::planner::testing::{Lab, SECOND, placement_mut};

fn start_first(lab: &mut Lab, with: impl FnOnce(&mut ServiceSpec)) {
    lab.add_service("web", 1, |s| {
        s.update = Some(UpdateConfig {
            parallelism: 1,
            order: UpdateOrder::StartFirst.into(),
            ..UpdateConfig::default()
        });
        with(s);
    });
    lab.run_workers();
    lab.update_spec("web", true, force);
    lab.decide();
}

#[test]
fn old_task_stops_first_if_no_node_fits_both() {
    let mut lab = Lab::new(1);
    start_first(&mut lab, |s| placement_mut(s).max_replicas = 1);
    assert_eq!(
        lab.format_records("web"),
        "1 n1 shutdown/running\n1 n1 ready/assigned",
        "it waits for the old one to be off"
    );
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
    lab.advance_time(5 * SECOND);
    assert_eq!(status(&lab).0, State::Completed);
}

#[test]
fn new_task_starts_first_if_another_node_is_free() {
    let mut lab = Lab::new(2);
    start_first(&mut lab, |s| placement_mut(s).max_replicas = 1);
    let live = lab.live_tasks("web");
    assert_eq!(live.len(), 2);
    assert_ne!(live[0].node_id, live[1].node_id);
}

#[test]
fn old_task_keeps_running_if_stopping_would_not_help() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |s| {
        s.update = Some(UpdateConfig {
            parallelism: 1,
            order: UpdateOrder::StartFirst.into(),
            ..UpdateConfig::default()
        });
    });
    lab.run_workers();
    lab.update_spec("web", true, |s| {
        s.task.as_mut().unwrap().resources = Some(skep_proto::v1::ResourceRequirements {
            reservations: Some(skep_proto::v1::Resources {
                memory_bytes: 64 << 30,
                ..skep_proto::v1::Resources::default()
            }),
            ..skep_proto::v1::ResourceRequirements::default()
        });
    });
    lab.decide();
    assert_eq!(lab.live_tasks("web").len(), 2);
    lab.advance_time(600 * SECOND);
    assert_eq!(status(&lab).0, State::Paused);
    let old = lab.live_tasks("web")[0].clone();
    assert_eq!(
        (old.state(), old.desired()),
        (TaskState::Running, TaskState::Running)
    );
}
