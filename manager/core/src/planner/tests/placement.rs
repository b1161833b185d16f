use skep_proto::v1::{
    Affinity, Change, ClusterSpec, GenericResource, GpuRequest, Mount, MountType, NodePermissions,
    NodeState, PlacementStrategy, Plugin, Replicated, ResourceRequirements, Resources, ServiceSpec,
    Task, TaskState, change, service_spec::Mode,
};

use crate::planner::Planner;
use crate::planner::testing::{Lab, make_global, placement_mut, restart_policy_mut};
use crate::state::{Seed, invariants};

mod histories;

fn zones(lab: &mut Lab, zones: &[(&str, &str)]) {
    for (node, zone) in zones {
        lab.edit_node_spec(node, |s| {
            drop(s.labels.insert("zone".into(), (*zone).into()))
        });
    }
}

fn over_zones(spec: &mut ServiceSpec) {
    placement_mut(spec).spread_over = vec!["node.labels.zone".into()];
}

fn reserve(spec: &mut ServiceSpec, bytes: i64) {
    spec.task.get_or_insert_default().resources = Some(ResourceRequirements {
        reservations: Some(Resources {
            memory_bytes: bytes,
            ..Resources::default()
        }),
        ..ResourceRequirements::default()
    });
}

fn generic(lab: &mut Lab, node: &str, kind: &str, count: i64, names: &[&str]) {
    let mut node = (**lab.world.node(node).unwrap()).clone();
    node.description
        .as_mut()
        .unwrap()
        .generic
        .push(GenericResource {
            kind: kind.into(),
            count,
            names: names.iter().map(|n| (*n).to_owned()).collect(),
        });
    lab.put(node);
}

fn wants(spec: &mut ServiceSpec, kind: &str, count: i64) {
    spec.task
        .get_or_insert_default()
        .generic_resources
        .push(GenericResource {
            kind: kind.into(),
            count,
            ..GenericResource::default()
        });
}

fn affinity(spec: &mut ServiceSpec, service: &str, away: bool, topology: &str) {
    placement_mut(spec).affinities.push(Affinity {
        service: service.into(),
        away,
        topology: topology.into(),
        ..Affinity::default()
    });
}

fn cluster(lab: &mut Lab, change: impl FnOnce(&mut ClusterSpec)) {
    let mut cluster = (**lab.world.cluster().unwrap()).clone();
    change(cluster.spec.get_or_insert_default());
    lab.put(cluster);
}

fn on(lab: &Lab, service: &str, node: &str) -> usize {
    lab.live_tasks(service)
        .iter()
        .filter(|t| t.node_id == node)
        .count()
}

fn summary(lab: &Lab, service: &str) -> String {
    let waits = |t: &Task| t.state() < TaskState::Assigned;
    let waiting = lab.live_tasks(service).into_iter().find(waits);
    waiting.expect("a task waits").verdict.unwrap().summary
}

fn remedy(lab: &Lab, service: &str) -> String {
    let waits = |t: &Task| t.state() < TaskState::Assigned;
    let waiting = lab.live_tasks(service).into_iter().find(waits);
    waiting.unwrap().verdict.unwrap().refusals[0].remedy.clone()
}

#[test]
fn spread_preference_balances_branches() {
    let mut lab = Lab::new(4);
    zones(
        &mut lab,
        &[("n1", "a"), ("n2", "a"), ("n3", "a"), ("n4", "b")],
    );
    lab.add_service("web", 6, over_zones);
    lab.decide();
    assert_eq!(on(&lab, "web", "n4"), 3);
    lab.scale("web", 8);
    lab.decide();
    assert_eq!(on(&lab, "web", "n4"), 4, "counts what was there before");
}

#[test]
fn full_branch_is_skipped() {
    let mut lab = Lab::new(3);
    zones(&mut lab, &[("n1", "a"), ("n2", "b"), ("n3", "c")]);
    lab.add_service("web", 9, |s| {
        over_zones(s);
        reserve(s, 1 << 30);
    });
    lab.add_service("filler", 1, |s| {
        reserve(s, 3 << 30);
        placement_mut(s).constraints = vec!["node.hostname==n1".into()];
        placement_mut(s).priority = 1;
    });
    lab.decide();
    assert_eq!(on(&lab, "web", "n1"), 1);
    assert_eq!((on(&lab, "web", "n2"), on(&lab, "web", "n3")), (4, 4));
}

