use skep_proto::v1::{
    Condition, Dependency, Kind, ReplicatedJob, RestartCondition, ServiceSpec, TaskState,
    service_spec::Mode,
};

use crate::explain::explain;
use crate::planner::testing::{Lab, SECOND, restart_policy_mut};

fn after(service: &str, condition: Condition) -> impl FnOnce(&mut ServiceSpec) {
    let dependency = Dependency {
        service: service.to_owned(),
        condition: condition.into(),
        timeout_ns: 0,
    };
    move |spec| spec.depends_on.push(dependency)
}

fn message(lab: &Lab, service: &str) -> String {
    let task = lab.task(service, 1);
    task.status.as_ref().unwrap().message.clone()
}

#[test]
fn tasks_wait_for_enough_healthy_dependency_replicas() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 2, after("db", Condition::Healthy));
    lab.decide();
    assert_eq!(
        lab.format_records("web"),
        "1  running/pending\n2  running/pending"
    );
    assert_eq!(message(&lab, "web"), "waiting for db (healthy)");
    lab.add_service("db", 2, |_| {});
    lab.decide();
    let first = lab.task("db", 1);
    lab.report(&first, TaskState::Running);
    lab.decide();
    assert_eq!(message(&lab, "web"), "waiting for db (healthy)");
    let told = explain(&lab.world, "web", lab.now).unwrap();
    assert!(
        told.headline.contains("2 wait for dependencies"),
        "{}",
        told.headline
    );
    let second = lab.task("db", 2);
    lab.report(&second, TaskState::Running);
    let said = lab.decide();
    assert!(said.contains("web.1 placed"), "{said}");
    lab.run_workers();
    assert_eq!(lab.live_tasks("web").len(), 2);
}

#[test]
fn started_service_ignores_dependencies_until_stopped() {
    let mut lab = Lab::new(1);
    lab.add_service("db", 1, |_| {});
    lab.add_service("web", 1, |s| {
        after("db", Condition::Healthy)(s);
        restart_policy_mut(s).delay_ns = Some(0);
    });
    lab.run_workers();
    lab.remove(Kind::Service, "db");
    lab.run_workers();
    let task = lab.task("web", 1);
    lab.report(&task, TaskState::Failed);
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
    lab.update_spec("web", true, |_| {});
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
    lab.set_stopped("web", true);
    lab.run_workers();
    assert_eq!(lab.live_tasks("web").len(), 0);
    lab.set_stopped("web", false);
    lab.run_workers();
    assert_eq!(message(&lab, "web"), "waiting for db (healthy)");
}

#[test]
fn started_ignores_health_and_jobs_must_complete() {
    let mut lab = Lab::new(1);
    lab.add_service("db", 1, |_| {});
    lab.add_service("web", 1, after("db", Condition::Started));
    lab.decide();
    let db = lab.task("db", 1);
    lab.report(&db, TaskState::Starting);
    lab.decide();
    assert_eq!(lab.task("web", 1).state(), TaskState::Assigned);

    lab.add_service("migrate", 0, |s| {
        s.mode = Some(Mode::ReplicatedJob(ReplicatedJob::default()));
    });
    lab.add_service("api", 1, after("migrate", Condition::Completed));
    lab.run_workers();
    assert_eq!(message(&lab, "api"), "waiting for migrate (completed)");
    let migrate = lab.task("migrate", 1);
    lab.report(&migrate, TaskState::Complete);
    lab.run_workers();
    assert_eq!(lab.task("api", 1).state(), TaskState::Running);
}

