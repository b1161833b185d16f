//! Tests that a rollback follows its own settings, and not those of the update.

use skep_proto::v1::{FailureAction, TaskState, UpdateConfig, UpdateOrder, update_status::State};

use super::update::{force, new_tasks, status};
use crate::planner::testing::{Lab, SECOND, restart_policy_mut};

/// Returns a swarm in which an update of all slots at once has failed, and is being rolled back.
fn taken_back(replicas: u64, rollback: UpdateConfig) -> Lab {
    let mut lab = Lab::new(3);
    lab.add_service("web", replicas, |s| {
        s.update = Some(UpdateConfig {
            parallelism: 0,
            failure_action: FailureAction::Rollback.into(),
            ..UpdateConfig::default()
        });
        s.rollback = Some(rollback);
        restart_policy_mut(s).delay_ns = Some(0);
    });
    lab.run_workers();
    lab.update_spec("web", true, force);
    lab.run_workers();
    lab.report(&lab.live_tasks("web")[0].clone(), TaskState::Failed);
    lab.decide();
    assert_eq!(status(&lab).0, State::RollbackStarted);
    lab
}

/// Fails a task of the rollback that has not started to run.
fn fail_one(lab: &mut Lab) {
    let version = lab.world.service("web").unwrap().template_version;
    let under_way = |t: &skep_proto::v1::Task| {
        let first = t.restarts.as_ref().is_none_or(|r| r.count == 0);
        t.template_version == version && t.state() < TaskState::Running && first
    };
    let task = lab.live_tasks("web").into_iter().find(under_way).unwrap();
    lab.report(&task, TaskState::Rejected);
    lab.decide();
}

#[test]
fn rollback_honours_parallelism_and_delay() {
    let mut lab = taken_back(
        6,
        UpdateConfig {
            parallelism: 2,
            delay_ns: 10 * SECOND,
            ..UpdateConfig::default()
        },
    );
    for back in [2, 4, 6] {
        assert_eq!(new_tasks(&lab), back);
        lab.run_workers();
        assert_eq!(new_tasks(&lab), back, "the delay is kept");
        lab.advance_time(10 * SECOND);
    }
}

#[test]
fn rollback_honours_its_order_setting() {
    for (order, live) in [(UpdateOrder::StopFirst, 3), (UpdateOrder::StartFirst, 4)] {
        let mut lab = taken_back(
            3,
            UpdateConfig {
                parallelism: 1,
                delay_ns: SECOND,
                order: order.into(),
                ..UpdateConfig::default()
            },
        );
        // The slot whose task failed has no older task that could continue.
        lab.run_workers();
        lab.advance_time(SECOND);
        assert_eq!(
            lab.live_tasks("web").len(),
            live,
            "{order:?}: {}",
            lab.format_records("web")
        );
    }
}

#[test]
fn failed_rollback_pauses_or_continues() {
    for (action, state) in [
        (FailureAction::Pause, State::RollbackPaused),
        (FailureAction::Continue, State::RollbackStarted),
    ] {
        let mut lab = taken_back(
            3,
            UpdateConfig {
                parallelism: 1,
                failure_action: action.into(),
                ..UpdateConfig::default()
            },
        );
        fail_one(&mut lab);
        assert_eq!(status(&lab).0, state);
    }
}

#[test]
fn rollback_tolerates_failures_within_the_ratio() {
    let mut lab = taken_back(
        4,
        UpdateConfig {
            parallelism: 4,
            max_failure_ratio: 0.25,
            ..UpdateConfig::default()
        },
    );
    for state in [State::RollbackStarted, State::RollbackPaused] {
        fail_one(&mut lab);
        assert_eq!(status(&lab).0, state);
    }
}

#[test]
fn a_rollback_is_watched_for_its_own_monitor_period() {
    let mut lab = taken_back(
        3,
        UpdateConfig {
            parallelism: 0,
            monitor_ns: Some(2 * SECOND),
            ..UpdateConfig::default()
        },
    );
    lab.run_workers();
    lab.advance_time(2 * SECOND - 1);
    assert_eq!(status(&lab).0, State::RollbackStarted);
    lab.advance_time(1);
    assert_eq!(status(&lab).0, State::RollbackCompleted);
}

#[test]
fn default_monitor_period_covers_the_health_check() {
    for (fails_after, expected) in [(31, State::Paused), (36, State::Completed)] {
        let mut lab = Lab::new(1);
        lab.add_service("web", 1, |_| {});
        lab.run_workers();
        lab.update_spec("web", true, |spec| {
            let task = spec.task.get_or_insert_default();
            task.container.get_or_insert_default().health = Some(skep_proto::v1::HealthCheck {
                test: vec!["CMD".to_owned(), "true".to_owned()],
                interval_ns: 10 * SECOND,
                ..Default::default()
            });
        });
        lab.run_workers();
        let new = lab.live_tasks("web").remove(0);
        lab.advance_time(fails_after * SECOND);
        lab.report(&new, TaskState::Failed);
        lab.run_workers();
        assert_eq!(status(&lab).0, expected, "after {fails_after} s");
    }
}
