//! Clocks in nanoseconds, the unit of all messages.

use std::time::{Duration, UNIX_EPOCH};

use nix::sys::time::TimeValLike;
use nix::time::ClockId;

/// Returns Unix nanoseconds; 0 for a clock before 1970.
pub fn now_ns() -> i64 {
    let since_epoch = UNIX_EPOCH.elapsed().unwrap_or_default();
    i64::try_from(since_epoch.as_nanos()).unwrap_or(0)
}

/// Converts a time span of a message; a negative one counts as zero.
pub fn duration_from_ns(ns: i64) -> Duration {
    Duration::from_nanos(ns.max(0).unsigned_abs())
}

/// Returns the time since the host booted. It is never set, and goes on while the host is suspended.
pub fn uptime_ns() -> i64 {
    let uptime = ClockId::CLOCK_BOOTTIME.now();
    uptime.map_or(0, |uptime| uptime.num_nanoseconds())
}
