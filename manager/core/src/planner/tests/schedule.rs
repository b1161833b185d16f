use skep_proto::v1::{
    Availability, EndpointSpec, Filter, Kind, LogDriver, Platform, Plugin, PortConfig, PortMode,
    ResourceRequirements, Resources, ServiceSpec, TaskState, Verdict,
};

use crate::explain::explain;
use crate::planner::testing::{Lab, SECOND, make_global, placement_mut, restart_policy_mut};

fn reserve(spec: &mut ServiceSpec, resources: Resources) {
    spec.task.get_or_insert_default().resources = Some(ResourceRequirements {
        reservations: Some(resources),
        ..ResourceRequirements::default()
    });
}

fn reserve_memory(spec: &mut ServiceSpec, memory_bytes: i64) {
    let memory = Resources {
        memory_bytes,
        ..Resources::default()
    };
    reserve(spec, memory);
}

fn host_port(spec: &mut ServiceSpec, port: u32) {
    spec.endpoint = Some(EndpointSpec {
        ports: vec![PortConfig {
            target_port: port,
            published_port: port,
            mode: PortMode::Host.into(),
            ..PortConfig::default()
        }],
        ..EndpointSpec::default()
    });
}

fn verdict(lab: &Lab, service: &str) -> Verdict {
    let waiting = lab
        .live_tasks(service)
        .into_iter()
        .find(|t| t.state() < TaskState::Assigned);
    waiting
        .expect("a task waits")
        .verdict
        .expect("it is told why")
}

#[test]
fn verdict_counts_nodes_by_rejection_reason() {
    let mut lab = Lab::new(6);
    for id in ["n1", "n2", "n3"] {
        lab.edit_node_spec(id, |s| drop(s.labels.insert("zone".into(), "us".into())));
    }
    for id in ["n4", "n5", "n6"] {
        lab.edit_node_spec(id, |s| drop(s.labels.insert("zone".into(), "eu".into())));
    }
    lab.set_availability("n4", Availability::Drain);
    lab.add_service("filler", 1, |s| {
        reserve_memory(s, (3 << 30) + (640 << 20));
        placement_mut(s).constraints = vec!["node.hostname==n5".into()];
    });
    lab.add_service("filler2", 1, |s| {
        reserve_memory(s, 4 << 30);
        placement_mut(s).constraints = vec!["node.hostname==n6".into()];
    });
    lab.run_workers();
    lab.add_service("web", 2, |s| {
        reserve_memory(s, 512 << 20);
        placement_mut(s).constraints = vec!["node.labels.zone==eu".into()];
    });
    lab.decide();
    let verdict = verdict(&lab, "web");
    assert_eq!(
        verdict.summary,
        "no suitable node: 3 nodes: constraint node.labels.zone==eu not met; \
         2 nodes short of 512 MiB memory (nearest n5: 128 MiB memory short); 1 node drained"
    );
    assert_eq!(verdict.nodes, 6);
    let remedies: Vec<&str> = verdict.refusals.iter().map(|r| r.remedy.as_str()).collect();
    assert_eq!(
        remedies,
        [
            "skep node update --label-add zone=eu NODE",
            "skep service update --reserve-memory LESS web, or add a node: skep swarm join-token worker",
            "skep node update --availability active n4",
        ]
    );
    assert_eq!(verdict.refusals[1].filter(), Filter::Resources);
}

