//! Tests the rules for moving tasks.

use skep_proto::v1::{DisconnectPolicy, ReplicatedJob, UpdateOrder, WhenBack};

use super::*;

fn with(edit: impl FnOnce(&mut ServiceSpec)) -> ServiceSpec {
    let mut spec = spec("web");
    edit(&mut spec);
    spec
}

fn start_first(spec: &mut ServiceSpec) {
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst.into(),
        ..UpdateConfig::default()
    });
}

fn policy(policy: DisconnectPolicy) -> ServiceSpec {
    with(|s| s.disconnect = Some(policy))
}

#[test]
fn budget_is_range_checked_and_needs_replicas() {
    let most = REPLICAS_MAX + 1;
    refused(with(|s| s.max_unavailable = Some(most)), "max_unavailable");
    let global = with(|s| {
        s.mode = Some(Mode::Global(Global {}));
        s.max_unavailable = Some(1);
    });
    refused(global, "max_unavailable");
    let job = with(|s| {
        s.mode = Some(Mode::ReplicatedJob(ReplicatedJob::default()));
        s.max_unavailable = Some(1);
    });
    refused(job, "max_unavailable");
    refused(with(|s| s.max_unavailable = Some(0)), "max_unavailable");
    let first = with(|s| {
        start_first(s);
        s.max_unavailable = Some(0);
    });
    assert_eq!(validate(&first), Ok(Vec::new()));
    for most in [1, REPLICAS_MAX] {
        let spec = with(|s| s.max_unavailable = Some(most));
        assert_eq!(validate(&spec), Ok(Vec::new()));
    }
}

#[test]
fn conflict_error_names_both_fields() {
    let error = validate(&with(|s| s.max_unavailable = Some(0))).unwrap_err();
    assert!(error.message.contains("update.order"), "{error:?}");
    let error = validate(&policy(DisconnectPolicy {
        replace_after_ns: Some(1),
        never_replace: true,
        ..DisconnectPolicy::default()
    }))
    .unwrap_err();
    assert_eq!(error.field, "disconnect.replace_after_ns");
    assert!(error.message.contains("disconnect.never_replace"));
}

#[test]
fn disconnect_policy_is_validated_and_needs_replicas() {
    let none = DisconnectPolicy::default();
    for after in [-1, i64::MAX] {
        let spec = policy(DisconnectPolicy {
            replace_after_ns: Some(after),
            ..none
        });
        refused(spec, "disconnect.replace_after_ns");
    }
    let spec = policy(DisconnectPolicy {
        when_back: 7,
        ..none
    });
    refused(spec, "disconnect.when_back");
    let global = with(|s| {
        s.mode = Some(Mode::Global(Global {}));
        s.disconnect = Some(none);
    });
    refused(global, "disconnect");
    for who in [WhenBack::KeepOld, WhenBack::KeepNew] {
        let spec = policy(DisconnectPolicy {
            replace_after_ns: Some(300_000_000_000),
            when_back: who.into(),
            ..none
        });
        assert_eq!(validate(&spec), Ok(Vec::new()));
    }
}
