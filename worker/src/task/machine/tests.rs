use proptest::prelude::*;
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

/// Random event in the life of a task.
#[derive(Debug, Clone)]
enum Fate {
    /// The state machine takes a step, and its operation has this result.
    Step(Luck),
    Assign(TaskState),
    Remove,
    /// The process exits by itself; `true` if the state machine is notified.
    Exit(i32, bool),
    /// Somebody removes the container; `true` if the state machine is notified.
    Lose(bool),
    Touched,
    Listed,
    Sick,
    /// The agent is killed and restarted.
    Restart,
}

#[derive(Debug, Clone, Copy)]
enum Luck {
    Good,
    /// The operation succeeds, but the response is lost.
    DoneUnheard,
    /// The operation is not run, and the response is lost.
    Lost,
    Refused,
    /// The operation succeeds, but the response is an error.
    DoneYetRefused,
}

fn fates() -> impl Strategy<Value = Vec<Fate>> {
    let luck = prop_oneof![
        6 => Just(Luck::Good),
        1 => Just(Luck::DoneUnheard),
        1 => Just(Luck::Lost),
        1 => Just(Luck::Refused),
        1 => Just(Luck::DoneYetRefused),
    ];
    let desired = prop_oneof![
        Just(TaskState::Ready),
        Just(TaskState::Running),
        Just(TaskState::Shutdown),
        Just(TaskState::Remove),
    ];
    let fate = prop_oneof![
        12 => luck.prop_map(Fate::Step),
        2 => desired.prop_map(Fate::Assign),
        1 => Just(Fate::Remove),
        1 => (0..3_i32, any::<bool>()).prop_map(|(code, told)| Fate::Exit(code, told)),
        1 => any::<bool>().prop_map(Fate::Lose),
        1 => Just(Fate::Touched),
        1 => Just(Fate::Listed),
        1 => Just(Fate::Sick),
        1 => Just(Fate::Restart),
    ];
    proptest::collection::vec(fate, 0..60)
}

/// Simulated host with one task's container and its state machine.
struct Host {
    machine: TaskMachine,
    container: Option<ContainerDetails>,
    now_ns: i64,
    forgotten: bool,
}

impl Host {
    fn step(&mut self, luck: Luck) -> bool {
        self.now_ns += 60_000_000_000;
        let before = self.machine.status().state();
        let next = self.machine.next_step(self.now_ns);
        assert!(self.machine.status().state() >= before, "a state went back");
        match next {
            NextStep::Forget => {
                assert!(self.container.is_none(), "forgot a container");
                self.forgotten = true;
                false
            }
            NextStep::Run(operation) => {
                let outcome = self.perform(operation, luck);
                let before = self.machine.status().state();
                self.machine.apply_outcome(outcome, self.now_ns);
                assert!(self.machine.status().state() >= before, "a state went back");
                true
            }
            NextStep::Idle | NextStep::At(_) => false,
        }
    }

    fn perform(&mut self, operation: Operation, luck: Luck) -> Outcome {
        let state = self.machine.status().state();
        match operation {
            Operation::Create => assert!(
                state < TaskState::Starting,
                "a task that was started gets a second container"
            ),
            Operation::Start => assert_eq!(state, TaskState::Starting, "started out of turn"),
            Operation::Stop | Operation::Remove => assert!(
                self.machine.should_stop()
                    || self.machine.is_terminal()
                    || self.machine.failure.is_some(),
                "a wanted container is touched"
            ),
            _ => {}
        }
        let lost = || Outcome::Failed(RuntimeError::Unavailable("lost".into()));
        match luck {
            Luck::Lost => return lost(),
            Luck::Refused if operation != Operation::Inspect => {
                return Outcome::Failed(RuntimeError::Refused("no".into()));
            }
            _ => {}
        }
        let done = self.act(operation);
        match luck {
            Luck::DoneUnheard => lost(),
            Luck::DoneYetRefused if operation != Operation::Inspect => {
                Outcome::Failed(RuntimeError::Refused("no".into()))
            }
            _ => done,
        }
    }

