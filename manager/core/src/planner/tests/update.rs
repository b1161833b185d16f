use skep_proto::v1::{
    FailureAction, FileReference, Replicated, RestartCondition, ServiceSpec, TaskState,
    UpdateConfig, UpdateOrder, service_spec::Mode, update_status::State,
};

use crate::planner::testing::{Lab, SECOND, placement_mut, restart_policy_mut};

pub(super) fn with_update(replicas: u64, config: UpdateConfig) -> Lab {
    let mut lab = Lab::new(3);
    lab.add_service("web", replicas, |s| {
        s.update = Some(config);
        restart_policy_mut(s).delay_ns = Some(0);
    });
    lab.run_workers();
    lab
}

pub(super) fn force(spec: &mut ServiceSpec) {
    spec.task.as_mut().unwrap().force_update += 1;
}

pub(super) fn new_tasks(lab: &Lab) -> usize {
    let version = lab.world.service("web").unwrap().template_version;
    lab.live_tasks("web")
        .iter()
        .filter(|t| t.template_version == version)
        .count()
}

pub(super) fn status(lab: &Lab) -> (State, String) {
    let status = lab
        .world
        .service("web")
        .unwrap()
        .update_status
        .clone()
        .expect("a status");
    (status.state(), status.message)
}

#[test]
fn non_template_change_restarts_nothing() {
    let mut lab = with_update(3, UpdateConfig::default());
    let before = lab.format_records("web");
    lab.update_spec("web", false, |s| {
        drop(s.labels.insert("a".into(), "b".into()))
    });
    assert_eq!(lab.decide(), "");
    assert_eq!(lab.format_records("web"), before);
    assert_eq!(lab.world.service("web").unwrap().update_status, None);
}

#[test]
fn update_honours_parallelism() {
    let mut lab = with_update(
        5,
        UpdateConfig {
            parallelism: 2,
            ..UpdateConfig::default()
        },
    );
    lab.update_spec("web", true, force);
    lab.decide();
    assert_eq!(new_tasks(&lab), 2);
    assert_eq!(status(&lab).0, State::Updating);
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 5);
    assert_eq!(status(&lab).0, State::Updating, "it is watched for a while");
    lab.advance_time(5 * SECOND);
    assert_eq!(status(&lab), (State::Completed, "update completed".into()));
    assert_eq!(lab.last.wake_at, None);
}

#[test]
fn stop_first_waits_for_old_task_to_stop() {
    let mut lab = with_update(
        1,
        UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        },
    );
    let old = lab.task("web", 1);
    lab.update_spec("web", true, force);
    lab.decide();
    let new = lab.task("web", 1);
    assert_eq!(new.desired(), TaskState::Ready);
    lab.report(&new, TaskState::Ready);
    lab.decide();
    assert_eq!(lab.task("web", 1).desired(), TaskState::Ready);
    lab.report(&old, TaskState::Shutdown);
    lab.decide();
    assert_eq!(lab.task("web", 1).desired(), TaskState::Running);
}

#[test]
fn start_first_waits_for_new_task_to_run() {
    let config = UpdateConfig {
        parallelism: 1,
        order: UpdateOrder::StartFirst.into(),
        ..UpdateConfig::default()
    };
    let mut lab = with_update(1, config);
    lab.update_spec("web", true, force);
    lab.decide();
    assert_eq!(lab.live_tasks("web").len(), 2);
    let new = lab.live_tasks("web")[1].clone();
    lab.report(&new, TaskState::Running);
    lab.decide();
    assert_eq!(lab.live_tasks("web").len(), 1);
    lab.run_workers();
    assert_eq!(lab.tasks("web").len(), 2, "one record of the old");
}

#[test]
fn update_delay_applies_between_slots() {
    let config = UpdateConfig {
        parallelism: 1,
        delay_ns: 10 * SECOND,
        ..UpdateConfig::default()
    };
    let mut lab = with_update(3, config);
    lab.update_spec("web", true, force);
    for expected in 1..=3 {
        lab.run_workers();
        assert_eq!(new_tasks(&lab), expected);
        assert!(lab.last.wake_at.is_some());
        lab.advance_time(10 * SECOND - 1);
        assert_eq!(new_tasks(&lab), expected);
        lab.advance_time(1);
    }
    lab.advance_time(SECOND);
    assert_eq!(status(&lab).0, State::Completed);
}