#[test]
fn a_node_without_the_label_is_a_branch_of_its_own() {
    let mut lab = Lab::new(3);
    zones(&mut lab, &[("n1", "a"), ("n2", "a")]);
    lab.add_service("web", 4, over_zones);
    lab.decide();
    assert_eq!(on(&lab, "web", "n3"), 2);
}

#[test]
fn discrete_and_named_resources_are_assigned_exactly() {
    let mut lab = Lab::new(2);
    generic(&mut lab, "n1", "GPU", 0, &["a", "b", "c"]);
    generic(&mut lab, "n2", "SSD", 3, &[]);
    lab.add_service("train", 2, |s| wants(s, "GPU", 2));
    lab.add_service("store", 1, |s| wants(s, "SSD", 2));
    lab.decide();
    let names: Vec<String> = lab
        .live_tasks("train")
        .iter()
        .flat_map(|t| t.generic.clone())
        .flat_map(|g| g.names)
        .collect();
    assert_eq!(names, ["a", "b"]);
    assert_eq!(lab.task("store", 1).generic[0].count, 2);
    assert_eq!(
        summary(&lab, "train"),
        "no suitable node: 2 nodes short of 2 GPU (nearest n1: 1 GPU short)"
    );
    lab.scale("train", 1);
    lab.run_workers();
    lab.add_service("one", 1, |s| wants(s, "GPU", 1));
    lab.decide();
    assert_eq!(lab.task("one", 1).generic[0].names, ["c"]);
}

#[test]
fn a_task_whose_named_resource_is_gone_moves() {
    let mut lab = Lab::new(2);
    generic(&mut lab, "n1", "GPU", 0, &["a"]);
    lab.add_service("train", 1, |s| wants(s, "GPU", 1));
    lab.run_workers();
    generic(&mut lab, "n2", "GPU", 0, &["z"]);
    let mut node = (**lab.world.node("n1").unwrap()).clone();
    node.description.as_mut().unwrap().generic[0].names = vec!["b".into()];
    lab.put(node);
    lab.set_availability("n1", skep_proto::v1::Availability::Active);
    lab.run_workers();
    assert_ne!(lab.task("train", 1).generic[0].names, ["a"]);
}

#[test]
fn gpus_need_node_permission_and_are_assigned_by_name() {
    let mut lab = Lab::new(1);
    generic(
        &mut lab,
        "n1",
        "gpu",
        0,
        &["nvidia.com/gpu=0", "nvidia.com/gpu=1"],
    );
    lab.add_service("train", 1, |s| {
        s.task.as_mut().unwrap().gpus = Some(GpuRequest {
            count: 0,
            ids: vec!["1".into()],
        });
    });
    lab.decide();
    assert_eq!(
        summary(&lab, "train"),
        "no suitable node: 1 node does not allow tasks with gpus"
    );
    assert_eq!(remedy(&lab, "train"), "skep node update --allow gpus n1");
    lab.edit_node_spec("n1", |s| {
        s.allow = Some(NodePermissions {
            gpus: true,
            ..NodePermissions::default()
        });
    });
    lab.decide();
    assert_eq!(lab.task("train", 1).generic[0].names, ["nvidia.com/gpu=1"]);
}

#[test]
fn revoked_node_permission_evicts_tasks() {
    let mut lab = Lab::new(2);
    let allow = |privileged| {
        Some(NodePermissions {
            privileged,
            ..NodePermissions::default()
        })
    };
    lab.edit_node_spec("n1", |s| s.allow = allow(true));
    lab.add_service("root", 1, |s| {
        s.task
            .as_mut()
            .unwrap()
            .container
            .get_or_insert_default()
            .privileged = true;
    });
    lab.run_workers();
    assert_eq!(lab.task("root", 1).node_id, "n1");
    lab.edit_node_spec("n2", |s| s.allow = allow(true));
    lab.edit_node_spec("n1", |s| s.allow = allow(false));
    lab.run_workers();
    assert_eq!(lab.task("root", 1).node_id, "n2");
}

