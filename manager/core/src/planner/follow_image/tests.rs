//! Tests when tags are looked up, and what a new digest does to the services that follow them.

use skep_proto::v1::{
    FailureAction, ScaleService, ServiceSpec, SteerUpdate, TaskState, UpdateConfig, UpdateService,
    steer_update::Action, update_status::State, write_request::Verb,
};

use super::*;
use crate::explain::explain;
use crate::planner::testing::{Lab, SECOND, restart_policy_mut};
use crate::testing::{create, service, spec};

const INTERVAL: Nanos = 600 * SECOND;

fn digest_of(number: u8) -> String {
    format!("sha256:{}", format!("{number:02x}").repeat(32))
}

fn follows(spec: &mut ServiceSpec, name: &str) {
    spec.follow_image_ns = INTERVAL;
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.image = format!("r.io/{name}:1@{}", digest_of(1));
}

/// Returns a swarm whose service `web` follows a tag, and runs its first digest.
fn running(with: impl FnOnce(&mut ServiceSpec)) -> Lab {
    let mut lab = Lab::new(2);
    lab.add_service("web", 2, |spec| {
        follows(spec, "web");
        restart_policy_mut(spec).delay_ns = Some(0);
        with(spec);
    });
    lab.run_workers();
    lab
}

fn found(number: u8) -> LookupResult {
    LookupResult::Found(ResolvedImage {
        pinned: format!("r.io/web:1@{}", digest_of(number)),
        ..ResolvedImage::default()
    })
}

fn tag(lab: &Lab) -> TrackedTag {
    tracked_tag(&lab.world.service("web").unwrap().clone()).unwrap()
}

/// Carries out what follows from an answer, and returns how many writes that were.
fn answer(lab: &mut Lab, answer: &LookupResult) -> usize {
    let tag = TrackedTag {
        image: "r.io/web:1".to_owned(),
        registry_auth: String::new(),
    };
    let writes = LookupSchedule::default().handle_result(&lab.world, &tag, answer, lab.now);
    let count = writes.len();
    for write in writes {
        lab.ok(Verb::FollowImage(write));
    }
    lab.decide();
    count
}

/// Lets an update or a rollback come to its end.
fn settle(lab: &mut Lab) {
    for _ in 0..4 {
        lab.run_workers();
        lab.advance_time(5 * SECOND);
    }
}

fn image(lab: &Lab) -> String {
    let service = lab.world.service("web").unwrap();
    current_digest(service).unwrap().to_owned()
}

fn state(lab: &Lab) -> Option<State> {
    let status = lab.world.service("web").unwrap().update_status.clone();
    status.map(|status| status.state())
}

fn explanation_text(lab: &Lab) -> String {
    explain(&lab.world, "web", lab.now)
        .unwrap()
        .notes
        .join("\n")
}

#[test]
fn tag_lookups_are_staggered() {
    let mut lab = Lab::new(1);
    for number in 0..200 {
        let name = format!("s{number}");
        let mut spec = spec(&name);
        follows(&mut spec, &name);
        lab.put(service(&name, spec, 1));
    }
    let mut tags = LookupSchedule::default();
    let mut asked = BTreeMap::<TrackedTag, usize>::new();
    let mut minutes = vec![0; 20];
    for second in (0..1_200).step_by(2) {
        let due = tags.take_due_lookups(&lab.world, lab.now + second * SECOND);
        assert!(due.len() <= BEGUN_MAX);
        minutes[usize::try_from(second / 60).unwrap()] += due.len();
        for inquiry in due {
            *asked.entry(inquiry.tag).or_default() += 1;
        }
    }
    assert_eq!(asked.len(), 200);
    assert!(asked.values().all(|times| (1..=3).contains(times)));
    assert!(
        minutes.iter().all(|all| (5..50).contains(all)),
        "{minutes:?}"
    );
}

