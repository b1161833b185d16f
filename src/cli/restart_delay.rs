//! Explains in `service ps` that a task has not started yet because its restart is delayed.

use std::time::Duration;

use skep_proto::clock::to_duration;
use skep_proto::v1::{RestartHistory, Task, TaskState};

/// Returns `restarts in 20 s: failed 4 times in a row, last: …` for a task that is prepared
/// and waits for its start time; `before` is the previous task in its slot.
pub fn describe_restart_delay(task: &Task, before: Option<&Task>, now_ns: i64) -> Option<String> {
    let wait = to_duration(task.start_at_ns.saturating_sub(now_ns));
    if task.desired() != TaskState::Ready || wait.is_zero() {
        return None;
    }
    let times = task
        .restarts
        .as_ref()
        .map_or(0, RestartHistory::consecutive_failures);
    let mut text = format!("restarts in {}", format_rounded_duration(wait));
    if times > 1 {
        text.push_str(&format!(": failed {times} times in a row"));
    }
    let last = before.and_then(|t| t.status.as_ref());
    if let Some(status) = last.filter(|s| !s.error.is_empty()) {
        let joint = if times > 1 { ", last" } else { "" };
        text.push_str(&format!("{joint}: {}", status.error));
    }
    Some(text)
}

/// Formats a duration, rounded up: `20 s`, `3 min`.
fn format_rounded_duration(span: Duration) -> String {
    match span.as_nanos().div_ceil(Duration::from_secs(1).as_nanos()) {
        seconds @ 0..=119 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::rows::tests::{NOW, task};

    #[test]
    fn a_restart_says_when_and_why() {
        let mut failed = task("a", 1, TaskState::Failed, TaskState::Shutdown, 1);
        failed.status.as_mut().unwrap().error = "task: non-zero exit (1)".into();
        let mut next = task("b", 1, TaskState::Ready, TaskState::Ready, 1);
        next.start_at_ns = NOW + 19_400_000_000;
        assert_eq!(
            describe_restart_delay(&next, Some(&failed), NOW).unwrap(),
            "restarts in 20 s: task: non-zero exit (1)"
        );
        next.restarts = Some(RestartHistory {
            in_a_row: 4,
            ..RestartHistory::default()
        });
        assert_eq!(
            describe_restart_delay(&next, Some(&failed), NOW).unwrap(),
            "restarts in 20 s: failed 4 times in a row, last: task: non-zero exit (1)"
        );
        next.start_at_ns = NOW + 290_000_000_000;
        let text = describe_restart_delay(&next, None, NOW).unwrap();
        assert_eq!(text, "restarts in 5 min: failed 4 times in a row");
        next.start_at_ns = NOW;
        assert_eq!(describe_restart_delay(&next, None, NOW), None);
    }
}
