//! Decides whether the engine is out of disk space, from the free space and from its errors.

use std::time::Duration;

use tokio::time::Instant;

use crate::runtime::RuntimeError;

/// Free space below which the disk is full. It has to be twice as much to end that.
const FREE_MIN: u64 = 8 << 20;
/// Free space above which an error about space is the task's own, such as an image that is too large.
const FREE_AMPLE: u64 = 1 << 30;
/// Time for which the disk counts as full after an error about space.
const ERROR_VALID: Duration = Duration::from_secs(30);

/// Whether the engine's error is ENOSPC.
pub fn is_out_of_space(error: &RuntimeError) -> bool {
    let text = error.to_string().to_lowercase();
    text.contains("no space left on device")
}

/// Whether a disk with this free space, if that is known, explains an error about space.
pub fn is_low_on_space(free_bytes: Option<u64>) -> bool {
    free_bytes.is_none_or(|free| free < FREE_AMPLE)
}

/// Whether the disk is full. `failed_at`: when a task last failed to start for lack of space.
pub fn is_disk_full(was_full: bool, free_bytes: Option<u64>, failed_at: Option<Instant>) -> bool {
    let least = if was_full { 2 * FREE_MIN } else { FREE_MIN };
    let has_failed = failed_at.is_some_and(|at| at.elapsed() < ERROR_VALID);
    free_bytes.is_some_and(|free| free < least) || (has_failed && is_low_on_space(free_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_full_on_low_space_or_after_a_recent_error() {
        assert!(is_disk_full(false, Some(0), None));
        assert!(!is_disk_full(false, None, None));
        assert!(!is_disk_full(false, Some(FREE_MIN), None));
        assert!(is_disk_full(true, Some(FREE_MIN), None));
        assert!(!is_disk_full(true, Some(2 * FREE_MIN), None));
        let now = Instant::now();
        assert!(is_disk_full(false, None, Some(now)));
        assert!(is_disk_full(false, Some(FREE_AMPLE - 1), Some(now)));
        assert!(!is_disk_full(true, Some(FREE_AMPLE), Some(now)));
        assert!(!is_disk_full(true, None, Some(now - ERROR_VALID)));
    }
}
