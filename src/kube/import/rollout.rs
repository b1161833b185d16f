//! Rollout strategies and the availability that they require.

use skep_compose::import::specs::batched_update_config;
use skep_compose::import::units;
use skep_proto::defaults::UPDATE_MONITOR_NS_DEFAULT;
use skep_proto::v1::{UpdateConfig, UpdateOrder};

use super::types::WorkloadSpec;

/// Default progress deadline of a rollout, seconds; Skep's is the same.
const PROGRESS_DEADLINE: i64 = 600;

/// Returns the update policy for a workload of this kind; `None` for one task at a time, the
/// default.
pub fn convert_rollout(kind: &str, spec: &WorkloadSpec) -> Option<UpdateConfig> {
    let mut update = match kind {
        "Deployment" => deployment_rollout(spec),
        "DaemonSet" => {
            let most = spec.update_strategy.rolling_update.max_unavailable.as_ref();
            batched_update_config(most.and_then(|m| m.parse().ok()).unwrap_or(1).max(1))
        }
        _ => batched_update_config(1),
    };
    if *spec.min_ready_seconds > 0 {
        update.delay_ns = units::seconds_to_ns(*spec.min_ready_seconds);
        // A pod that fails within that time has not become available. Updates never watch for less than they
        // do by default, because pods that fail a moment later would go unnoticed.
        update.monitor_ns = Some(update.delay_ns.max(UPDATE_MONITOR_NS_DEFAULT));
    }
    let deadline = spec
        .progress_deadline_seconds
        .filter(|s| *s != PROGRESS_DEADLINE);
    update.progress_deadline_ns = deadline.map(units::seconds_to_ns);
    (update != batched_update_config(1)).then_some(update)
}

fn deployment_rollout(spec: &WorkloadSpec) -> UpdateConfig {
    if *spec.strategy.kind == *"Recreate" {
        return batched_update_config(0);
    }
    let replicas = spec.replicas.unwrap_or(1);
    let rolling = &spec.strategy.rolling_update;
    let surge = rolling.max_surge.as_deref().unwrap_or("25%");
    let unavailable = rolling.max_unavailable.as_deref().unwrap_or("25%");
    let more = resolve_int_or_percent(surge, replicas, true);
    let less = resolve_int_or_percent(unavailable, replicas, false);
    // With start-first, two tasks would use one volume at once, which corrupts a database.
    let mut volumes = spec.template.spec.volumes.iter();
    let has_volumes = volumes.any(|v| v.persistent_volume_claim.is_some());
    if more > 0 && !has_volumes {
        UpdateConfig {
            order: UpdateOrder::StartFirst.into(),
            ..batched_update_config(more)
        }
    } else {
        batched_update_config(less.max(1))
    }
}

/// Resolves an absolute number or a percentage of `all`.
pub fn resolve_int_or_percent(word: &str, all: u64, round_up: bool) -> u64 {
    let Some(percent) = word.strip_suffix('%') else {
        return word.parse().unwrap_or(0);
    };
    let percent: u64 = percent.trim().parse().unwrap_or(0);
    let hundredths = all.saturating_mul(percent);
    if round_up {
        hundredths.div_ceil(100)
    } else {
        hundredths / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amount_is_a_count_or_a_percentage() {
        assert_eq!(resolve_int_or_percent("3", 10, true), 3);
        assert_eq!(
            (
                resolve_int_or_percent("25%", 10, true),
                resolve_int_or_percent("25%", 10, false)
            ),
            (3, 2)
        );
        assert_eq!(
            (
                resolve_int_or_percent("x", 10, true),
                resolve_int_or_percent("", 10, true)
            ),
            (0, 0)
        );
        assert_eq!(
            resolve_int_or_percent("18446744073709551615%", u64::MAX, true),
            u64::MAX.div_ceil(100)
        );
    }
}
