//! Tests how the failures of an update's tasks are counted.

use skep_proto::objects::Identified;
use skep_proto::v1::{FailureAction, Task, TaskState, UpdateConfig};

use super::update::{counts, force, with_update};
use crate::planner::Planner;
use crate::planner::draft::PlanDraft;
use crate::planner::testing::Lab;
use crate::planner::update::record_update_failure;
use crate::state::Seed;

/// Returns a service whose three tasks were replaced at once, and its new tasks.
fn updated() -> (Lab, Vec<Task>) {
    let config = UpdateConfig {
        parallelism: 0,
        failure_action: FailureAction::Continue.into(),
        ..UpdateConfig::default()
    };
    let mut lab = with_update(3, config);
    lab.update_spec("web", true, force);
    lab.run_workers();
    let tasks = lab.live_tasks("web");
    (lab, tasks)
}

#[test]
fn simultaneous_failures_are_all_counted() {
    let (mut lab, tasks) = updated();
    for task in &tasks {
        lab.report(task, TaskState::Failed);
    }
    lab.decide();
    assert_eq!(counts(&lab).2, 3);
    let service = lab.world.service("web").unwrap();
    let status = service.update_status.as_ref().unwrap();
    assert_eq!(status.first_failure, "web.1 is failed");
    assert_eq!(status.failed_task, tasks[2].id());
}

#[test]
fn the_service_is_written_once_for_all_failures_of_a_decision() {
    let (lab, tasks) = updated();
    let service = lab.world.service("web").unwrap();
    let mut draft = PlanDraft::new(&lab.world, lab.now, Seed(1));
    let before = draft.world.version();
    for task in &tasks {
        record_update_failure(&mut draft, service, task, None);
    }
    assert_eq!(draft.world.version(), before);
    Planner::new(&lab.world).store_update_failures(&mut draft);
    assert_eq!(draft.world.version(), before + 1);
    let noted = draft.service("web").unwrap();
    assert_eq!(noted.update_status.as_ref().unwrap().failures, 3);
}