#[test]
fn services_with_the_same_tag_share_a_look_up() {
    let mut lab = running(|_| {});
    let mut tags = LookupSchedule::default();
    assert!(
        tags.take_due_lookups(&lab.world, lab.now).is_empty(),
        "a new leader waits"
    );
    let now = lab.now + INTERVAL;
    assert_eq!(tags.take_due_lookups(&lab.world, now).len(), 1);
    for (name, auth) in [("twin", ""), ("other", "e30=")] {
        lab.add_service(name, 1, |spec| {
            follows(spec, "web");
            let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
            container.registry_auth = auth.to_owned();
        });
    }
    let due = tags.take_due_lookups(&lab.world, now);
    assert_eq!(due.len(), 1, "{due:?}");
    assert_eq!(due[0].tag.registry_auth, "e30=", "a new one is due at once");
    assert_eq!(due[0].known, [digest_of(1)].into());
    let writes = tags.handle_result(&lab.world, &tag(&lab), &found(2), now);
    let names: BTreeSet<_> = writes.iter().map(|write| write.service.as_str()).collect();
    assert_eq!(names, ["twin", "web"].into());
}

#[test]
fn new_digest_uses_the_service_update_config() {
    let mut lab = running(|spec| {
        spec.update = Some(UpdateConfig {
            parallelism: 1,
            ..UpdateConfig::default()
        });
    });
    assert_eq!(answer(&mut lab, &found(1)), 0, "it runs that one");
    assert_eq!(answer(&mut lab, &found(2)), 1);
    assert_eq!(state(&lab), Some(State::Updating));
    assert_eq!(image(&lab), digest_of(2));
    let version = lab.world.service("web").unwrap().template_version;
    let live = lab.live_tasks("web");
    let new = live.iter().filter(|task| task.template_version == version);
    assert_eq!(new.count(), 1, "one at a time");
    assert_eq!(answer(&mut lab, &found(3)), 0, "an update is under way");
    settle(&mut lab);
    assert_eq!(state(&lab), Some(State::Completed));
    assert!(explanation_text(&lab).contains("r.io/web:1 moved to sha256:020202020202"));
    assert_eq!(answer(&mut lab, &found(3)), 1);
}

#[test]
fn failing_image_is_rolled_back_and_not_retried() {
    // Without an operator who could resume the update, a pause is a rollback.
    for action in [FailureAction::Pause, FailureAction::Rollback] {
        let mut lab = running(|spec| {
            spec.update = Some(UpdateConfig {
                parallelism: 0,
                failure_action: action.into(),
                ..UpdateConfig::default()
            });
        });
        answer(&mut lab, &found(2));
        lab.run_workers();
        lab.report(&lab.live_tasks("web")[0].clone(), TaskState::Failed);
        lab.decide();
        assert_eq!(state(&lab), Some(State::RollbackStarted), "{action:?}");
        assert_eq!(image(&lab), digest_of(1));
        settle(&mut lab);
        assert_eq!(state(&lab), Some(State::RollbackCompleted));
        assert_eq!(answer(&mut lab, &found(2)), 0, "it was tried");
        let told = explanation_text(&lab);
        assert!(
            told.contains("will not be retried until the tag moves again"),
            "{told}"
        );
        let last = lab.world.service("web").unwrap().followed_image.clone();
        assert!(last.unwrap().failure.contains("failed"));

        update(&mut lab, relabel);
        assert_eq!(answer(&mut lab, &found(2)), 0, "it would fail again");
        update(&mut lab, set_variable);
        assert_eq!(answer(&mut lab, &found(2)), 1, "it may run now");
    }
}

/// Updates the service as an operator, and lets the update finish.
fn update(lab: &mut Lab, edit: impl FnOnce(&mut ServiceSpec)) {
    let service = lab.world.service("web").unwrap().clone();
    let mut spec = service.spec.clone().unwrap();
    edit(&mut spec);
    lab.ok(Verb::UpdateService(UpdateService {
        service: "web".to_owned(),
        version: service.meta().version,
        spec: Some(spec),
        ..UpdateService::default()
    }));
    settle(lab);
}

fn relabel(spec: &mut ServiceSpec) {
    spec.labels.insert("a".to_owned(), "b".to_owned());
}