#[test]
fn node_must_have_the_volume_driver() {
    let mut lab = Lab::new(1);
    let mut node = (**lab.world.node("n1").unwrap()).clone();
    let engine = node
        .description
        .as_mut()
        .unwrap()
        .engine
        .get_or_insert_default();
    engine.plugins = vec![Plugin {
        r#type: "Volume".into(),
        name: "local".into(),
    }];
    lab.put(node);
    lab.add_service("db", 1, |s| {
        let container = s.task.as_mut().unwrap().container.get_or_insert_default();
        container.mounts.push(Mount {
            r#type: MountType::Volume.into(),
            volume_driver: "rexray".into(),
            ..Mount::default()
        });
    });
    lab.decide();
    assert_eq!(
        summary(&lab, "db"),
        "no suitable node: 1 node without volume driver rexray"
    );
}

#[test]
fn affinity_waits_for_and_follows_its_target() {
    let mut lab = Lab::new(3);
    lab.add_service("cache", 1, |s| affinity(s, "db", false, ""));
    lab.decide();
    assert_eq!(
        summary(&lab, "cache"),
        "no suitable node: 3 nodes not near db"
    );
    lab.add_service("db", 1, |_| {});
    lab.decide();
    assert_eq!(lab.task("cache", 1).node_id, lab.task("db", 1).node_id);
}

#[test]
fn anti_affinity_is_symmetric() {
    let mut lab = Lab::new(2);
    lab.add_service("noisy", 2, |s| {
        placement_mut(s).constraints = vec!["node.hostname==n1".into()];
    });
    lab.decide();
    lab.add_service("db", 3, |s| affinity(s, "noisy", true, ""));
    lab.decide();
    assert_eq!(on(&lab, "db", "n2"), 3);
    lab.update_spec("noisy", false, |s| placement_mut(s).constraints.clear());
    lab.scale("noisy", 5);
    lab.decide();
    assert_eq!(on(&lab, "noisy", "n1"), 5, "db keeps it away, too");
    lab.update_spec("noisy", false, |s| {
        placement_mut(s).constraints = vec!["node.hostname==n2".into()];
    });
    lab.scale("noisy", 6);
    lab.decide();
    assert!(
        summary(&lab, "noisy").contains("1 node not away from db, as db requires"),
        "{}",
        summary(&lab, "noisy")
    );
    lab.remove(skep_proto::v1::Kind::Service, "db");
    lab.run_workers();
    assert!(
        lab.live_tasks("noisy")
            .iter()
            .all(|t| t.state() == TaskState::Running)
    );
}

#[test]
fn removing_anti_affinity_reschedules_blocked_tasks() {
    for removed in [false, true] {
        let mut lab = Lab::new(2);
        zones(&mut lab, &[("n1", "a"), ("n2", "a")]);
        lab.add_service("db", 1, |s| affinity(s, "web", true, "node.labels.zone"));
        lab.add_service("other", 1, |s| affinity(s, "db", true, "node.labels.zone"));
        lab.add_service("web", 2, |_| {});
        lab.decide();
        assert_eq!(
            (lab.tasks_per_node("web"), on(&lab, "db", "")),
            (vec![0, 0], 0)
        );
        if removed {
            lab.remove(skep_proto::v1::Kind::Service, "db");
        } else {
            lab.update_spec("db", false, |s| placement_mut(s).affinities.clear());
        }
        lab.decide();
        assert_eq!(
            lab.tasks_per_node("web"),
            [1, 1],
            "its own rule was all that kept it away"
        );
        let others = lab.tasks_per_node("other").into_iter().sum::<usize>();
        assert_eq!(
            others,
            usize::from(removed),
            "there is no db to keep away from"
        );
    }
}