#[test]
fn dependency_timeout_fails_and_retries_the_task() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |s| {
        after("db", Condition::Healthy)(s);
        s.depends_on[0].timeout_ns = 30 * SECOND;
        restart_policy_mut(s).delay_ns = Some(5 * SECOND);
        restart_policy_mut(s).max_attempts = 1;
    });
    lab.decide();
    assert_eq!(lab.last.wake_at, Some(lab.now + 30 * SECOND));
    lab.advance_time(30 * SECOND);
    let failed = lab.tasks("web")[0].clone();
    let error = failed.status.as_ref().unwrap().error.as_str();
    assert_eq!(error, "dependency db was not healthy within 30 s");
    assert_eq!(failed.state(), TaskState::Failed);
    lab.advance_time(5 * SECOND);
    assert_eq!(lab.task("web", 1).state(), TaskState::Pending);
    lab.advance_time(60 * SECOND);
    assert_eq!(lab.live_tasks("web").len(), 0, "as often as allowed");
}

#[test]
fn long_dependency_wait_adds_no_start_delay() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |s| {
        after("db", Condition::Healthy)(s);
        s.depends_on[0].timeout_ns = 3 * SECOND;
    });
    for _ in 0..60 {
        lab.advance_time(SECOND);
    }
    lab.add_service("db", 1, |_| {});
    lab.run_workers();
    lab.advance_time(15 * SECOND);
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
}

#[test]
fn removing_the_dependency_unblocks_tasks() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, after("db", Condition::Healthy));
    lab.decide();
    lab.update_spec("web", false, |s| s.depends_on.clear());
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
    assert_ne!(message(&lab, "web"), "waiting for db (healthy)");
}

#[test]
fn stopped_service_keeps_replica_count_and_restarts() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 3, |_| {});
    lab.add_service("agent", 0, crate::planner::testing::make_global);
    lab.run_workers();
    for name in ["web", "agent"] {
        lab.set_stopped(name, true);
    }
    lab.run_workers();
    let running = |lab: &Lab| (lab.live_tasks("web").len(), lab.live_tasks("agent").len());
    assert_eq!(running(&lab), (0, 0));
    lab.update_spec("web", true, |s| s.labels.clear());
    lab.run_workers();
    assert_eq!(running(&lab), (0, 0), "an update starts nothing");
    for name in ["web", "agent"] {
        lab.set_stopped(name, false);
    }
    lab.run_workers();
    assert_eq!(running(&lab), (3, 2));
    lab.set_stopped("web", true);
    lab.decide();
    lab.remove(Kind::Service, "web");
    lab.run_workers();
    assert_eq!(lab.tasks("web").len(), 0);
}

#[test]
fn stopped_service_keeps_history_without_using_slots() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 3, |s| {
        restart_policy_mut(s).condition = RestartCondition::None.into();
    });
    lab.run_workers();
    let ended = lab.task("web", 3);
    lab.report(&ended, TaskState::Complete);
    lab.run_workers();
    lab.set_stopped("web", true);
    lab.run_workers();
    let states = |lab: &Lab| -> Vec<(u64, TaskState)> {
        let tasks = lab.tasks("web");
        tasks.iter().map(|t| (t.slot, t.state())).collect()
    };
    use TaskState::{Complete, Running, Shutdown};
    assert_eq!(states(&lab), [(1, Shutdown), (2, Shutdown), (3, Complete)]);
    lab.scale("web", 2);
    lab.run_workers();
    lab.set_stopped("web", false);
    lab.run_workers();
    let all = [(1, Shutdown), (1, Running), (2, Shutdown), (2, Running)];
    assert_eq!(states(&lab), all, "slots that are no more are forgotten");
    assert!(
        lab.live_tasks("web")
            .iter()
            .all(|t| t.restarts.as_ref().is_none_or(|r| r.count == 0))
    );
    for _ in 0..7 {
        lab.set_stopped("web", true);
        lab.run_workers();
        lab.set_stopped("web", false);
        lab.run_workers();
    }
    assert_eq!(
        lab.tasks("web").len(),
        2 * 5,
        "as many as the history limit allows"
    );
}

