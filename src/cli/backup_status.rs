//! Describes scheduled backups, for `skep info` and `skep service inspect`.

use std::fmt::Write;

use skep_proto::human;
use skep_proto::v1::{BackupSchedule, BackupStatus};

use crate::cli::values::{build_text, format_bytes, or_if_empty};

/// Returns the lines of `skep info` on scheduled backups; empty without a schedule.
pub fn format_schedule(schedule: Option<&BackupSchedule>, status: Option<&BackupStatus>) -> String {
    let Some(schedule) = schedule else {
        return String::new();
    };
    let zone = or_if_empty(&schedule.timezone, "UTC");
    let to = match schedule.directory.as_str() {
        "" => "via the backup command".to_owned(),
        directory => format!("to {directory}"),
    };
    build_text(|text| {
        writeln!(text, " Backups: {} {zone}, {to}", schedule.cron)?;
        write_backup_results(text, "  ", &status.cloned().unwrap_or_default())
    })
}

/// Formats a time in whole seconds.
fn format_time(ns: i64) -> String {
    human::rfc3339(ns - ns.rem_euclid(1_000_000_000))
}

/// Writes lines on the newest backup, the last failure and the next one, each after `indent`.
pub fn write_backup_results(
    text: &mut String,
    indent: &str,
    status: &BackupStatus,
) -> std::fmt::Result {
    match &status.last {
        Some(last) => {
            let size = format_bytes(last.bytes);
            let at = format_time(last.at_ns);
            writeln!(text, "{indent}Last: {at} on {}, {size}", last.host)?;
            if !last.hint.is_empty() {
                writeln!(text, "{indent}Warning: {}", last.hint)?;
            }
        }
        None => writeln!(text, "{indent}Last: none yet")?,
    }
    if let Some(failed) = &status.failed {
        let at = format_time(failed.at_ns);
        let times = match status.failures {
            0 | 1 => String::new(),
            times => format!(" ({times} times)"),
        };
        writeln!(
            text,
            "{indent}Failed: {at} on {}{times}: {}",
            failed.host, failed.error
        )?;
    }
    match status.due_at_ns.max(status.retry_at_ns) {
        0 => Ok(()),
        next => writeln!(text, "{indent}Next: {}", format_time(next)),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::BackupOutcome;

    use super::*;

    #[test]
    fn info_shows_latest_backup_and_current_failure() {
        const HOUR: i64 = 3_600_000_000_000;
        let schedule = BackupSchedule {
            cron: "0 3 * * *".to_owned(),
            directory: "/srv/backup".to_owned(),
            ..BackupSchedule::default()
        };
        let status = BackupStatus {
            due_at_ns: 27 * HOUR,
            retry_at_ns: 28 * HOUR + 5,
            last: Some(BackupOutcome {
                at_ns: 3 * HOUR,
                host: "alpha".to_owned(),
                bytes: 12_000,
                ..BackupOutcome::default()
            }),
            failures: 4,
            failed: Some(BackupOutcome {
                at_ns: 27 * HOUR,
                host: "beta".to_owned(),
                error: "the disk is full".to_owned(),
                ..BackupOutcome::default()
            }),
        };
        assert_eq!(format_schedule(None, Some(&status)), "");
        let told = " Backups: 0 3 * * * UTC, to /srv/backup
  Last: 1970-01-01T03:00:00Z on alpha, 11.72KiB
  Failed: 1970-01-02T03:00:00Z on beta (4 times): the disk is full
  Next: 1970-01-02T04:00:00Z
";
        assert_eq!(format_schedule(Some(&schedule), Some(&status)), told);
    }
}