#[test]
fn self_anti_affinity_spreads_by_label() {
    let mut lab = Lab::new(4);
    zones(
        &mut lab,
        &[("n1", "a"), ("n2", "a"), ("n3", "b"), ("n4", "b")],
    );
    lab.add_service("db", 3, |s| affinity(s, "db", true, "node.labels.zone"));
    lab.decide();
    let a = on(&lab, "db", "n1") + on(&lab, "db", "n2");
    let b = on(&lab, "db", "n3") + on(&lab, "db", "n4");
    assert_eq!((a, b), (1, 1));
    assert_eq!(
        summary(&lab, "db"),
        "no suitable node: 4 nodes not away from db (node.labels.zone)"
    );
}

#[test]
fn self_affinity_places_first_task_anywhere() {
    let mut lab = Lab::new(3);
    lab.add_service("db", 3, |s| affinity(s, "db", false, ""));
    lab.decide();
    assert_eq!(lab.tasks_per_node("db"), [3, 0, 0]);
}

#[test]
fn soft_affinity_is_honoured_when_possible() {
    let mut lab = Lab::new(2);
    lab.add_service("db", 1, |s| {
        placement_mut(s).constraints = vec!["node.hostname==n1".into()];
    });
    lab.decide();
    lab.add_service("web", 2, |s| {
        affinity(s, "db", false, "");
        placement_mut(s).affinities[0].preferred = true;
        placement_mut(s).max_replicas = 1;
    });
    lab.decide();
    assert_eq!((on(&lab, "web", "n1"), on(&lab, "web", "n2")), (1, 1));
    lab.update_spec("web", false, |s| placement_mut(s).max_replicas = 0);
    lab.scale("web", 4);
    lab.decide();
    assert_eq!(on(&lab, "web", "n1"), 3);
}

#[test]
fn tight_packing_leaves_nodes_empty() {
    let mut lab = Lab::new(3);
    lab.add_service("web", 4, |s| {
        reserve(s, 1 << 30);
        placement_mut(s).strategy = PlacementStrategy::Binpack.into();
    });
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [4, 0, 0]);
    cluster(&mut lab, |c| c.strategy = PlacementStrategy::Binpack.into());
    lab.add_service("api", 2, |s| reserve(s, 1 << 30));
    lab.decide();
    assert_eq!(
        lab.tasks_per_node("api"),
        [2, 0, 0],
        "the cluster's strategy"
    );
}

#[test]
fn the_higher_priority_is_placed_first() {
    let mut lab = Lab::new(1);
    lab.add_service("a-low", 4, |s| reserve(s, 1 << 30));
    lab.add_service("z-high", 3, |s| {
        reserve(s, 1 << 30);
        placement_mut(s).priority = 10;
    });
    lab.decide();
    assert_eq!(
        (lab.tasks_per_node("z-high"), lab.tasks_per_node("a-low")),
        (vec![3], vec![1])
    );
}

fn crowded() -> Lab {
    let mut lab = Lab::new(2);
    lab.add_service("low", 8, |s| {
        reserve(s, 1 << 30);
        restart_policy_mut(s).delay_ns = Some(0);
    });
    lab.add_service("mid", 1, |s| placement_mut(s).priority = 5);
    lab.run_workers();
    lab
}

#[test]
fn without_preemption_a_higher_priority_waits() {
    let mut lab = crowded();
    lab.add_service("high", 1, |s| {
        reserve(s, 2 << 30);
        placement_mut(s).priority = 10;
    });
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("high"), [0, 0]);
    cluster(&mut lab, |c| c.preemption = true);
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("high"), [1, 0], "once it is allowed");
}