#[test]
fn a_failing_task_pauses_the_update() {
    let mut lab = with_update(
        3,
        UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        },
    );
    lab.update_spec("web", true, force);
    lab.decide();
    let version = lab.world.service("web").unwrap().template_version;
    let new = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| t.template_version == version)
        .unwrap();
    lab.report(&new, TaskState::Running);
    lab.decide();
    lab.now += 4 * SECOND;
    lab.report(&new, TaskState::Failed);
    lab.run_workers();
    let id = skep_proto::objects::Identified::id(&new).to_owned();
    assert_eq!(
        status(&lab),
        (
            State::Paused,
            format!(
                "update paused due to failure or early termination of task {id}: \
                 web.{} is failed",
                new.slot
            )
        )
    );
    lab.advance_time(3_600 * SECOND);
    assert!(new_tasks(&lab) <= 2, "nothing more is replaced");
    lab.update_spec("web", true, force);
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 3, "the next update goes on");
}

#[test]
fn restart_during_paused_update_keeps_old_template() {
    let mut lab = with_update(
        2,
        UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        },
    );
    lab.update_spec("web", true, force);
    lab.decide();
    let version = lab.world.service("web").unwrap().template_version;
    let (new, old): (Vec<_>, Vec<_>) = lab
        .live_tasks("web")
        .into_iter()
        .partition(|t| t.template_version == version);
    lab.report(&new[0], TaskState::Rejected);
    lab.decide();
    assert_eq!(status(&lab).0, State::Paused);
    lab.report(&old[0], TaskState::Failed);
    lab.decide();
    assert_eq!(
        lab.task("web", old[0].slot).template_version,
        old[0].template_version
    );
}

#[test]
fn failed_update_leaves_no_slot_with_a_broken_task() {
    let config = UpdateConfig {
        parallelism: 1,
        ..UpdateConfig::default()
    };
    let mut lab = with_update(2, config);
    let old = lab.task("web", 1).template_version;
    lab.update_spec("web", true, force);
    lab.decide();
    // The first new task begins to run, so the second slot is updated next.
    let is_new = |t: &skep_proto::v1::Task| t.template_version != old;
    let first = lab.live_tasks("web").into_iter().find(is_new).unwrap();
    lab.report(&first, TaskState::Running);
    lab.decide();
    assert_eq!(new_tasks(&lab), 2);
    let second = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| is_new(t) && t.slot != first.slot)
        .unwrap();
    lab.report(&first, TaskState::Failed);
    lab.run_workers();
    assert_eq!(status(&lab).0, State::Paused);
    assert_eq!(new_tasks(&lab), 0, "both have what was before");
    assert!(
        lab.live_tasks("web")
            .iter()
            .all(|t| t.state() == TaskState::Running)
    );
    assert_ne!(
        lab.task("web", second.slot).template_version,
        second.template_version
    );

    // The update is tried again when the operator resumes it, and tasks that run by then stay.
    lab.edit_service("web", |service, now| {
        let status = service.update_status.as_mut().unwrap();
        status.state = State::Updating.into();
        status.state_since_ns = now;
        status.failures = 0;
    });
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 2);
    lab.advance_time(5 * SECOND);
    assert_eq!(status(&lab).0, State::Completed);
}

#[test]
fn new_task_failing_after_failed_update_is_reverted() {
    let mut lab = with_update(3, UpdateConfig::default());
    lab.update_spec("web", true, force);
    lab.run_workers();
    let all = lab.live_tasks("web");
    lab.report(&all[0], TaskState::Failed);
    lab.run_workers();
    assert_eq!(status(&lab).0, State::Paused);
    assert_eq!(new_tasks(&lab), 2, "those that run stay");
    lab.report(&all[1], TaskState::Failed);
    lab.edit_service("web", |service, _| {
        let mode = Mode::Replicated(Replicated { replicas: 4 });
        service.spec.as_mut().unwrap().mode = Some(mode);
    });
    lab.run_workers();
    assert_eq!((new_tasks(&lab), lab.live_tasks("web").len()), (1, 4));
}

#[test]
fn a_failure_after_the_monitor_period_does_not_count() {
    let config = UpdateConfig {
        parallelism: 1,
        delay_ns: 60 * SECOND,
        ..UpdateConfig::default()
    };
    let mut lab = with_update(2, config);
    lab.update_spec("web", true, force);
    lab.run_workers();
    let version = lab.world.service("web").unwrap().template_version;
    let new = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| t.template_version == version)
        .unwrap();
    lab.now += 6 * SECOND;
    lab.report(&new, TaskState::Failed);
    lab.run_workers();
    assert_eq!(status(&lab).0, State::Updating);
}