fn set_variable(spec: &mut ServiceSpec) {
    let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
    container.env.push("A=b".to_owned());
}

#[test]
fn manually_downgraded_image_is_not_reapplied() {
    let mut lab = running(|_| {});
    answer(&mut lab, &found(2));
    settle(&mut lab);
    update(&mut lab, |spec| {
        let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
        container.image = format!("r.io/web:1@{}", digest_of(1));
    });
    assert_eq!(answer(&mut lab, &found(2)), 0);
    assert_eq!(answer(&mut lab, &found(3)), 1);
}

#[test]
fn manual_image_rollback_is_permanent() {
    let mut lab = running(|spec| {
        spec.update = Some(UpdateConfig {
            parallelism: 1,
            canary: 1,
            ..UpdateConfig::default()
        });
    });
    answer(&mut lab, &found(2));
    lab.run_workers();
    lab.advance_time(5 * SECOND);
    assert_eq!(state(&lab), Some(State::Canary));
    assert_eq!(answer(&mut lab, &found(3)), 0, "canaries are left alone");
    lab.ok(Verb::SteerUpdate(SteerUpdate {
        service: "web".to_owned(),
        action: Action::Abort.into(),
    }));
    settle(&mut lab);
    assert_eq!(state(&lab), Some(State::RollbackCompleted));
    assert_eq!(answer(&mut lab, &found(2)), 0);
    update(&mut lab, relabel);
    assert_eq!(answer(&mut lab, &found(2)), 0);
    update(&mut lab, |spec| {
        spec.update.as_mut().unwrap().canary = 0;
        set_variable(spec);
    });
    assert_eq!(answer(&mut lab, &found(2)), 0);
    assert_eq!(answer(&mut lab, &found(3)), 1);
}

#[test]
fn manually_deployed_then_reverted_image_is_skipped() {
    // The update fails, is rolled back by its operator, or changes more than the image.
    for (fails, other) in [(true, false), (false, false), (false, true)] {
        let mut lab = running(|spec| {
            spec.update = Some(UpdateConfig {
                parallelism: 0,
                failure_action: FailureAction::Rollback.into(),
                ..UpdateConfig::default()
            });
        });
        let service = lab.world.service("web").unwrap().clone();
        let update = |service: &Service, spec: Option<ServiceSpec>| {
            Verb::UpdateService(UpdateService {
                service: "web".to_owned(),
                version: service.meta().version,
                rollback: spec.is_none(),
                spec,
                ..UpdateService::default()
            })
        };
        let mut spec = service.spec.clone().unwrap();
        let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
        container.image = format!("r.io/web:1@{}", digest_of(2));
        if other {
            container.env.push("A=b".to_owned());
        }
        lab.ok(update(&service, Some(spec)));
        lab.decide();
        if fails {
            lab.run_workers();
            lab.report(&lab.live_tasks("web")[0].clone(), TaskState::Failed);
            lab.decide();
        } else {
            settle(&mut lab);
            assert_eq!(state(&lab), Some(State::Completed));
            let service = lab.world.service("web").unwrap().clone();
            lab.ok(update(&service, None));
        }
        settle(&mut lab);
        assert_eq!(state(&lab), Some(State::RollbackCompleted));
        assert_eq!(image(&lab), digest_of(1));
        assert_eq!(answer(&mut lab, &found(2)), 0, "it was taken back");
        let told = explanation_text(&lab);
        assert!(told.contains("an update to sha256:0202"), "{told}");
        assert_eq!(answer(&mut lab, &found(3)), 1);
    }
}

#[test]
fn rollback_with_same_image_rejects_no_digest() {
    let mut lab = running(|_| {});
    answer(&mut lab, &found(2));
    settle(&mut lab);
    lab.ok(Verb::ScaleService(ScaleService {
        service: "web".to_owned(),
        replicas: 3,
    }));
    settle(&mut lab);
    let version = lab.world.service("web").unwrap().meta().version;
    lab.ok(Verb::UpdateService(UpdateService {
        service: "web".to_owned(),
        version,
        rollback: true,
        ..UpdateService::default()
    }));
    assert_eq!(image(&lab), digest_of(2));
    let last = lab.world.service("web").unwrap().followed_image.clone();
    assert_eq!(last.unwrap().failure, "");
}

