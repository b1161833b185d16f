//! Benchmarks of decisions in a large swarm, which test no rule. Run them with:
//!
//! `cargo test -p skep-core --release --lib _costs -- --ignored --nocapture`.

use std::fmt::Write;

use skep_proto::v1::{Cluster, ClusterSpec, NodeState, ResourceRequirements, Resources, TaskState};

use crate::planner::Planner;
use crate::planner::testing::{Lab, placement_mut, restart_policy_mut};
use crate::state::Seed;

/// Measures wall-clock time, which the planner itself must not read.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
fn timed<T>(what: &str, report: &mut String, run: impl FnOnce() -> T) -> T {
    let from = std::time::Instant::now();
    let value = run();
    let _ = writeln!(report, "{what:<58} {:>9.2?}", from.elapsed());
    value
}

fn until_quiet(lab: &mut Lab) -> usize {
    let mut changes = 0;
    while !lab.step().changes.is_empty() {
        changes += lab.last.changes.len();
    }
    changes
}

#[test]
#[ignore = "prints times, checks nothing but that the swarm comes to rest"]
fn decide_costs() {
    let mut report = String::new();
    let mut lab = Lab::new(500);
    lab.add_service("web", 10_000, |s| restart_policy_mut(s).delay_ns = Some(0));
    timed(
        "create and place 10,000 tasks on 500 nodes",
        &mut report,
        || until_quiet(&mut lab),
    );
    assert_eq!(lab.tasks_per_node("web"), vec![20; 500]);
    for task in lab.live_tasks("web") {
        lab.report(&task, TaskState::Running);
    }
    timed("10,000 tasks run", &mut report, || until_quiet(&mut lab));
    let task = lab.task("web", 5_000);
    lab.report(&task, TaskState::Failed);
    timed(
        "one of them fails: replaced and placed",
        &mut report,
        || until_quiet(&mut lab),
    );
    lab.report(&lab.task("web", 5_000), TaskState::Running);
    timed("one status", &mut report, || until_quiet(&mut lab));
    lab.set_node_state("n7", NodeState::Down);
    timed("a node with 20 tasks is lost", &mut report, || {
        until_quiet(&mut lab)
    });
    lab.scale("web", 10_001);
    timed("scale by one", &mut report, || until_quiet(&mut lab));
    let world = lab.world.clone();
    timed("a new leader looks at everything", &mut report, || {
        Planner::new(&world).decide(&world, lab.now, Seed(1))
    });
    println!("{report}");
}

#[test]
#[ignore = "prints times, checks nothing"]
fn waiting_costs() {
    let mut report = String::new();
    let mut lab = Lab::new(500);
    let cluster = lab.cluster();
    lab.put(Cluster {
        spec: Some(ClusterSpec {
            preemption: true,
            ..ClusterSpec::default()
        }),
        ..cluster
    });
    lab.add_service("low", 5_000, |_| {});
    until_quiet(&mut lab);
    for task in lab.live_tasks("low") {
        lab.report(&task, TaskState::Running);
    }
    for number in 0..300 {
        lab.add_service(&format!("large{number}"), 10, |s| {
            placement_mut(s).priority = 1;
            s.task.get_or_insert_default().resources = Some(ResourceRequirements {
                reservations: Some(Resources {
                    memory_bytes: 1 << 40,
                    ..Resources::default()
                }),
                ..ResourceRequirements::default()
            });
        });
    }
    timed(
        "300 services of a higher priority fit on none of 500 nodes",
        &mut report,
        || until_quiet(&mut lab),
    );
    let task = lab.task("low", 7);
    lab.report(&task, TaskState::Failed);
    timed("a task of a lower priority fails", &mut report, || {
        until_quiet(&mut lab)
    });
    println!("{report}");
}
