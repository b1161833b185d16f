//! Bases of the percentages that scaling by load, and the figures about it, are given in.

pub use crate::compat::bases::*;
use crate::v1::{CompanionKind, ResourceRequirements, TaskSpec};

/// Returns the CPU time that 100% stand for, in billionths of one CPU: the
/// reservation, else the limit, else one CPU; and what is said of the task's sidecars.
pub fn cpu_utilization_baseline(task: Option<&TaskSpec>) -> i64 {
    let main = task.and_then(|task| container_cpus(task.resources.as_ref()));
    let main = main.unwrap_or(1_000_000_000);
    sidecar_resource_amounts(task, container_cpus).fold(main, i64::saturating_add)
}

/// Returns the memory that 100% stand for: the reservation, else the limit, of the task's main
/// container and of its sidecars.
pub fn memory_utilization_baseline(task: Option<&TaskSpec>) -> Option<i64> {
    let main = container_memory(task?.resources.as_ref())?;
    Some(sidecar_resource_amounts(task, container_memory).fold(main, i64::saturating_add))
}

fn sidecar_resource_amounts(
    task: Option<&TaskSpec>,
    amount: fn(Option<&ResourceRequirements>) -> Option<i64>,
) -> impl Iterator<Item = i64> {
    let companions = task.into_iter().flat_map(|task| &task.companions);
    let sidecars = companions.filter(|companion| companion.kind() == CompanionKind::Sidecar);
    sidecars.filter_map(move |companion| amount(companion.resources.as_ref()))
}

fn container_cpus(resources: Option<&ResourceRequirements>) -> Option<i64> {
    let reserved = resources?.reservations.map(|r| r.nano_cpus);
    first_positive_amount([reserved, resources?.limits.map(|l| l.nano_cpus)])
}

fn container_memory(resources: Option<&ResourceRequirements>) -> Option<i64> {
    let reserved = resources?.reservations.map(|r| r.memory_bytes);
    first_positive_amount([reserved, resources?.limits.map(|l| l.memory_bytes)])
}

fn first_positive_amount(amounts: [Option<i64>; 2]) -> Option<i64> {
    amounts.into_iter().flatten().find(|amount| *amount > 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{Companion, ResourceLimits, Resources};

    fn needs(reserved: i64, limit: i64) -> Option<ResourceRequirements> {
        Some(ResourceRequirements {
            reservations: Some(Resources {
                nano_cpus: reserved,
                memory_bytes: reserved,
            }),
            limits: Some(ResourceLimits {
                nano_cpus: limit,
                memory_bytes: limit,
                ..ResourceLimits::default()
            }),
        })
    }

    #[test]
    fn reservations_come_before_limits_and_init_containers_do_not_count() {
        let companion = |kind: CompanionKind, resources| Companion {
            kind: kind.into(),
            resources,
            ..Companion::default()
        };
        let mut task = TaskSpec {
            resources: needs(10, 100),
            companions: vec![
                companion(CompanionKind::Sidecar, needs(0, 5)),
                companion(CompanionKind::Init, needs(1000, 1000)),
            ],
            ..TaskSpec::default()
        };
        let bases = |task: &TaskSpec| {
            (
                cpu_utilization_baseline(Some(task)),
                memory_utilization_baseline(Some(task)),
            )
        };
        assert_eq!(bases(&task), (15, Some(15)));
        task.resources = None;
        assert_eq!(bases(&task), (1_000_000_005, None));
    }
}