#[test]
fn update_tolerates_failures_within_the_ratio() {
    let config = UpdateConfig {
        parallelism: 4,
        max_failure_ratio: 0.25,
        ..UpdateConfig::default()
    };
    let mut lab = with_update(4, config);
    lab.update_spec("web", true, force);
    lab.decide();
    for (failed, state) in [(0, State::Updating), (1, State::Paused)] {
        lab.report(&lab.live_tasks("web")[failed].clone(), TaskState::Rejected);
        lab.decide();
        assert_eq!(status(&lab).0, state);
    }
}

#[test]
fn failed_update_rolls_back_if_configured() {
    let config = UpdateConfig {
        parallelism: 1,
        failure_action: FailureAction::Rollback.into(),
        ..UpdateConfig::default()
    };
    let mut lab = with_update(3, config);
    let before: Vec<u64> = lab
        .live_tasks("web")
        .iter()
        .map(|t| t.template_version)
        .collect();
    lab.update_spec("web", true, force);
    lab.decide();
    let version = lab.world.service("web").unwrap().template_version;
    let new = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| t.template_version == version)
        .unwrap();
    lab.report(&new, TaskState::Rejected);
    lab.decide();
    assert_eq!(status(&lab).0, State::RollbackStarted);
    lab.run_workers();
    let after: Vec<u64> = lab
        .live_tasks("web")
        .iter()
        .map(|t| t.template_version)
        .collect();
    assert_eq!(after, before, "those that never left stay");
    lab.advance_time(5 * SECOND);
    assert_eq!(
        status(&lab),
        (
            State::RollbackCompleted,
            "rollback completed; the update had failed: web.1 is rejected".into()
        )
    );
    assert_eq!(lab.world.service("web").unwrap().previous_spec, None);
}

#[test]
fn update_pauses_with_reason_if_rollback_is_impossible() {
    let config = UpdateConfig {
        parallelism: 1,
        failure_action: FailureAction::Rollback.into(),
        ..UpdateConfig::default()
    };
    let mut lab = with_update(2, config);
    lab.update_spec("web", true, force);
    lab.edit_service("web", |service, _| {
        let reference = FileReference {
            id: "gone".into(),
            name: "key".into(),
            ..FileReference::default()
        };
        let previous = service.previous_spec.as_mut().unwrap();
        let task = previous.task.get_or_insert_default();
        task.container
            .get_or_insert_default()
            .secrets
            .push(reference);
    });
    lab.decide();
    let version = lab.world.service("web").unwrap().template_version;
    let new = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| t.template_version == version)
        .unwrap();
    lab.report(&new, TaskState::Rejected);
    lab.decide();
    let (state, said) = status(&lab);
    assert_eq!(state, State::Paused, "{said}");
    assert!(
        said.contains("cannot roll back: the previous spec refers to key, which was removed"),
        "{said}"
    );
    assert_eq!(
        lab.world.service("web").unwrap().template_version,
        version,
        "the new one stays"
    );
}

#[test]
fn placement_change_moves_tasks_slot_by_slot() {
    let mut lab = with_update(
        3,
        UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        },
    );
    let kept = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| t.node_id == "n1")
        .unwrap();
    lab.update_spec("web", false, |s| {
        placement_mut(s).constraints = vec!["node.hostname==n1".into()]
    });
    lab.decide();
    assert_eq!(
        lab.live_tasks("web")
            .iter()
            .filter(|t| t.state() == TaskState::Running)
            .count(),
        2
    );
    lab.run_workers();
    assert!(lab.live_tasks("web").iter().all(|t| t.node_id == "n1"));
    assert!(lab.live_tasks("web").contains(&lab.task("web", kept.slot)));
}

#[test]
fn a_finished_slot_runs_again_with_the_next_template() {
    let mut lab = Lab::new(1);
    lab.add_service("job", 1, |s| {
        restart_policy_mut(s).condition = RestartCondition::None.into()
    });
    lab.run_workers();
    lab.report(&lab.task("job", 1), TaskState::Complete);
    lab.run_workers();
    assert!(lab.live_tasks("job").is_empty());
    lab.update_spec("job", true, force);
    lab.run_workers();
    assert_eq!(lab.task("job", 1).state(), TaskState::Running);
}

#[test]
fn scaling_does_not_count_as_an_update() {
    let mut lab = with_update(2, UpdateConfig::default());
    lab.scale("web", 4);
    lab.run_workers();
    assert_eq!(lab.world.service("web").unwrap().update_status, None);
}

