use skep_proto::v1::service_spec::Mode;
use skep_proto::v1::{
    CreateService, Node, RemoveNode, RemoveService, Replicated, Resources, ScaleService,
    ServiceSpec, UpdateService,
};

use super::*;
use crate::planner::simulate_changes;
use crate::state::Seed;
use crate::testing::{SECOND, Swarm, host, node, spec};

/// Returns a swarm with three ready nodes of 4 CPUs and 4 GiB each.
fn swarm() -> Swarm {
    let mut swarm = Swarm::founded();
    for id in ["n1", "n2", "n3"] {
        swarm.put(Node {
            description: Some(host(&format!("host-{id}"))),
            ..node(id)
        });
    }
    swarm
}

fn web(replicas: u64, with: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = spec("web");
    spec.mode = Some(Mode::Replicated(Replicated { replicas }));
    with(&mut spec);
    spec
}

fn reserve(spec: &mut ServiceSpec, memory_bytes: i64) {
    let task = spec.task.as_mut().unwrap();
    let resources = task.resources.get_or_insert_default();
    resources.reservations = Some(Resources {
        nano_cpus: 0,
        memory_bytes,
    });
}

fn planned(swarm: &Swarm, verb: Verb) -> PlanResponse {
    let request = WriteRequest {
        verb: Some(verb),
        ..WriteRequest::default()
    };
    plan_write_request(
        &swarm.world,
        &request,
        swarm.now + 1,
        Seed(5),
        simulate_changes,
    )
    .unwrap()
}

/// Applies the planner's decisions, with workers that carry out all of them.
fn run(swarm: &mut Swarm) {
    let seen = simulate_changes(
        &swarm.world,
        &[],
        swarm.service("web").id(),
        swarm.now,
        Seed(3),
    );
    *swarm = Swarm::from_world(seen.last, swarm.now + 3_600 * SECOND);
    swarm.decide();
}

fn actions(plan: &PlanResponse) -> Vec<String> {
    plan.tasks
        .iter()
        .map(|t| {
            let action = format!("{:?}", t.action()).to_lowercase();
            format!("{action} {} {}", t.name, t.reason)
                .trim()
                .to_owned()
        })
        .collect()
}

#[test]
fn dry_run_places_new_service_without_creating_it() {
    let swarm = swarm();
    let before = swarm.world.version();
    let plan = planned(
        &swarm,
        Verb::CreateService(CreateService {
            spec: Some(web(3, |_| {})),
        }),
    );
    assert!(plan.before.is_none());
    assert_eq!((plan.service_version, plan.unplaced), (0, 0));
    assert_eq!(
        actions(&plan),
        [
            "create web.1 at once",
            "create web.2 at once",
            "create web.3 at once"
        ]
    );
    let mut hosts: Vec<&str> = plan.tasks.iter().map(|t| t.to_node.as_str()).collect();
    hosts.sort_unstable();
    assert_eq!(hosts, ["host-n1", "host-n2", "host-n3"]);
    assert_eq!(swarm.world.version(), before);
    assert!(swarm.world.service_named("web").is_none());
}

#[test]
fn an_update_that_changes_nothing_is_an_empty_plan() {
    let mut swarm = swarm();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(web(2, |_| {})),
    }));
    run(&mut swarm);
    let service = swarm.service("web");
    let plan = planned(
        &swarm,
        Verb::UpdateService(UpdateService {
            service: "web".into(),
            version: service.meta().version,
            spec: service.spec.clone(),
            rollback: false,
            ..UpdateService::default()
        }),
    );
    assert!(plan.fields.is_empty());
    assert_eq!(actions(&plan), ["keep web.1", "keep web.2"]);
    assert_eq!(plan.service_version, service.meta().version);
    assert!(!plan.rolling);
}

#[test]
fn an_update_shows_its_fields_and_every_task_that_restarts() {
    let mut swarm = swarm();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(web(3, |_| {})),
    }));
    run(&mut swarm);
    let service = swarm.service("web");
    let plan = planned(
        &swarm,
        Verb::UpdateService(UpdateService {
            service: "web".into(),
            version: service.meta().version,
            spec: Some(web(3, |s| {
                s.task.as_mut().unwrap().container.as_mut().unwrap().image = "other:2".into();
            })),
            rollback: false,
            ..UpdateService::default()
        }),
    );
    let paths: Vec<&str> = plan.fields.iter().map(|f| f.path.as_str()).collect();
    assert_eq!(paths, ["task.container.image"]);
    assert!(plan.rolling);
    let mut actions = actions(&plan);
    actions.sort_by_key(|a| a.contains("later"));
    assert_eq!(actions.len(), 3);
    assert!(
        actions.iter().all(|a| a.starts_with("replace")),
        "{actions:?}"
    );
    assert_eq!(actions.iter().filter(|a| a.ends_with("at once")).count(), 1);
}

#[test]
fn unschedulable_tasks_are_reported_with_reason() {
    let mut swarm = swarm();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(web(3, |s| reserve(s, 3 << 30))),
    }));
    run(&mut swarm);
    let plan = planned(
        &swarm,
        Verb::ScaleService(ScaleService {
            service: "web".into(),
            replicas: 5,
        }),
    );
    assert_eq!((plan.unplaced, plan.verdicts.len()), (2, 1));
    assert!(
        plan.verdicts[0].summary.contains("memory"),
        "{:?}",
        plan.verdicts[0]
    );
    let unfit = plan.tasks.iter().filter(|t| t.reason == "fits no node");
    assert_eq!(unfit.count(), 2);
}

#[test]
fn unschedulable_update_is_reported_not_its_rollback() {
    let mut swarm = swarm();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(web(3, |_| {})),
    }));
    run(&mut swarm);
    let plan = planned(
        &swarm,
        Verb::UpdateService(UpdateService {
            service: "web".into(),
            version: swarm.service("web").meta().version,
            spec: Some(web(3, |s| reserve(s, 900 << 30))),
            ..UpdateService::default()
        }),
    );
    assert!(plan.unplaced > 0, "{:?}", plan.tasks);
    assert!(plan.verdicts[0].summary.contains("memory"));
}

#[test]
fn removal_stops_every_task() {
    let mut swarm = swarm();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(web(2, |_| {})),
    }));
    run(&mut swarm);
    let plan = planned(
        &swarm,
        Verb::RemoveService(RemoveService {
            service: "web".into(),
        }),
    );
    assert!(plan.after.is_none());
    assert_eq!(actions(&plan), ["stop web.1", "stop web.2"]);
}

#[test]
fn dry_run_returns_the_write_error() {
    let swarm = swarm();
    let ask = |verb| {
        let request = WriteRequest {
            verb: Some(verb),
            ..WriteRequest::default()
        };
        plan_write_request(&swarm.world, &request, swarm.now, Seed(1), simulate_changes)
            .unwrap_err()
    };
    let missing = ask(Verb::ScaleService(ScaleService {
        service: "gone".into(),
        replicas: 1,
    }));
    assert_eq!(missing.code(), Code::NotFound);
    let other = ask(Verb::RemoveNode(RemoveNode::default()));
    assert_eq!(other.code(), Code::Unsupported);
}