#[test]
fn pending_task_keeps_top_reasons_and_explain_shows_all() {
    const NODES: usize = 13;
    for (value, told) in [("yes", 10), (&*"x".repeat(400), 3)] {
        let mut lab = Lab::new(NODES);
        // Each node lacks one label, and the last two the same.
        for node in 1..=NODES {
            lab.edit_node_spec(&format!("n{node}"), |spec| {
                for label in (1..NODES).filter(|label| *label != node.min(NODES - 1)) {
                    spec.labels.insert(format!("l{label}"), value.to_owned());
                }
            });
        }
        lab.add_service("web", 1, |spec| {
            let labels = (1..NODES).map(|label| format!("node.labels.l{label}=={value}"));
            placement_mut(spec).constraints = labels.collect();
        });
        lab.decide();
        let verdict = verdict(&lab, "web");
        let nodes: Vec<u32> = verdict.refusals.iter().map(|r| r.nodes).collect();
        assert_eq!((nodes.len(), nodes[0], verdict.nodes), (told, 2, 13));
        let others = NODES - 1 - told;
        let end = format!("; {others} nodes for {others} other reasons");
        assert!(verdict.summary.ends_with(&end), "{}", verdict.summary);
        let notes = explain(&lab.world, "web", lab.now).unwrap().notes;
        let reasons = notes.concat().matches(" not met").count();
        assert_eq!(reasons, NODES - 1, "{notes:?}");
    }
}

#[test]
fn pending_task_is_placed_as_soon_as_it_fits() {
    type Help = (&'static str, fn(&mut Lab));
    let helps: [Help; 4] = [
        ("a label", |lab| {
            lab.edit_node_spec("n1", |s| drop(s.labels.insert("zone".into(), "eu".into())))
        }),
        ("an activation", |lab| {
            lab.set_availability("n2", Availability::Active)
        }),
        ("a task that ends", |lab| {
            lab.remove(Kind::Service, "filler")
        }),
        ("another placement", |lab| {
            lab.update_spec("web", false, |s| placement_mut(s).constraints.clear())
        }),
    ];
    for (what, help) in helps {
        let mut lab = Lab::new(3);
        for id in ["n2", "n3"] {
            lab.edit_node_spec(id, |s| drop(s.labels.insert("zone".into(), "eu".into())));
        }
        lab.set_availability("n2", Availability::Drain);
        lab.add_service("filler", 1, |s| {
            reserve_memory(s, 4 << 30);
            placement_mut(s).constraints = vec!["node.hostname==n3".into()];
        });
        lab.run_workers();
        lab.add_service("web", 1, |s| {
            reserve_memory(s, 1 << 30);
            placement_mut(s).constraints = vec!["node.labels.zone==eu".into()];
        });
        lab.decide();
        assert!(lab.task("web", 1).verdict.is_some());
        help(&mut lab);
        lab.run_workers();
        let task = lab.task("web", 1);
        assert_eq!(task.state(), TaskState::Running, "{what}");
        assert_eq!(task.verdict, None, "{what}");
    }
}

#[test]
fn memory_stays_reserved_until_the_task_ends() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 5, |s| reserve_memory(s, 1 << 30));
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [4]);
    lab.run_workers();
    lab.update_spec("web", true, |s| s.task.as_mut().unwrap().force_update = 1);
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("web"), [4]);
}

#[test]
fn cpus_stay_reserved_until_the_task_ends() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 3, |s| {
        let cpus = Resources {
            nano_cpus: 1_500_000_000,
            ..Resources::default()
        };
        reserve(s, cpus);
    });
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [2], "of four");
    lab.run_workers();
    lab.update_spec("web", true, |s| s.task.as_mut().unwrap().force_update = 1);
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("web"), [2]);
}

#[test]
fn host_port_is_allocated_once_per_node() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 3, |s| host_port(s, 80));
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [1, 1]);
    assert_eq!(
        verdict(&lab, "web").summary,
        "no suitable node: 2 nodes with host port 80/tcp in use"
    );
    lab.add_service("other", 1, |s| host_port(s, 80));
    lab.decide();
    assert_eq!(lab.tasks_per_node("other"), [0, 0]);
}

#[test]
fn max_replicas_per_node_is_enforced() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 5, |s| placement_mut(s).max_replicas = 2);
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [2, 2]);
    assert_eq!(
        verdict(&lab, "web").summary,
        "no suitable node: 2 nodes have reached max replicas per node (2)"
    );
}

