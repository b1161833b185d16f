use skep_proto::v1::{ContainerSpec, TaskSpec};

use super::*;

pub(super) fn assignment(desired: TaskState) -> Assignment {
    Assignment {
        task_id: "t".into(),
        generation: desired as u64,
        desired: desired.into(),
        service_name: "web".into(),
        slot: 1,
        spec: Some(TaskSpec {
            container: Some(ContainerSpec::default()),
            ..TaskSpec::default()
        }),
        ..Assignment::default()
    }
}

pub(super) fn view(phase: ContainerPhase) -> ContainerDetails {
    ContainerDetails {
        id: "c".into(),
        task_id: "t".into(),
        phase,
        pid: 7,
        ..ContainerDetails::default()
    }
}

/// Runs a state machine through a script of expected operations and their outcomes.
pub(super) fn drive(machine: &mut TaskMachine, script: Vec<(Operation, Outcome)>) {
    for (operation, outcome) in script {
        assert_eq!(machine.next_step(1), NextStep::Run(operation));
        machine.apply_outcome(outcome, 1);
    }
}

pub(super) fn running() -> TaskMachine {
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    drive(
        &mut machine,
        vec![
            (Operation::Create, Outcome::Created("c".into())),
            (Operation::Start, Outcome::Done),
            (
                Operation::Inspect,
                Outcome::Seen(Some(view(ContainerPhase::Running))),
            ),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Running);
    machine
}

#[test]
fn engine_limitations_are_noted_in_the_start_status() {
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    let created = CreatedContainer {
        id: "c".into(),
        notes: vec!["no swap here".into(), "an old engine".into()],
    };
    drive(
        &mut machine,
        vec![
            (Operation::Create, Outcome::Created(created)),
            (Operation::Start, Outcome::Done),
            (
                Operation::Inspect,
                Outcome::Seen(Some(view(ContainerPhase::Running))),
            ),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(
        machine.status().message,
        "started; no swap here; an old engine"
    );
}

#[test]
fn task_stopped_with_its_engine_is_marked_shutdown() {
    for exit_code in [0, 137] {
        let seen = ContainerDetails {
            exit_code,
            with_engine: true,
            ..view(ContainerPhase::Exited)
        };
        let mut machine = running();
        let end = ended(&mut machine, seen);
        assert_eq!(end, (TaskState::Shutdown, String::new()));
        assert_eq!(
            machine.status().message,
            "stopped because Docker Engine shut down"
        );
    }
}

fn ended(machine: &mut TaskMachine, seen: ContainerDetails) -> (TaskState, String) {
    machine.mark_for_inspection();
    drive(
        machine,
        vec![(Operation::Inspect, Outcome::Seen(Some(seen)))],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    (machine.status().state(), machine.status().error.clone())
}

#[test]
fn task_needs_one_create_one_start_and_one_inspect() {
    let machine = running();
    let container = machine.status().container.clone().unwrap();
    assert_eq!((container.container_id.as_str(), container.pid), ("c", 7));
}

#[test]
fn exit_reason_is_described() {
    let exited = |code, oom| ContainerDetails {
        exit_code: code,
        oom_killed: oom,
        ..view(ContainerPhase::Exited)
    };
    for (seen, state, error) in [
        (exited(0, false), TaskState::Complete, ""),
        (
            exited(3, false),
            TaskState::Failed,
            "task: non-zero exit (3)",
        ),
        (
            exited(137, true),
            TaskState::Failed,
            "task: non-zero exit (137): killed by the OOM killer",
        ),
    ] {
        let mut machine = running();
        assert_eq!(ended(&mut machine, seen), (state, error.to_owned()));
    }
}

#[test]
fn a_container_removed_by_hand_fails_its_task() {
    let mut machine = running();
    machine.mark_for_inspection();
    drive(
        &mut machine,
        vec![(Operation::Inspect, Outcome::Seen(None))],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Failed);
    assert_eq!(
        machine.status().error,
        "container web.1.t was removed from outside the swarm"
    );
}

#[test]
fn a_prepared_task_waits_for_its_start() {
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Ready), false);
    drive(
        &mut machine,
        vec![(Operation::Create, Outcome::Created("c".into()))],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Ready);
    machine.apply_assignment(assignment(TaskState::Running));
    assert_eq!(machine.next_step(1), NextStep::Run(Operation::Start));
    assert_eq!(machine.status().state(), TaskState::Starting);
}

#[test]
fn a_missing_image_is_pulled_once_and_then_refused() {
    let missing = || Outcome::Failed(RuntimeError::NoSuchImage("No such image: x".into()));
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    drive(
        &mut machine,
        vec![
            (Operation::Create, missing()),
            (Operation::Pull, Outcome::Done),
            (Operation::Create, missing()),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Rejected);
    assert_eq!(machine.status().error, "No such image: x");
}

#[test]
fn a_pull_without_its_credentials_waits_for_the_leader() {
    let mut machine =
        TaskMachine::from_stored(assignment(TaskState::Running), TaskStatus::default(), true);
    drive(
        &mut machine,
        vec![
            (Operation::Inspect, Outcome::Seen(None)),
            (
                Operation::Create,
                Outcome::Failed(RuntimeError::NoSuchImage(String::new())),
            ),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    machine.apply_assignment(assignment(TaskState::Running));
    assert_eq!(machine.next_step(1), NextStep::Run(Operation::Pull));
}

#[test]
fn pull_is_cancelled_when_the_task_is_no_longer_wanted() {
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    drive(
        &mut machine,
        vec![(
            Operation::Create,
            Outcome::Failed(RuntimeError::NoSuchImage(String::new())),
        )],
    );
    assert_eq!(machine.next_step(1), NextStep::Run(Operation::Pull));
    assert!(!machine.should_abort_operation());
    machine.apply_assignment(assignment(TaskState::Shutdown));
    assert!(machine.should_abort_operation());
    machine.apply_outcome(Outcome::Interrupted, 1);
    drive(
        &mut machine,
        vec![(Operation::Inspect, Outcome::Seen(None))],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Shutdown);
}

#[test]
fn a_start_error_fails_and_a_create_error_rejects() {
    let refused = || Outcome::Failed(RuntimeError::Refused("exec: no".into()));
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    drive(&mut machine, vec![(Operation::Create, refused())]);
    assert_eq!(machine.next_step(1), NextStep::Run(Operation::Inspect));
    assert_eq!(machine.status().state(), TaskState::Rejected);

    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    drive(
        &mut machine,
        vec![
            (Operation::Create, Outcome::Created("c".into())),
            (Operation::Start, refused()),
        ],
    );
    assert_eq!(machine.status().state(), TaskState::Failed);
    assert_eq!(machine.status().error, "exec: no");
}

#[test]
fn unresponsive_engine_is_awaited() {
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    drive(
        &mut machine,
        vec![(
            Operation::Create,
            Outcome::Failed(RuntimeError::Unavailable("the engine hangs".into())),
        )],
    );
    assert!(matches!(machine.next_step(1), NextStep::At(at) if at > 1));
    assert!(machine.status().message.contains("the engine hangs"));
    assert_eq!(machine.status().state(), TaskState::Preparing);
    machine.mark_for_inspection();
    assert_eq!(machine.next_step(1), NextStep::Run(Operation::Inspect));
}

#[test]
fn task_is_running_after_the_first_healthy_probe() {
    let with = |health, output: &str| ContainerDetails {
        health,
        health_output: output.into(),
        ..view(ContainerPhase::Running)
    };
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), false);
    let seen = Outcome::Seen(Some(with(Health::Starting, "")));
    drive(
        &mut machine,
        vec![
            (Operation::Create, Outcome::Created("c".into())),
            (Operation::Start, Outcome::Done),
            (Operation::Inspect, seen),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Starting);
    machine.mark_for_inspection();
    let seen = Outcome::Seen(Some(with(Health::Healthy, "")));
    drive(&mut machine, vec![(Operation::Inspect, seen)]);
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Running);

    machine.mark_for_inspection();
    let seen = Outcome::Seen(Some(with(Health::Unhealthy, "no route")));
    let exited = Outcome::Seen(Some(view(ContainerPhase::Exited)));
    drive(
        &mut machine,
        vec![
            (Operation::Inspect, seen),
            (Operation::Stop, Outcome::Done),
            (Operation::Inspect, exited),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Failed);
    assert_eq!(
        machine.status().error,
        "task: non-zero exit (0): unhealthy container: no route"
    );
}

#[test]
fn an_older_generation_changes_nothing() {
    let mut machine = running();
    machine.apply_assignment(assignment(TaskState::Shutdown));
    machine.apply_assignment(assignment(TaskState::Running));
    assert_eq!(machine.next_step(1), NextStep::Run(Operation::Stop));
}

#[test]
fn a_foreign_container_of_the_same_name_is_left_alone() {
    let mut machine = TaskMachine::for_new_task(assignment(TaskState::Running), true);
    let foreign = ContainerDetails {
        task_id: "other".into(),
        ..view(ContainerPhase::Running)
    };
    drive(
        &mut machine,
        vec![(Operation::Inspect, Outcome::Seen(Some(foreign)))],
    );
    assert_eq!(machine.next_step(1), NextStep::Idle);
    assert_eq!(machine.status().state(), TaskState::Rejected);
}

#[test]
fn a_task_that_is_removed_leaves_nothing_behind() {
    let mut machine = running();
    machine.mark_for_removal();
    drive(
        &mut machine,
        vec![
            (Operation::Stop, Outcome::Done),
            (
                Operation::Inspect,
                Outcome::Seen(Some(view(ContainerPhase::Exited))),
            ),
            (Operation::Remove, Outcome::Done),
        ],
    );
    assert_eq!(machine.next_step(1), NextStep::Forget);
}
