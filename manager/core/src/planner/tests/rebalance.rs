use skep_proto::v1::{Cluster, ClusterSpec, Rebalance, TaskState};

use crate::planner::rebalance::{mark_task_for_move, plan_moves};
use crate::planner::testing::{Lab, SECOND, meta, node, placement_mut};
use crate::state::Nanos;

const COOL_DOWN: Nanos = 60 * SECOND;

fn turned_on(lab: &mut Lab, max_moves: u64) {
    lab.put(Cluster {
        meta: Some(meta("cluster")),
        spec: Some(ClusterSpec {
            rebalance: Some(Rebalance {
                enabled: true,
                cool_down_ns: Some(COOL_DOWN),
                max_moves,
            }),
            ..ClusterSpec::default()
        }),
        ..Cluster::default()
    });
    lab.decide();
}

#[test]
fn new_node_receives_its_share_in_batches() {
    let mut lab = Lab::new(2);
    turned_on(&mut lab, 1);
    lab.add_service("web", 9, |_| {});
    lab.run_workers();
    lab.put(node("n3"));
    lab.decide();
    assert_eq!(lab.tasks_per_node("web"), [5, 4, 0]);
    for spread in [[4, 4, 1], [4, 3, 2], [3, 3, 3]] {
        assert!(lab.last.wake_at.is_some(), "it is waited for");
        lab.advance_time(COOL_DOWN);
        lab.run_workers();
        assert_eq!(lab.tasks_per_node("web"), spread);
    }
    lab.advance_time(COOL_DOWN);
    assert_eq!(lab.last.wake_at, None, "all is even");
}

#[test]
fn rebalancing_is_opt_in() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 4, |_| {});
    lab.run_workers();
    lab.put(node("n2"));
    lab.decide();
    lab.advance_time(24 * 3_600 * SECOND);
    assert_eq!(lab.tasks_per_node("web"), [4, 0]);
}

#[test]
fn blocked_move_proceeds_once_capacity_is_free() {
    let mut lab = Lab::new(1);
    turned_on(&mut lab, 9);
    lab.add_service("web", 2, |s| {
        let resources = s.task.as_mut().unwrap().resources.get_or_insert_default();
        resources.reservations.get_or_insert_default().memory_bytes = 2 << 30;
    });
    lab.run_workers();
    lab.put(node("n2"));
    lab.add_service("big", 1, |s| {
        placement_mut(s).constraints = vec!["node.hostname==n2".into()];
        let resources = s.task.as_mut().unwrap().resources.get_or_insert_default();
        resources.reservations.get_or_insert_default().memory_bytes = 3 << 30;
    });
    lab.run_workers();
    lab.advance_time(COOL_DOWN);
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("web"), [2, 0]);
    lab.scale("big", 0);
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("web"), [1, 1]);
}

#[test]
fn failed_move_leaves_task_in_place() {
    let mut lab = Lab::new(1);
    lab.add_service("web", 2, |_| {});
    lab.run_workers();
    lab.put(node("n2"));
    lab.decide();
    let service = lab.world.service("web").unwrap().clone();
    let planned = plan_moves(&lab.world, &service, 0, lab.now);
    assert_eq!(planned.len(), 1);
    lab.now += SECOND;
    let patch = mark_task_for_move(&service, &planned[0], lab.now);
    lab.apply(vec![skep_proto::v1::Change {
        change: Some(skep_proto::v1::change::Change::Task(Box::new(patch))),
    }]);
    lab.decide();
    let live = lab.live_tasks("web");
    let new = live.iter().find(|t| t.node_id == "n2").unwrap();
    lab.report(new, TaskState::Failed);
    lab.run_workers();
    assert_eq!(lab.tasks_per_node("web"), [2, 0]);
    assert!(lab.live_tasks("web").iter().all(|t| t.verdict.is_none()));
}

#[test]
fn rebalancing_reads_spread_preferences_as_the_scheduler_does() {
    for (preferences, expected) in [
        (&["Node.Labels.zone"][..], [6, 3, 3]),
        (&["node.hostname", "node.labels.zone"][..], [4, 4, 4]),
    ] {
        let mut lab = Lab::new(3);
        for (id, zone) in [("n1", "a"), ("n2", "a"), ("n3", "b")] {
            lab.edit_node_spec(id, |s| drop(s.labels.insert("zone".into(), zone.into())));
        }
        lab.add_service("web", 12, |s| {
            placement_mut(s).spread_over = preferences.iter().map(|p| (*p).to_owned()).collect();
        });
        lab.run_workers();
        assert_eq!(lab.tasks_per_node("web"), expected);
        let service = lab.world.service("web").unwrap();
        let planned = plan_moves(&lab.world, service, 0, lab.now);
        assert!(planned.is_empty(), "{preferences:?}: {planned:?}");
    }
}
