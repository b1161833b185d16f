//! System clock, for code that does I/O. Pure modules get the time as an argument.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use skep_core::state::Nanos;

/// Returns the current Unix time; 0 for a clock before 1970.
pub fn now_ns() -> Nanos {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, to_nanos)
}

/// Converts to nanoseconds, saturating.
pub fn to_nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// Converts from nanoseconds; a negative number gives zero.
pub fn to_duration(ns: Nanos) -> Duration {
    Duration::from_nanos(u64::try_from(ns).unwrap_or(0))
}
