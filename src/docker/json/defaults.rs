//! Fills a service spec with defaults, for `insertDefaults`.

use skep_proto::defaults::{RESTART_DELAY_NS_DEFAULT, STOP_GRACE_PERIOD_NS_DEFAULT};
use skep_proto::v1::{ServiceSpec, UpdateConfig};

/// Fills in every default that Swarm fills in.
pub fn insert_spec_defaults(spec: &mut ServiceSpec) {
    let task = spec.task.get_or_insert_default();
    if let Some(container) = &mut task.container {
        container
            .stop_grace_period_ns
            .get_or_insert(STOP_GRACE_PERIOD_NS_DEFAULT);
        container.dns.get_or_insert_default();
    }
    task.resources.get_or_insert_default();
    task.restart
        .get_or_insert_default()
        .delay_ns
        .get_or_insert(RESTART_DELAY_NS_DEFAULT);
    task.placement.get_or_insert_default();
    let monitor_ns = spec.update_monitor_period_ns(None);
    for config in [&mut spec.update, &mut spec.rollback] {
        config
            .get_or_insert_with(|| UpdateConfig {
                parallelism: 1,
                ..UpdateConfig::default()
            })
            .monitor_ns
            .get_or_insert(monitor_ns);
    }
}
