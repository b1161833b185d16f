use skep_proto::v1::{ServiceSpec, UpdateConfig, UpdateOrder, change};

use super::*;
use crate::planner::testing::{Lab, SECOND};

/// Simulates the change that `with` makes to the spec of `web`.
fn foreseen(lab: &Lab, with: impl FnOnce(&mut ServiceSpec), replace: bool) -> SimulationResult {
    let mut copy = Lab::new(0);
    copy.world = lab.world.clone();
    copy.now = lab.now;
    copy.update_spec("web", replace, with);
    let after = (**copy.world.service("web").unwrap()).clone();
    let change = Change {
        change: Some(change::Change::Put(Box::new(after.into()))),
    };
    simulate_changes(&lab.world, &[change], "web", lab.now + SECOND, Seed(7))
}

fn running(world: &World) -> Vec<(u64, String)> {
    let mut live: Vec<_> = world
        .tasks_of_service("web")
        .filter(|t| t.is_live() && t.state() == TaskState::Running)
        .map(|t| (t.slot, t.node_id.clone()))
        .collect();
    live.sort();
    live
}

#[test]
fn rolling_update_is_simulated_to_completion() {
    let mut lab = Lab::new(3);
    lab.add_service("web", 6, |s| {
        s.update = Some(UpdateConfig {
            parallelism: 1,
            delay_ns: 10 * SECOND,
            order: UpdateOrder::StartFirst.into(),
            ..UpdateConfig::default()
        });
    });
    lab.run_workers();
    let old = lab.world.service("web").unwrap().template_version;
    let seen = foreseen(&lab, |s| s.task.as_mut().unwrap().force_update += 1, true);
    assert!(!seen.cut_short);
    let replaced = |world: &World| {
        let tasks = world.tasks_of_service("web");
        tasks
            .filter(|t| t.is_live() && t.template_version != old)
            .count()
    };
    assert_eq!((replaced(&seen.first), replaced(&seen.last)), (1, 6));
    assert_eq!(running(&seen.last).len(), 6);
    // The simulation has not changed the real state.
    assert_eq!(replaced(&lab.world), 0);
}

#[test]
fn unschedulable_tasks_remain_with_their_verdict() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 2, |_| {});
    lab.run_workers();
    let seen = foreseen(
        &lab,
        |s| {
            s.mode = Some(skep_proto::v1::service_spec::Mode::Replicated(
                skep_proto::v1::Replicated { replicas: 5 },
            ));
            crate::planner::testing::placement_mut(s).max_replicas = 2;
        },
        false,
    );
    assert_eq!(running(&seen.last).len(), 4);
    let left: Vec<_> = seen
        .last
        .tasks_of_service("web")
        .filter(|t| t.is_live() && t.node_id.is_empty())
        .collect();
    assert_eq!(left.len(), 1);
    assert!(left[0].verdict.is_some());
}

#[test]
fn no_change_predicts_no_actions() {
    let mut lab = Lab::new(2);
    lab.add_service("web", 4, |_| {});
    lab.run_workers();
    let seen = simulate_changes(&lab.world, &[], "web", lab.now, Seed(1));
    let ids = |w: &World| -> Vec<String> {
        w.tasks_of_service("web")
            .map(|t| t.id().to_owned())
            .collect()
    };
    assert_eq!(ids(&seen.last), ids(&lab.world));
}
