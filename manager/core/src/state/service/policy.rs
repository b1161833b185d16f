//! Rules for resources, restart policy and log driver of a task.

use skep_proto::v1::{
    LogDriver, ResourceLimits, ResourceRequirements, RestartCondition, RestartPolicy, TaskSpec,
};
use skep_proto::{Error, Result, human};

use super::placement::{validate, validate_generic_resources};
use super::rollout;
use crate::state::check;

const NANO_CPUS_MIN: i64 = 1_000_000;
/// Maximum CPUs of a task: a million, so that sums over a whole swarm cannot overflow.
const NANO_CPUS_MAX: i64 = 1_000_000 * 1_000_000_000;
const MEMORY_BYTES_MIN: i64 = 4 << 20;
/// Maximum memory of a task, in bytes: 1 PiB.
const MEMORY_BYTES_MAX: i64 = 1 << 50;
/// Linux's maximum number of processes.
const PIDS_MAX: i64 = 1 << 22;
/// Maximum restart attempts, because a task record stores the time of each.
const RESTART_ATTEMPTS_MAX: u64 = 10_000;

pub(super) fn validate_task(
    task: &TaskSpec,
    global: bool,
    warnings: &mut Vec<String>,
) -> Result<()> {
    if let Some(wanted) = &task.resources {
        validate_resources("task.resources", wanted, warnings)?;
    }
    if let Some(policy) = &task.restart {
        validate_restart("task.restart", policy)?;
    }
    if let Some(wanted) = &task.placement {
        validate("task.placement", wanted, global, warnings)?;
    }
    validate_generic_resources(task)?;
    if let Some(driver) = &task.log_driver {
        validate_log_driver("task.log_driver", driver)?;
    }
    Ok(())
}

/// Validates a log driver with its options, of a task or of the swarm.
pub fn validate_log_driver(field: &str, driver: &LogDriver) -> Result<()> {
    let name = format!("{field}.name");
    if driver.name.is_empty() {
        if driver.options.is_empty() {
            return Ok(());
        }
        return Err(Error::invalid(name, "is required when log options are set")
            .hint("specify the driver that the options are for"));
    }
    check::check_no_whitespace(&name, &driver.name)?;
    check::check_label_keys(&format!("{field}.options"), &driver.options)
}

/// Validates the resources of one container.
pub(super) fn validate_resources(
    field: &str,
    wanted: &ResourceRequirements,
    warnings: &mut Vec<String>,
) -> Result<()> {
    let mut limit = (0, 0);
    if let Some(limits) = &wanted.limits {
        validate_cpus(&format!("{field}.limits.nano_cpus"), limits.nano_cpus)?;
        validate_memory(&format!("{field}.limits.memory_bytes"), limits.memory_bytes)?;
        if !(0..=PIDS_MAX).contains(&limits.pids) {
            let message = format!(
                "{} is not between 0 (no limit) and {PIDS_MAX}, the kernel's limit",
                limits.pids
            );
            return Err(Error::invalid(format!("{field}.limits.pids"), message));
        }
        validate_swap(&format!("{field}.limits"), limits)?;
        limit = (limits.nano_cpus, limits.memory_bytes);
    }
    let Some(reserved) = &wanted.reservations else {
        return Ok(());
    };
    let at = format!("{field}.reservations");
    validate_cpus(&format!("{at}.nano_cpus"), reserved.nano_cpus)?;
    validate_memory(&format!("{at}.memory_bytes"), reserved.memory_bytes)?;
    for (name, reserved, limit) in [
        ("nano_cpus", reserved.nano_cpus, limit.0),
        ("memory_bytes", reserved.memory_bytes, limit.1),
    ] {
        if limit != 0 && reserved > limit {
            warnings.push(format!(
                "{field}.reservations.{name} is above {field}.limits.{name}: tasks reserve more \
                 than they can use"
            ));
        }
    }
    Ok(())
}

/// Checks the swap limit, which needs a memory limit because swap is granted on top of it.
fn validate_swap(field: &str, limits: &ResourceLimits) -> Result<()> {
    let at = format!("{field}.swap_bytes");
    if let Some(bytes) = limits.swap_bytes {
        if !(-1..=MEMORY_BYTES_MAX).contains(&bytes) {
            let message = format!("must be between 0 and 1PiB (or -1 for no limit), got {bytes}");
            return Err(Error::invalid(at, message));
        }
        if limits.memory_bytes == 0 {
            return Err(check::incompatible_field_error(
                &at,
                &format!("{field}.memory_bytes"),
                "requires a memory limit",
            ));
        }
    }
    match limits.swappiness {
        Some(share) if !(0..=100).contains(&share) => Err(Error::invalid(
            format!("{field}.swappiness"),
            format!("{share} is not between 0 and 100"),
        )),
        _ => Ok(()),
    }
}

fn validate_cpus(field: &str, value: i64) -> Result<()> {
    if value == 0 || (NANO_CPUS_MIN..=NANO_CPUS_MAX).contains(&value) {
        return Ok(());
    }
    let at_least = if value > 0 && value < NANO_CPUS_MIN {
        "Must be at least 0.001"
    } else {
        "Must be between 0.001 and 1000000"
    };
    let message = format!("invalid cpu value {}: {at_least}", human::cpus(value));
    Err(Error::invalid(field, message))
}

fn validate_memory(field: &str, value: i64) -> Result<()> {
    if value == 0 || (MEMORY_BYTES_MIN..=MEMORY_BYTES_MAX).contains(&value) {
        return Ok(());
    }
    let range = if value > MEMORY_BYTES_MAX {
        "Must be at most 1PiB"
    } else {
        "Must be at least 4MiB"
    };
    let message = format!("invalid memory value {value}: {range}");
    Err(Error::invalid(field, message))
}

fn validate_restart(field: &str, policy: &RestartPolicy) -> Result<()> {
    check::parse_enum::<RestartCondition>(&format!("{field}.condition"), policy.condition)?;
    check::check_duration(&format!("{field}.delay_ns"), policy.delay_ns.unwrap_or(0))?;
    check::check_duration(&format!("{field}.window_ns"), policy.window_ns)?;
    rollout::validate_restart_delays(field, policy)?;
    let at = format!("{field}.max_attempts");
    check::check_at_most(&at, policy.max_attempts, RESTART_ATTEMPTS_MAX)
        .map_err(|error| error.hint("0 means no limit"))
}
