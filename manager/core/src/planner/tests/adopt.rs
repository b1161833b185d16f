use skep_proto::objects::Identified;
use skep_proto::v1::{Availability, NodeState, TaskState};

use crate::planner::testing::{Lab, SECOND, make_global};

fn one_down() -> (Lab, skep_proto::v1::Task) {
    let mut lab = Lab::new(2);
    lab.add_service("web", 1, |_| {});
    lab.run_workers();
    let old = lab.task("web", 1);
    lab.set_node_state(&old.node_id, NodeState::Down);
    lab.decide();
    (lab, old)
}

#[test]
fn returning_node_keeps_task_until_replacement_runs() {
    let (mut lab, old) = one_down();
    let new = lab.task("web", 1);
    lab.report(&new, TaskState::Ready);
    lab.decide();
    lab.set_node_state(&old.node_id, NodeState::Ready);
    lab.decide();
    assert_eq!(lab.task("web", 1).id(), old.id());
    assert_eq!(lab.task("web", 1).desired(), TaskState::Running);
    lab.run_workers();
    assert_eq!(lab.tasks("web").len(), 1, "the replacement is forgotten");
    assert_eq!(lab.last.wake_at, None);
}

#[test]
fn a_replacement_that_runs_keeps_the_slot() {
    let (mut lab, old) = one_down();
    lab.advance_time(5 * SECOND);
    lab.report(&lab.task("web", 1), TaskState::Running);
    lab.decide();
    lab.set_node_state(&old.node_id, NodeState::Ready);
    lab.decide();
    assert_ne!(lab.task("web", 1).id(), old.id());
    assert_eq!(
        lab.world.task(old.id()).unwrap().desired(),
        TaskState::Shutdown
    );
}

#[test]
fn a_task_of_an_older_template_is_not_adopted() {
    let (mut lab, old) = one_down();
    lab.update_spec("web", true, |s| s.task.as_mut().unwrap().force_update = 1);
    lab.decide();
    lab.set_node_state(&old.node_id, NodeState::Ready);
    lab.decide();
    assert_ne!(lab.task("web", 1).id(), old.id());
}

#[test]
fn task_on_since_drained_node_is_not_adopted() {
    let (mut lab, old) = one_down();
    lab.set_availability(&old.node_id, Availability::Drain);
    lab.set_node_state(&old.node_id, NodeState::Ready);
    lab.decide();
    assert_ne!(lab.task("web", 1).id(), old.id());
}

#[test]
fn global_task_survives_node_outage() {
    let mut lab = Lab::new(2);
    lab.add_service("agent", 0, make_global);
    lab.run_workers();
    let before = lab.format_records("agent");
    lab.set_node_state("n1", NodeState::Down);
    lab.decide();
    assert_eq!(
        lab.format_records("agent"),
        "0 n1 shutdown/running\n0 n2 running/running"
    );
    lab.set_node_state("n1", NodeState::Ready);
    lab.decide();
    assert_eq!(lab.format_records("agent"), before);
}
