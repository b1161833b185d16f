use skep_proto::v1::{TaskState, UpdateConfig, update_status::State};

use super::update::{counts, force, new_tasks, status, with_update};
use crate::planner::testing::SECOND;

fn canaries(auto_promote: bool) -> UpdateConfig {
    UpdateConfig {
        canary: 2,
        auto_promote,
        ..UpdateConfig::default()
    }
}

#[test]
fn canaries_update_first_while_the_rest_wait() {
    let mut lab = with_update(5, canaries(false));
    lab.update_spec("web", true, force);
    lab.run_workers();
    assert_eq!((new_tasks(&lab), status(&lab).0), (2, State::Updating));
    lab.advance_time(5 * SECOND);
    assert_eq!(status(&lab).0, State::Canary);
    assert!(
        status(&lab).1.contains("2 of 5 tasks are new"),
        "{:?}",
        status(&lab)
    );
    assert_eq!(counts(&lab).0, 2);
    lab.run_workers();
    lab.advance_time(3_600 * SECOND);
    assert_eq!((new_tasks(&lab), status(&lab).0), (2, State::Canary));
    assert_eq!(lab.last.wake_at, None);

    // While the canaries are watched, added or restarted slots get the previous task template.
    let old = lab
        .live_tasks("web")
        .into_iter()
        .rfind(|t| t.template_version != lab.world.service("web").unwrap().template_version);
    lab.report(&old.unwrap(), TaskState::Failed);
    lab.run_workers();
    let mut service = (**lab.world.service("web").unwrap()).clone();
    service.spec.as_mut().unwrap().mode = Some(skep_proto::v1::service_spec::Mode::Replicated(
        skep_proto::v1::Replicated { replicas: 7 },
    ));
    lab.put(service);
    lab.run_workers();
    assert_eq!(lab.live_tasks("web").len(), 7);
    assert_eq!(new_tasks(&lab), 2);

    let mut service = (**lab.world.service("web").unwrap()).clone();
    let status_ = service.update_status.as_mut().unwrap();
    status_.state = State::Updating.into();
    status_.promoted = true;
    lab.put(service);
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 7);
    lab.advance_time(5 * SECOND);
    assert_eq!(status(&lab), (State::Completed, "update completed".into()));
}

#[test]
fn healthy_canaries_are_auto_promoted_if_enabled() {
    let mut lab = with_update(5, canaries(true));
    lab.update_spec("web", true, force);
    lab.run_workers();
    assert_eq!(new_tasks(&lab), 2);
    lab.advance_time(5 * SECOND);
    lab.run_workers();
    assert_eq!((new_tasks(&lab), status(&lab).0), (5, State::Updating));
    lab.advance_time(5 * SECOND);
    assert_eq!(status(&lab).0, State::Completed);
}

#[test]
fn canary_failure_counts_regardless_of_uptime() {
    let mut lab = with_update(5, canaries(false));
    lab.update_spec("web", true, force);
    lab.run_workers();
    lab.advance_time(5 * SECOND);
    lab.now += 3_600 * SECOND;
    let version = lab.world.service("web").unwrap().template_version;
    let canary = lab
        .live_tasks("web")
        .into_iter()
        .find(|t| t.template_version == version);
    lab.report(&canary.unwrap(), TaskState::Failed);
    lab.run_workers();
    assert_eq!(status(&lab).0, State::Paused);
    assert_eq!(new_tasks(&lab), 1, "the other canary runs on");
}

#[test]
fn update_is_not_held_if_all_tasks_are_canaries() {
    let mut lab = with_update(2, canaries(false));
    lab.update_spec("web", true, force);
    lab.run_workers();
    lab.advance_time(5 * SECOND);
    assert_eq!((new_tasks(&lab), status(&lab).0), (2, State::Completed));
}
