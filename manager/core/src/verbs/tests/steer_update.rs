//! Tests an operator's control over a rolling update.

use skep_proto::v1::steer_update::Action;
use skep_proto::v1::update_status::State;

use super::*;

fn steer(swarm: &mut Swarm, action: Action) -> Result<WriteResponse> {
    swarm.run(Verb::SteerUpdate(SteerUpdate {
        service: "web".to_owned(),
        action: action.into(),
    }))
}

fn image(name: &str) -> ServiceSpec {
    container(|c| c.image = name.to_owned())
}

fn update(swarm: &mut Swarm, spec: ServiceSpec) {
    let version = swarm.service("web").meta().version;
    swarm.ok(Verb::UpdateService(UpdateService {
        service: "web".to_owned(),
        version,
        spec: Some(spec),
        ..UpdateService::default()
    }));
}

/// Returns a swarm with an update from `alpine:3` to `alpine:4` in the given state.
fn updating(state: State) -> Swarm {
    let mut swarm = Swarm::founded();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(image("alpine:3")),
    }));
    update(&mut swarm, image("alpine:4"));
    let mut service = swarm.service("web");
    service.update_status = Some(UpdateStatus {
        state: state.into(),
        started_at_ns: 7,
        slots: 3,
        failures: 2,
        failed_task: "t".to_owned(),
        ..UpdateStatus::default()
    });
    swarm.put(service);
    swarm
}

fn status(swarm: &Swarm) -> UpdateStatus {
    swarm.service("web").update_status.unwrap()
}

#[test]
fn each_action_is_valid_only_in_certain_states() {
    use Action::{Abort, Pause, Promote, Resume};
    let states = [
        State::Updating,
        State::Paused,
        State::Canary,
        State::Completed,
        State::RollbackStarted,
        State::RollbackPaused,
        State::RollbackCompleted,
    ];
    for (action, ends) in [
        (
            Pause,
            [
                Some(State::Paused),
                Some(State::Paused),
                None,
                None,
                Some(State::RollbackPaused),
                Some(State::RollbackPaused),
                None,
            ],
        ),
        (
            Resume,
            [
                Some(State::Updating),
                Some(State::Updating),
                None,
                None,
                Some(State::RollbackStarted),
                Some(State::RollbackStarted),
                None,
            ],
        ),
        (
            Promote,
            [
                Some(State::Updating),
                None,
                Some(State::Updating),
                None,
                None,
                None,
                None,
            ],
        ),
        (
            Abort,
            [
                Some(State::RollbackStarted),
                Some(State::RollbackStarted),
                Some(State::RollbackStarted),
                None,
                Some(State::RollbackStarted),
                None,
                None,
            ],
        ),
    ] {
        for (state, end) in states.into_iter().zip(ends) {
            let mut swarm = updating(state);
            let said = steer(&mut swarm, action);
            match end {
                Some(end) => assert_eq!(status(&swarm).state(), end, "{action:?} {state:?}"),
                None => {
                    let error = said.unwrap_err();
                    assert!(error.message.contains("service web"), "{error}");
                    assert_eq!(status(&swarm).state(), state, "{action:?} {state:?}");
                }
            }
        }
    }
}

#[test]
fn resume_resets_failures_only_after_a_failure_pause() {
    let mut swarm = updating(State::Updating);
    steer(&mut swarm, Action::Pause).unwrap();
    assert!(status(&swarm).by_operator);
    steer(&mut swarm, Action::Resume).unwrap();
    let resumed = status(&swarm);
    assert_eq!((resumed.failures, resumed.by_operator), (2, false));
    assert_eq!((resumed.started_at_ns, resumed.slots), (7, 3));
    let mut swarm = updating(State::Paused);
    steer(&mut swarm, Action::Resume).unwrap();
    assert_eq!(status(&swarm).failures, 0);
}

#[test]
fn abort_restores_the_previous_spec() {
    let mut swarm = updating(State::Canary);
    // Makes a change during the update that replaces no task.
    let mut spec = image("alpine:4");
    spec.labels.insert("a".to_owned(), "b".to_owned());
    update(&mut swarm, spec);
    assert_eq!(status(&swarm).state(), State::Canary, "it goes on");
    steer(&mut swarm, Action::Abort).unwrap();
    let service = swarm.service("web");
    let image =
        |spec: &Option<ServiceSpec>| spec.as_ref().unwrap().container().unwrap().image.clone();
    assert_eq!(image(&service.spec), "alpine:3");
    assert_eq!(image(&service.previous_spec), "alpine:4");
    assert_eq!(status(&swarm).message, "update aborted");
}

#[test]
fn identical_update_resumes_paused_but_not_active_update() {
    let mut swarm = updating(State::Paused);
    update(&mut swarm, image("alpine:4"));
    assert_eq!(status(&swarm).state(), State::Updating);
    let mut swarm = updating(State::Canary);
    let before = swarm.service("web");
    update(&mut swarm, image("alpine:4"));
    assert_eq!(swarm.service("web"), before);
    update(&mut swarm, image("alpine:5"));
    assert_eq!(swarm.service("web").update_status, None, "another update");
}

#[test]
fn steering_requires_an_update_in_progress() {
    let mut swarm = Swarm::founded();
    swarm.ok(Verb::CreateService(CreateService {
        spec: Some(image("alpine:3")),
    }));
    for action in [
        Action::Pause,
        Action::Resume,
        Action::Promote,
        Action::Abort,
    ] {
        let error = steer(&mut swarm, action).unwrap_err();
        assert!(error.message.contains("no update in progress"), "{error}");
    }
    assert!(
        swarm
            .run(Verb::SteerUpdate(SteerUpdate {
                service: "web".to_owned(),
                action: 9,
            }))
            .is_err()
    );
}