#[test]
fn a_platform_is_matched_by_any_of_its_names() {
    let mut lab = Lab::new(1);
    let platform = |arch: &str| Platform {
        architecture: arch.into(),
        os: "linux".into(),
    };
    lab.add_service("web", 1, |s| {
        placement_mut(s).platforms = vec![platform("amd64")]
    });
    lab.add_service("arm", 1, |s| {
        placement_mut(s).platforms = vec![platform("aarch64")]
    });
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [1]);
    assert_eq!(
        verdict(&lab, "arm").summary,
        "no suitable node: 1 node not linux/arm64"
    );
}

#[test]
fn log_driver_is_checked_if_node_lists_drivers() {
    let mut lab = Lab::new(1);
    let driver = |s: &mut ServiceSpec| {
        s.task.as_mut().unwrap().log_driver = Some(LogDriver {
            name: "gelf".into(),
            ..LogDriver::default()
        });
    };
    lab.add_service("web", 1, driver);
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [1]);
    let mut node = (**lab.world.node("n1").unwrap()).clone();
    node.description
        .as_mut()
        .unwrap()
        .engine
        .get_or_insert_default()
        .plugins = vec![Plugin {
        r#type: "Log".into(),
        name: "json-file".into(),
    }];
    lab.put(node);
    lab.add_service("logs", 1, driver);
    lab.decide();
    assert_eq!(
        verdict(&lab, "logs").summary,
        "no suitable node: 1 node without log driver gelf"
    );
}

#[test]
fn empty_swarm_is_reported() {
    let mut lab = Lab::new(0);
    lab.add_service("web", 1, |_| {});
    lab.decide();
    assert_eq!(
        verdict(&lab, "web").summary,
        "no suitable node: the swarm has no nodes"
    );
}

#[test]
fn global_task_is_checked_against_its_own_node() {
    let mut lab = Lab::new(2);
    lab.add_service("filler", 1, |s| {
        reserve_memory(s, 4 << 30);
        placement_mut(s).constraints = vec!["node.hostname==n1".into()];
    });
    lab.run_workers();
    lab.add_service("agent", 0, |s| {
        make_global(s);
        reserve_memory(s, 1 << 30);
    });
    lab.run_workers();
    assert_eq!(
        verdict(&lab, "agent").summary,
        "1 node short of 1 GiB memory (nearest n1: 1 GiB memory short)"
    );
    lab.remove(Kind::Service, "filler");
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("agent"), [1, 1]);
}

#[test]
fn a_node_where_tasks_keep_failing_is_avoided() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 1, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.set_availability("n2", Availability::Pause);
    lab.run_workers();
    for _ in 0..5 {
        lab.now += SECOND;
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.decide();
    }
    lab.set_availability("n2", Availability::Active);
    lab.add_service("other", 3, |s| {
        placement_mut(s).constraints = vec!["node.hostname==n2".into()]
    });
    lab.decide();
    lab.report(&lab.task("web", 1), TaskState::Failed);
    lab.decide();
    assert_eq!(
        lab.task("web", 1).node_id,
        "n2",
        "although it has more tasks"
    );
}

#[test]
fn large_decision_is_split_across_log_entries() {
    let mut lab = Lab::new(50);
    lab.add_service("web", 5_000, |_| {});
    let mut entries = 0;
    while !lab.step().changes.is_empty() {
        assert!(lab.last.changes.len() <= crate::planner::CHANGES_MAX + 1);
        entries += 1;
    }
    assert!(entries > 1);
    assert_eq!(lab.tasks_per_node("web"), vec![100; 50]);
}

#[test]
fn removed_service_holds_host_port_until_task_stops() {
    let mut lab = Lab::new(1);
    lab.add_service("old", 1, |s| host_port(s, 80));
    lab.run_workers();
    lab.remove(Kind::Service, "old");
    lab.add_service("web", 1, |s| host_port(s, 80));
    lab.decide();
    assert_eq!(
        verdict(&lab, "web").summary,
        "no suitable node: 1 node with host port 80/tcp in use"
    );
    lab.run_workers();
    assert_eq!(lab.task("web", 1).state(), TaskState::Running);
}
