//! Tests services that scale to zero together with dependencies, updates and failures.

use skep_proto::objects::Identified;
use skep_proto::v1::{
    Dependency, EndpointSpec, PortConfig, ScaleByLoad, Scaling, ServiceSpec, TaskState,
    UpdateService, scale_by_load::Step, update_status::State, write_request::Verb,
};

use super::addresses::network;
use crate::explain::explain;
use crate::planner::has_waiting_dependents;
use crate::planner::testing::{Lab, SECOND, placement_mut};
use crate::state::service::sleep::{is_scaled_to_zero, is_scaling_to_zero};

/// Creates a service that scales to zero, and lets its task start.
fn create(lab: &mut Lab, name: &str, edit: impl FnOnce(&mut ServiceSpec)) {
    lab.add_service(name, 1, |spec| {
        spec.scaling = Some(Scaling {
            max: 1,
            ..Scaling::default()
        });
        edit(spec);
    });
    lab.run_workers();
}

fn by_load(lab: &Lab, name: &str, step: Step) -> Verb {
    Verb::ScaleByLoad(ScaleByLoad {
        service: name.to_owned(),
        from: lab.world.service(name).unwrap().replicas(),
        replicas: 1,
        cause: "a test".to_owned(),
        step: step.into(),
        ..ScaleByLoad::default()
    })
}

fn take(lab: &mut Lab, name: &str, step: Step) {
    lab.now += SECOND;
    let verb = by_load(lab, name, step);
    lab.ok(verb);
    lab.decide();
}

fn sleep(lab: &mut Lab, name: &str) {
    take(lab, name, Step::Close);
    take(lab, name, Step::Sleep);
    lab.run_workers();
    assert!(is_scaled_to_zero(lab.world.service(name).unwrap()));
    assert_eq!(lab.live_tasks(name), []);
}

fn wake(lab: &mut Lab, name: &str) {
    take(lab, name, Step::None);
}

/// Returns the notes of all problems in the swarm.
fn problems(lab: &Lab) -> String {
    let problems = explain(&lab.world, "", lab.now).unwrap().problems;
    let notes: Vec<String> = problems.into_iter().flat_map(|p| p.notes).collect();
    notes.join("\n")
}

#[test]
fn reopened_service_keeps_its_task_and_stays_awake() {
    let mut lab = Lab::new(1);
    create(&mut lab, "web", |_| {});
    let task = lab.task("web", 1);
    take(&mut lab, "web", Step::Close);
    assert!(is_scaling_to_zero(lab.world.service("web").unwrap()));
    take(&mut lab, "web", Step::Reopen);
    let late = by_load(&lab, "web", Step::Sleep);
    assert!(lab.err(late).message.contains("changed in the meantime"));
    assert_eq!(lab.task("web", 1), task);
}

#[test]
fn tasks_of_a_sleeping_service_stay_as_history() {
    let mut lab = Lab::new(1);
    create(&mut lab, "web", |_| {});
    sleep(&mut lab, "web");
    assert_eq!(lab.format_records("web"), "1 n1 shutdown/shutdown");
    assert_eq!(problems(&lab), "");
    wake(&mut lab, "web");
    lab.run_workers();
    let both = "1 n1 shutdown/shutdown\n1 n1 running/running";
    assert_eq!(lab.format_records("web"), both);
}

#[test]
fn dependencies_that_sleep_are_woken_in_one_decision() {
    let after = |name: &'static str| {
        move |spec: &mut ServiceSpec| {
            spec.depends_on.push(Dependency {
                service: name.to_owned(),
                ..Dependency::default()
            });
        }
    };
    let mut lab = Lab::new(1);
    create(&mut lab, "db", |_| {});
    create(&mut lab, "api", after("db"));
    create(&mut lab, "web", after("api"));
    // A running service does not keep its dependencies awake.
    for name in ["db", "api", "web"] {
        sleep(&mut lab, name);
    }
    wake(&mut lab, "web");
    let db = lab.world.service("db").unwrap().clone();
    assert_eq!(
        db.scaled.as_ref().unwrap().cause,
        "service api depends on it"
    );
    assert!(has_waiting_dependents(&lab.world, &db));
    assert!(!lab.task("web", 1).is_placed());
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
    assert!(!has_waiting_dependents(&lab.world, &db));
}

