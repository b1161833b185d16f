//! Time in nanoseconds, the unit of all messages.

use std::time::Duration;

/// Returns the current Unix time; 0 for a clock before 1970. Only for code that does I/O: pure
/// modules get the time as an argument.
#[cfg(feature = "transport")]
pub fn now_ns() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, to_nanos)
}

/// Converts to nanoseconds, saturating.
pub fn to_nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Converts from nanoseconds; a negative number gives zero.
pub fn to_duration(ns: i64) -> Duration {
    Duration::from_nanos(u64::try_from(ns).unwrap_or(0))
}
