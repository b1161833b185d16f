//! Defaults for unset fields of a service, in nanoseconds. Same as Swarm's, where it has the field.

use crate::v1::{HealthCheck, ServiceSpec, UpdateConfig};

/// Time between a container's stop signal and its kill.
pub const STOP_GRACE_PERIOD_NS_DEFAULT: i64 = 10 * 1_000_000_000;
/// Initial restart backoff of a failed task.
pub const RESTART_DELAY_NS_DEFAULT: i64 = 5 * 1_000_000_000;
/// Maximum restart backoff of a task that keeps failing.
pub const RESTART_MAX_DELAY_NS_DEFAULT: i64 = 5 * 60 * 1_000_000_000;
/// Time for which an updated task is monitored for failure, if it has no health check.
pub const UPDATE_MONITOR_NS_DEFAULT: i64 = 5 * 1_000_000_000;
/// Progress deadline: maximum time for an updated task to start running.
pub const UPDATE_PROGRESS_DEADLINE_NS_DEFAULT: i64 = 10 * 60 * 1_000_000_000;

/// Maximum monitor period that is derived from a health check. Checks with many retries wait for a
/// slow start, and would keep an update open for hours.
const DERIVED_MONITOR_NS_MAX: i64 = 5 * 60 * 1_000_000_000;
/// Docker Engine's defaults for health checks: every 30 s, three retries.
const HEALTH_INTERVAL_NS_DEFAULT: i64 = 30 * 1_000_000_000;
const HEALTH_RETRIES_DEFAULT: i64 = 3;

impl HealthCheck {
    /// Returns the interval and the number of failed probes that make a container unhealthy; `None`
    /// if there is no check. Settings without a test apply to the image's test.
    pub fn interval_and_retries(&self) -> Option<(i64, i64)> {
        if *self == Self::default() || self.test.first().is_some_and(|kind| kind == "NONE") {
            return None;
        }
        let or = |value: i64, default: i64| if value > 0 { value } else { default };
        Some((
            or(self.interval_ns, HEALTH_INTERVAL_NS_DEFAULT),
            or(self.retries, HEALTH_RETRIES_DEFAULT),
        ))
    }
}

impl ServiceSpec {
    /// Returns the monitor period of an update or rollback with `config`. Unless that sets one, it
    /// outlasts the time in which the health check finds a container unhealthy.
    pub fn update_monitor_period_ns(&self, config: Option<&UpdateConfig>) -> i64 {
        let set = config.and_then(|config| config.monitor_ns);
        set.filter(|ns| *ns > 0).unwrap_or_else(|| {
            let probes = self
                .container()
                .and_then(|c| c.health.as_ref()?.interval_and_retries());
            let (interval_ns, retries) = probes.unwrap_or_default();
            interval_ns
                .saturating_mul(retries)
                .saturating_add(UPDATE_MONITOR_NS_DEFAULT)
                .min(DERIVED_MONITOR_NS_MAX)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    #[test]
    fn the_monitor_period_follows_the_health_check_unless_it_is_set() {
        for (test, interval, retries, set, expected) in [
            (None, 0, 0, None, 5),
            (Some("NONE"), 10, 3, None, 5),
            (Some("CMD"), 10, 2, None, 25),
            (Some("CMD"), 0, 0, None, 95),
            (None, 2, 0, None, 11),
            (Some("CMD"), 10, 2, Some(0), 25),
            (Some("CMD"), 10, 2, Some(1), 1),
            (Some("CMD"), 10, i64::MAX, None, 300),
            (Some("CMD"), 10, 100, Some(1_001), 1_001),
        ] {
            let mut spec = ServiceSpec::default();
            let task = spec.task.get_or_insert_default();
            task.container.get_or_insert_default().health = Some(HealthCheck {
                test: test.map(str::to_owned).into_iter().collect(),
                interval_ns: interval * SECOND,
                retries,
                ..HealthCheck::default()
            });
            let config = UpdateConfig {
                monitor_ns: set.map(|seconds: i64| seconds * SECOND),
                ..UpdateConfig::default()
            };
            assert_eq!(
                spec.update_monitor_period_ns(Some(&config)),
                expected * SECOND,
                "{spec:?}"
            );
        }
    }
}