#[test]
fn check_cost_scales_with_changes_not_waiting_tasks() {
    const WAITING: usize = 200;
    let mut lab = Lab::new(2);
    lab.add_service("db", 50, |_| {});
    lab.add_service("web", WAITING as u64, after("db", Condition::Healthy));
    lab.decide();
    let looks = |lab: &Lab| lab.planner.order.looks;
    // Each task gets its message once, and is evaluated again because that changed it.
    let first = looks(&lab);
    assert!(first <= 2 * WAITING, "{first}");
    for slot in 1..50 {
        let task = lab.task("db", slot);
        lab.report(&task, TaskState::Running);
        lab.decide();
    }
    assert!(
        looks(&lab) - first <= WAITING,
        "{} more",
        looks(&lab) - first
    );
    let before = looks(&lab);
    lab.scale("web", WAITING as u64 + 1);
    lab.decide();
    assert_eq!(message(&lab, "web"), "waiting for db (healthy)");
    assert!(looks(&lab) - before <= 4, "{} more", looks(&lab) - before);
    let last = lab.task("db", 50);
    lab.report(&last, TaskState::Running);
    lab.run_workers();
    assert_eq!(lab.live_tasks("web").len(), WAITING + 1);
}

/// Change of a service that waits for dependencies, or of its dependency.
#[derive(Debug, Clone)]
enum Event {
    Scale(&'static str, u64),
    Report(&'static str, usize, TaskState),
    Stop(&'static str, bool),
    Depend(Condition, i64),
    Pass(i64),
}

fn event() -> impl proptest::strategy::Strategy<Value = Event> {
    use proptest::prelude::*;
    let name = || prop_oneof![Just("web"), Just("db")];
    let state = prop_oneof![
        Just(TaskState::Starting),
        Just(TaskState::Running),
        Just(TaskState::Failed),
        Just(TaskState::Complete),
    ];
    let condition = prop_oneof![
        Just(Condition::Started),
        Just(Condition::Healthy),
        Just(Condition::Completed),
    ];
    prop_oneof![
        (name(), 0u64..4).prop_map(|(of, n)| Event::Scale(of, n)),
        (name(), 0usize..4, state).prop_map(|(of, n, s)| Event::Report(of, n, s)),
        (name(), any::<bool>()).prop_map(|(of, stop)| Event::Stop(of, stop)),
        (condition, 0i64..20).prop_map(|(c, s)| Event::Depend(c, s * SECOND)),
        (1i64..15).prop_map(|s| Event::Pass(s * SECOND)),
    ]
}

proptest::proptest! {
    /// [`Lab::decide`] compares every result with that of a new leader, which
    /// evaluates everything. So tasks that were skipped needed no new message.
    #[test]
    fn incremental_check_misses_no_waiting_task(
        events in proptest::collection::vec(event(), 1..25),
    ) {
        let mut lab = Lab::new(2);
        lab.add_service("db", 2, |_| {});
        lab.add_service("web", 2, |s| {
            after("db", Condition::Healthy)(s);
            restart_policy_mut(s).delay_ns = Some(2 * SECOND);
        });
        lab.decide();
        for event in events {
            match event {
                Event::Scale(of, replicas) => lab.scale(of, replicas),
                // The command has no effect if the service is in that state already.
                Event::Stop(of, stop) => {
                    if lab.world.service(of).is_some_and(|s| s.is_stopped() != stop) {
                        lab.set_stopped(of, stop);
                    }
                }
                Event::Depend(condition, timeout_ns) => lab.update_spec("web", false, |s| {
                    s.depends_on.clear();
                    after("db", condition)(s);
                    s.depends_on[0].timeout_ns = timeout_ns;
                }),
                Event::Pass(ns) => lab.now += ns,
                Event::Report(of, nth, state) => {
                    let live = lab.live_tasks(of);
                    let task = live.get(nth).filter(|t| t.state() >= TaskState::Assigned);
                    if let Some(task) = task {
                        lab.report(task, state);
                    }
                }
            }
            lab.decide();
        }
    }
}