#[test]
fn a_failed_start_is_reported_until_the_next_one() {
    let mut lab = Lab::new(1);
    create(&mut lab, "web", |_| {});
    sleep(&mut lab, "web");
    wake(&mut lab, "web");
    let mut failed = lab.task("web", 1);
    let status = failed.status.get_or_insert_default();
    status.set_state(TaskState::Failed);
    status.error = "non-zero exit (3)".to_owned();
    status.applied_at_ns = lab.now;
    lab.put(failed);
    lab.decide();
    sleep(&mut lab, "web");
    assert!(problems(&lab).contains("exit (3)"), "{}", problems(&lab));
    let notes = explain(&lab.world, "web", lab.now).unwrap().notes;
    assert!(notes.concat().contains("exit (3)"), "{notes:?}");
    assert!(
        lab.format_records("web").contains("failed"),
        "{}",
        lab.format_records("web")
    );
    wake(&mut lab, "web");
    lab.run_workers();
    lab.scale("web", 0);
    lab.run_workers();
    assert_eq!(problems(&lab), "");
}

#[test]
fn unschedulable_task_counts_as_a_failed_start() {
    let mut lab = Lab::new(1);
    let nowhere = |spec: &mut ServiceSpec| {
        placement_mut(spec).constraints = vec!["node.labels.a==b".to_owned()];
    };
    create(&mut lab, "web", nowhere);
    sleep(&mut lab, "web");
    assert!(problems(&lab).contains("constraint"), "{}", problems(&lab));
}

/// Returns a lab in which `web` sleeps, and then got another image, with this number of replicas.
fn released(replicas: u64) -> Lab {
    let mut lab = Lab::new(1);
    network(&mut lab, "ingress", "10.8.0.0/24");
    create(&mut lab, "web", |spec| {
        spec.endpoint = Some(EndpointSpec {
            ports: vec![PortConfig {
                target_port: 80,
                published_port: 8080,
                ..PortConfig::default()
            }],
            ..EndpointSpec::default()
        });
    });
    sleep(&mut lab, "web");
    let mut service = lab.world.service("web").unwrap().as_ref().clone();
    crate::state::service::sleep::set_replicas_without_update(&mut service, 0, replicas, "", 0);
    let mut spec = service.spec.clone().unwrap();
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.image = "web:new".to_owned();
    lab.now += SECOND;
    lab.ok(Verb::UpdateService(UpdateService {
        service: "web".to_owned(),
        version: service.meta().version,
        spec: Some(spec),
        ..UpdateService::default()
    }));
    lab.decide();
    lab
}

/// Lets the update end. Returns its state, and whether the new image runs.
fn outcome(lab: &mut Lab) -> (State, bool) {
    for _ in 0..3 {
        lab.run_workers();
        lab.advance_time(10 * SECOND);
    }
    let (service, task) = (lab.world.service("web").unwrap(), lab.task("web", 1));
    assert_eq!(task.state(), TaskState::Running);
    assert_eq!(task.template_version, service.template_version);
    let image = &service.spec.as_ref().unwrap().container().unwrap().image;
    let state = service.update_status.as_ref().unwrap().state();
    (state, image == "web:new")
}

#[test]
fn release_wakes_service_and_rolls_back_on_failure() {
    for replicas in [0, 1] {
        assert_eq!(outcome(&mut released(replicas)), (State::Completed, true));
        let mut lab = released(replicas);
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
        assert_eq!(outcome(&mut lab), (State::RollbackCompleted, false));
    }
}