    fn act(&mut self, operation: Operation) -> Outcome {
        let gone = || Outcome::Failed(RuntimeError::NotFound("gone".into()));
        match (operation, &mut self.container) {
            (Operation::Inspect, seen) => Outcome::Seen(seen.clone()),
            (Operation::Pull, _) => Outcome::Done,
            (Operation::Create, Some(_)) => {
                Outcome::Failed(RuntimeError::Conflict("exists".into()))
            }
            (Operation::Create, none) => {
                *none = Some(view(ContainerPhase::Created));
                Outcome::Created("c".into())
            }
            (Operation::Remove, any) => {
                *any = None;
                Outcome::Done
            }
            (Operation::Start, Some(view)) => {
                view.phase = ContainerPhase::Running;
                Outcome::Done
            }
            (Operation::Stop, Some(view)) => {
                if view.phase == ContainerPhase::Running {
                    view.phase = ContainerPhase::Exited;
                    view.exit_code = 143;
                }
                Outcome::Done
            }
            (_, None) => gone(),
        }
    }

    fn suffer(&mut self, fate: Fate) {
        match fate {
            Fate::Step(luck) => {
                self.step(luck);
            }
            Fate::Assign(desired) => self.machine.apply_assignment(assignment(desired)),
            Fate::Remove => self.machine.mark_for_removal(),
            Fate::Exit(code, told) => {
                if let Some(view) = &mut self.container
                    && view.phase == ContainerPhase::Running
                {
                    view.phase = ContainerPhase::Exited;
                    view.exit_code = code;
                }
                if told {
                    self.machine.mark_for_inspection();
                }
            }
            Fate::Lose(told) => {
                self.container = None;
                if told {
                    self.machine.mark_for_inspection();
                }
            }
            Fate::Touched => self.machine.mark_for_inspection(),
            Fate::Listed => self
                .machine
                .on_container_listed(self.container.as_ref().map(|c| c.phase)),
            Fate::Sick => {
                if let Some(view) = &mut self.container {
                    view.health = Health::Unhealthy;
                }
            }
            Fate::Restart => {
                let assignment = self.machine.assignment().cloned().unwrap_or_default();
                let forget = self.machine.forget;
                self.machine =
                    TaskMachine::from_stored(assignment, self.machine.status().clone(), false);
                if forget {
                    // The full set of assignments in the next session repeats the removal.
                    self.machine.mark_for_removal();
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1000))]

    #[test]
    fn containers_are_never_duplicated_or_leaked(fates in fates()) {
        let mut host = Host {
            machine: TaskMachine::for_new_task(assignment(TaskState::Ready), false),
            container: None,
            now_ns: 0,
            forgotten: false,
        };
        for fate in fates {
            if host.forgotten {
                break;
            }
            host.suffer(fate);
        }
        // From here on there are no faults, and the periodic listing shows the true state.
        let mut steps = 0;
        for _ in 0..3 {
            if host.forgotten {
                break;
            }
            host.machine.on_container_listed(host.container.as_ref().map(|c| c.phase));
            while host.step(Luck::Good) {
                steps += 1;
                prop_assert!(steps < 50, "it never comes to rest");
            }
        }
        if host.forgotten {
            return Ok(());
        }
        let state = host.machine.status().state();
        let phase = host.container.as_ref().map(|c| c.phase);
        let desired = host.machine.desired;
        if host.machine.is_removed() {
            prop_assert_eq!(phase, None, "a removed task has a container");
            prop_assert!(state > TaskState::Running);
        } else if state > TaskState::Running || desired >= TaskState::Shutdown {
            prop_assert_ne!(phase, Some(ContainerPhase::Running), "an ended task runs");
            prop_assert!(state > TaskState::Running);
        } else if desired == TaskState::Running {
            prop_assert_eq!((state, phase), (TaskState::Running, Some(ContainerPhase::Running)));
        } else {
            prop_assert_eq!((state, phase), (TaskState::Ready, Some(ContainerPhase::Created)));
        }
    }
}
