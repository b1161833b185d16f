//! The host's uptime. The wall clock is in `skep_proto::clock`.

use nix::sys::time::TimeValLike;
use nix::time::ClockId;

/// Returns the time since the host booted. It is never set, and goes on while the host is suspended.
pub fn uptime_ns() -> i64 {
    let uptime = ClockId::CLOCK_BOOTTIME.now();
    uptime.map_or(0, |uptime| uptime.num_nanoseconds())
}