#[test]
fn preemption_evicts_fewest_lowest_priority_tasks() {
    let mut lab = crowded();
    cluster(&mut lab, |c| c.preemption = true);
    lab.add_service("high", 1, |s| {
        reserve(s, 2 << 30);
        placement_mut(s).priority = 10;
    });
    let said = lab.decide();
    assert!(
        said.contains("it was preempted by a higher-priority task"),
        "{said}"
    );
    let pushed: Vec<_> = lab
        .tasks("low")
        .into_iter()
        .filter(|t| t.desired() == TaskState::Shutdown)
        .collect();
    assert_eq!(pushed.len(), 2);
    assert_eq!(pushed[0].node_id, pushed[1].node_id);
    let status = pushed[0].status.as_ref().unwrap();
    assert_eq!(
        status.error,
        "preempted by task high.1 with priority 10 (this task has priority 0)"
    );
    lab.run_workers();
    assert_eq!(lab.task("high", 1).state(), TaskState::Running);
    assert_eq!(lab.task("mid", 1).state(), TaskState::Running);
    let running = |t: &Task| t.state() == TaskState::Running;
    assert_eq!(
        lab.live_tasks("low").iter().filter(|t| running(t)).count(),
        6
    );
    assert_eq!(lab.live_tasks("low").len(), 8, "the others wait for a node");
}

#[test]
fn preempted_capacity_is_reserved_for_the_preemptor() {
    let mut lab = crowded();
    cluster(&mut lab, |c| c.preemption = true);
    lab.add_service("high", 1, |s| {
        reserve(s, 3 << 30);
        placement_mut(s).priority = 10;
    });
    lab.decide();
    // The victims stop one after the other, and their replacements would fit at once.
    for task in lab.tasks("low") {
        if task.desired() == TaskState::Shutdown {
            lab.report(&task, TaskState::Shutdown);
            step(&mut lab);
        }
    }
    assert_eq!(lab.tasks_per_node("high"), [1, 0]);
    let stopped = lab
        .tasks("low")
        .into_iter()
        .filter(|t| t.desired() == TaskState::Shutdown);
    assert_eq!(stopped.count(), 3, "no more than it takes");
}

#[test]
fn pending_task_preempts_once_eviction_would_suffice() {
    let mut lab = Lab::new(1);
    cluster(&mut lab, |c| c.preemption = true);
    let with = |priority, gib: i64| {
        move |s: &mut ServiceSpec| {
            reserve(s, gib << 30);
            placement_mut(s).priority = priority;
        }
    };
    lab.add_service("top", 2, with(9, 1));
    lab.add_service("low", 2, with(0, 1));
    lab.run_workers();
    lab.add_service("high", 1, with(5, 3));
    lab.run_workers();
    assert_eq!(
        (lab.tasks_per_node("high"), lab.tasks_per_node("low")),
        (vec![0], vec![2])
    );
    lab.scale("top", 1);
    lab.run_workers();
    assert_eq!(
        (lab.tasks_per_node("high"), lab.tasks_per_node("low")),
        (vec![1], vec![0])
    );
}

#[test]
fn global_task_preempts_on_its_own_node() {
    let mut lab = crowded();
    cluster(&mut lab, |c| c.preemption = true);
    lab.add_service("agent", 0, |s| {
        make_global(s);
        reserve(s, 1 << 30);
        placement_mut(s).priority = 10;
    });
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("agent"), [1, 1]);
}

#[test]
fn best_node_is_found_without_ranking_all_nodes() {
    let mut lab = Lab::new(300);
    zones(&mut lab, &[("n7", "a"), ("n8", "b")]);
    lab.add_service("web", 300, |_| {});
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), vec![1; 300]);
    lab.scale("web", 301);
    lab.decide();
    lab.set_node_state("n1", NodeState::Down);
    lab.decide();
    let spread = lab.tasks_per_node("web");
    assert_eq!((spread[0], spread[298]), (2, 1));
    lab.add_service("two", 2, |s| {
        over_zones(s);
        placement_mut(s).constraints = vec!["node.labels.zone!=c".into()];
    });
    lab.decide();
    assert_eq!(lab.live_tasks("two").len(), 2);
    lab.add_service("packed", 5, |s| {
        placement_mut(s).strategy = PlacementStrategy::Binpack.into();
    });
    lab.decide();
    assert_eq!(lab.tasks_per_node("packed")[0], 5);
}

/// Applies one decision, unchecked because placement verdicts may be outdated after it.
fn step(lab: &mut Lab) {
    lab.step();
    let violations = invariants::check(&lab.world);
    assert!(violations.is_empty(), "{violations:?}");
}
