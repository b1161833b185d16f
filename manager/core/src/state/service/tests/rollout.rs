//! Tests the rules for updates, rollbacks, restart delays and draining, and the warnings
//! about conflicting settings.

use skep_proto::v1::{PortMode, UpdateOrder};

use super::*;

const SECOND: i64 = 1_000_000_000;

fn warned(spec: &ServiceSpec) -> Vec<String> {
    validate(spec).unwrap()
}

fn start_first() -> UpdateConfig {
    UpdateConfig {
        order: UpdateOrder::StartFirst.into(),
        ..UpdateConfig::default()
    }
}

#[test]
fn deadlines_and_delays_are_in_range() {
    for ns in [-1, i64::MAX] {
        refused(
            update(UpdateConfig {
                progress_deadline_ns: Some(ns),
                ..UpdateConfig::default()
            }),
            "update.progress_deadline_ns",
        );
        refused(
            restart(RestartPolicy {
                delay_ns: Some(0),
                max_delay_ns: Some(ns),
                ..RestartPolicy::default()
            }),
            "task.restart.max_delay_ns",
        );
        refused(
            task(|t| t.container.get_or_insert_default().drain_period_ns = ns),
            "task.container.drain_period_ns",
        );
    }
    refused(
        task(|t| t.container.get_or_insert_default().drain_period_ns = 3_601 * SECOND),
        "task.container.drain_period_ns",
    );
}

#[test]
fn max_delay_below_delay_error_names_both() {
    for delay_ns in [None, Some(2 * SECOND)] {
        let spec = restart(RestartPolicy {
            delay_ns,
            max_delay_ns: Some(SECOND),
            ..RestartPolicy::default()
        });
        let error = validate(&spec).unwrap_err();
        assert_eq!(error.field, "task.restart.max_delay_ns");
        assert!(error.message.contains("task.restart.delay_ns"), "{error}");
    }
}

#[test]
fn a_rollback_has_no_canaries() {
    for (config, field) in [
        (
            UpdateConfig {
                canary: 1,
                ..UpdateConfig::default()
            },
            "rollback.canary",
        ),
        (
            UpdateConfig {
                auto_promote: true,
                ..UpdateConfig::default()
            },
            "rollback.auto_promote",
        ),
    ] {
        let spec = ServiceSpec {
            rollback: Some(config),
            ..update(UpdateConfig::default())
        };
        refused(spec, field);
    }
}

#[test]
fn monitor_shorter_than_health_check_warns() {
    let with = |monitor: i64| ServiceSpec {
        update: Some(UpdateConfig {
            monitor_ns: Some(monitor),
            ..UpdateConfig::default()
        }),
        ..health(&["CMD", "true"], 10 * SECOND, 3)
    };
    let warnings = warned(&with(29 * SECOND));
    assert!(warnings[0].contains("takes 30 s"), "{warnings:?}");
    assert!(warnings[0].contains("use at least 31s"), "{warnings:?}");
    assert_eq!(warned(&with(30 * SECOND)), Vec::<String>::new());
    assert_eq!(
        warned(&health(&["NONE"], 10 * SECOND, 3)),
        Vec::<String>::new()
    );
    assert_eq!(warned(&with(0)), Vec::<String>::new(), "0 is unset");
    assert_eq!(
        warned(&health(&["CMD", "true"], 0, 0)),
        Vec::<String>::new(),
        "an unset period follows the check"
    );
}

#[test]
fn start_first_without_capacity_for_two_warns() {
    let mode = PortMode::Host.into();
    for (published, expected) in [(80, 1), (0, 0)] {
        let spec = ServiceSpec {
            update: Some(start_first()),
            ..ports(&[(80, published, mode)])
        };
        assert_eq!(warned(&spec).len(), expected, "{published}");
        let stop_first = ServiceSpec {
            update: None,
            ..spec
        };
        assert!(warned(&stop_first).is_empty());
    }
    let most = ServiceSpec {
        update: Some(start_first()),
        ..task(|t| t.placement.get_or_insert_default().max_replicas = 1)
    };
    assert!(warned(&most)[0].contains("max_replicas"));
}
