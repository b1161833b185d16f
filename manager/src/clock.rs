//! System clock, for code that does I/O. Pure modules get the time as an argument.

use std::time::{SystemTime, UNIX_EPOCH};

use skep_core::state::Nanos;

/// Returns the current Unix time; 0 for a clock before 1970.
pub fn now_ns() -> Nanos {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            Nanos::try_from(since.as_nanos()).unwrap_or(Nanos::MAX)
        })
}