#[test]
fn update_waits_for_an_unresponsive_node() {
    let mut lab = with_update(3, UpdateConfig::default());
    let silent = lab.task("web", 1).node_id;
    lab.set_node_state(&silent, skep_proto::v1::NodeState::Suspect);
    lab.update_spec("web", true, force);
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 2);
    lab.advance_time(60 * SECOND);
    assert_eq!(status(&lab).0, State::Updating);
    lab.set_node_state(&silent, skep_proto::v1::NodeState::Ready);
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 3);
}

fn slow(config: UpdateConfig) -> UpdateConfig {
    UpdateConfig {
        parallelism: 1,
        progress_deadline_ns: Some(60 * SECOND),
        ..config
    }
}

fn no_node(spec: &mut ServiceSpec) {
    force(spec);
    placement_mut(spec).constraints = vec!["node.hostname==nowhere".into()];
}

pub(super) fn counts(lab: &Lab) -> (u64, u64, u64) {
    let status = lab.world.service("web").unwrap().update_status.clone();
    let status = status.expect("a status");
    (status.done, status.slots, status.failures)
}

#[test]
fn unschedulable_update_follows_its_failure_action() {
    for (action, end) in [
        (FailureAction::Pause, State::Paused),
        (FailureAction::Rollback, State::RollbackCompleted),
        (FailureAction::Continue, State::Completed),
    ] {
        let mut lab = with_update(
            2,
            slow(UpdateConfig {
                failure_action: action.into(),
                ..UpdateConfig::default()
            }),
        );
        lab.update_spec("web", true, no_node);
        lab.run_workers();
        assert_eq!(status(&lab).0, State::Updating);
        lab.advance_time(60 * SECOND - 1);
        assert_eq!(status(&lab).0, State::Updating, "{action:?}");
        lab.advance_time(1);
        let said = status(&lab).1;
        let why = "is still not running after 60 s: no suitable node";
        assert!(
            said.contains(why) || action == FailureAction::Continue,
            "{said}"
        );
        for _ in 0..3 {
            lab.run_workers();
            lab.advance_time(60 * SECOND);
        }
        let (state, said) = status(&lab);
        assert_eq!(state, end, "{said}");
        if action == FailureAction::Continue {
            assert!(said.contains("with failures: 2 of 2 tasks"), "{said}");
            assert!(said.contains(why), "{said}");
        }
        assert_eq!(lab.last.wake_at, None, "nothing is waited for any more");
    }
}

#[test]
fn without_a_progress_deadline_an_update_waits_for_ever() {
    let config = UpdateConfig {
        parallelism: 1,
        progress_deadline_ns: Some(0),
        ..UpdateConfig::default()
    };
    let mut lab = with_update(1, config);
    lab.update_spec("web", true, no_node);
    lab.run_workers();
    assert_eq!(lab.last.wake_at, None);
    lab.advance_time(1_000_000 * SECOND);
    assert_eq!(status(&lab).0, State::Updating);
}

#[test]
fn repeated_failure_after_restart_counts_once() {
    let config = UpdateConfig {
        parallelism: 1,
        max_failure_ratio: 0.5,
        ..UpdateConfig::default()
    };
    let mut lab = with_update(2, config);
    lab.update_spec("web", true, force);
    lab.decide();
    let version = lab.world.service("web").unwrap().template_version;
    let new = |lab: &Lab, slot: u64| {
        lab.live_tasks("web")
            .into_iter()
            .find(|t| t.template_version == version && t.slot == slot)
    };
    let slot = (1..=2).find(|slot| new(&lab, *slot).is_some()).unwrap();
    for _ in 0..3 {
        let task = new(&lab, slot).unwrap();
        lab.report(&task, TaskState::Rejected);
        lab.decide();
    }
    assert_eq!(counts(&lab).2, 1);
    assert_eq!(status(&lab).0, State::Updating);
}

#[test]
fn progress_advances_as_slots_pass_monitoring() {
    let mut lab = with_update(
        3,
        UpdateConfig {
            parallelism: 1,
            delay_ns: 10 * SECOND,
            ..UpdateConfig::default()
        },
    );
    lab.update_spec("web", true, force);
    for done in 1..=3 {
        lab.run_workers();
        assert_eq!(counts(&lab), (done - 1, 3, 0));
        lab.advance_time(5 * SECOND);
        assert_eq!(counts(&lab), (done, 3, 0));
        lab.advance_time(5 * SECOND);
    }
    assert_eq!(status(&lab).0, State::Completed);
}
