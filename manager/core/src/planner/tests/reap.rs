use skep_proto::v1::{Cluster, ClusterSpec, TaskState};

use crate::planner::testing::{Lab, meta, restart_policy_mut};

fn records_after_ten_failures(limit: Option<i64>) -> usize {
    let mut lab = Lab::new(1);
    lab.put(Cluster {
        meta: Some(meta("cluster")),
        spec: Some(ClusterSpec {
            task_history_limit: limit,
            ..ClusterSpec::default()
        }),
        ..Cluster::default()
    });
    lab.add_service("web", 1, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.run_workers();
    for _ in 0..10 {
        lab.now += 1;
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.run_workers();
    }
    lab.tasks("web").len()
}

#[test]
fn slot_history_respects_the_retention_limit() {
    assert_eq!(records_after_ten_failures(None), 5);
    assert_eq!(records_after_ten_failures(Some(2)), 2);
    assert_eq!(records_after_ten_failures(Some(0)), 1);
    assert_eq!(records_after_ten_failures(Some(-1)), 11);
}

#[test]
fn a_lower_limit_applies_at_once() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 1, |s| restart_policy_mut(s).delay_ns = Some(0));
    lab.run_workers();
    for _ in 0..10 {
        lab.now += 1;
        lab.report(&lab.task("web", 1), TaskState::Failed);
        lab.run_workers();
    }
    lab.put(Cluster {
        meta: Some(meta("cluster")),
        spec: Some(ClusterSpec {
            task_history_limit: Some(1),
            ..ClusterSpec::default()
        }),
        ..Cluster::default()
    });
    lab.decide();
    assert_eq!(lab.tasks("web").len(), 1);
}

#[test]
fn unreferenced_templates_are_dropped() {
    let mut lab = Lab::new(1);
    lab.put(Cluster {
        meta: Some(meta("cluster")),
        spec: Some(ClusterSpec {
            task_history_limit: Some(1),
            ..ClusterSpec::default()
        }),
        ..Cluster::default()
    });
    lab.add_service("web", 2, |_| {});
    lab.run_workers();
    lab.update_spec("web", true, |s| s.task.as_mut().unwrap().force_update = 1);
    lab.decide();
    assert_eq!(lab.world.service("web").unwrap().templates.len(), 2);
    lab.run_workers();
    assert_eq!(lab.world.service("web").unwrap().templates.len(), 1);
}