#[test]
fn failed_manual_update_still_pauses() {
    let mut lab = running(|_| {});
    answer(&mut lab, &found(2));
    settle(&mut lab);
    assert_eq!(state(&lab), Some(State::Completed));
    lab.update_spec("web", true, |spec| {
        spec.task.as_mut().unwrap().force_update += 1;
    });
    lab.run_workers();
    let version = lab.world.service("web").unwrap().template_version;
    let live = lab.live_tasks("web");
    let new = live.iter().find(|task| task.template_version == version);
    lab.report(new.unwrap(), TaskState::Failed);
    lab.decide();
    assert_eq!(state(&lab), Some(State::Paused));
    assert_eq!(answer(&mut lab, &found(3)), 0, "it waits for its operator");
}

#[test]
fn unresponsive_registry_is_recorded_once() {
    let mut lab = running(|_| {});
    let lost = |port| LookupResult::Failed(format!("127.0.0.1:{port} refused"));
    assert_eq!(answer(&mut lab, &lost(40_001)), 1);
    assert_eq!(answer(&mut lab, &lost(40_002)), 0, "the same error");
    assert!(
        explanation_text(&lab).contains("refused; the current image is kept"),
        "{}",
        explanation_text(&lab)
    );
    assert_eq!(image(&lab), digest_of(1));
    assert_eq!(answer(&mut lab, &found(1)), 1, "it answers again");
    assert_eq!(lab.world.service("web").unwrap().followed_image, None);
    assert_eq!(answer(&mut lab, &found(1)), 0);
}

#[test]
fn rate_limit_applies_to_the_whole_registry() {
    let mut lab = running(|_| {});
    let mut tags = LookupSchedule::default();
    tags.take_due_lookups(&lab.world, lab.now);
    let now = lab.now + INTERVAL;
    assert_eq!(tags.take_due_lookups(&lab.world, now).len(), 1);
    let limited = LookupResult::Limited("too many requests".to_owned(), Some(2 * INTERVAL));
    assert_eq!(
        tags.handle_result(&lab.world, &tag(&lab), &limited, now)
            .len(),
        1
    );
    lab.add_service("other", 1, |spec| follows(spec, "other"));
    assert!(tags.take_due_lookups(&lab.world, now + INTERVAL).is_empty());
    let next_at = tags.next_at;
    assert_eq!(next_at, now + 2 * INTERVAL, "nothing is read before");
    assert_eq!(
        tags.take_due_lookups(&lab.world, now + 2 * INTERVAL).len(),
        2
    );
}

#[test]
fn stopped_service_does_not_follow_its_tag() {
    let mut lab = running(|_| {});
    lab.set_stopped("web", true);
    assert_eq!(answer(&mut lab, &found(2)), 0);
    assert!(
        LookupSchedule::default()
            .take_due_lookups(&lab.world, lab.now)
            .is_empty()
    );
}

#[test]
fn unfollowable_input_is_rejected() {
    let mut lab = Lab::new(1);
    let mut refused = |edit: fn(&mut ServiceSpec)| {
        let mut spec = spec("web");
        follows(&mut spec, "web");
        edit(&mut spec);
        let error = lab.err(create(spec));
        assert_eq!(error.field, "follow_image_ns");
        error.message
    };
    refused(|spec| spec.follow_image_ns = SECOND);
    let why = refused(|spec| {
        let container = spec.task.as_mut().unwrap().container.as_mut().unwrap();
        container.image = format!("r.io/web@{}", digest_of(1));
    });
    assert!(why.contains("no tag to follow"), "{why}");
    let mut built = spec("web");
    built.follow_image_ns = INTERVAL;
    let container = built.task.as_mut().unwrap().container.as_mut().unwrap();
    container.image_id = digest_of(1);
    let warnings = lab.ok(create(built)).warnings;
    assert!(warnings[0].contains("manager's engine"), "{warnings:?}");
}
