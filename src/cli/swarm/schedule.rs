//! Flags for scheduled backups, and what `skep info` says about them.

use std::fmt::Write;

use skep_client::Client;
use skep_proto::backup::DESTINATION_PROBLEM;
use skep_proto::human;
use skep_proto::v1::{BackupSchedule, BackupStatus, ClusterSpec};

use crate::backup::Recipient;
use crate::ui::Ui;

/// Settings of scheduled backups, for `init` and `update`.
#[derive(Debug, Default, clap::Args)]
#[group(skip)]
#[command(next_help_heading = "Scheduled backups")]
pub struct BackupFlags {
    /// Cron schedule such as "0 3 * * *" or @daily; empty to write no more backups
    #[arg(long, value_name = "CRON")]
    backup_schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    backup_timezone: Option<String>,
    /// Public key of somebody who may open the backups (can be repeated)
    #[arg(long, value_name = "KEY")]
    backup_recipient: Vec<Recipient>,
    /// Directory for the backups, on every manager
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "backup_command")]
    backup_to: Option<String>,
    /// Number of backups to keep in the directory [default: 7]
    #[arg(long, value_name = "N", conflicts_with = "backup_command")]
    backup_keep: Option<u64>,
    /// Command that stores a backup from its stdin, under the name in $SKEP_BACKUP_NAME
    #[arg(long, value_name = "COMMAND")]
    backup_command: Option<String>,
}

impl BackupFlags {
    /// Whether no setting was given.
    pub fn is_empty(&self) -> bool {
        self.backup_schedule.is_none() && !self.has_details()
    }

    fn has_details(&self) -> bool {
        self.backup_timezone.is_some()
            || !self.backup_recipient.is_empty()
            || self.backup_to.is_some()
            || self.backup_keep.is_some()
            || self.backup_command.is_some()
    }

    /// Warns of managers that cannot write to the destination, if one was given.
    pub async fn test_destination(&self, ui: &mut Ui, client: &Client) {
        if self.backup_to.is_none() && self.backup_command.is_none() {
            return;
        }
        let problems = match client.explain("").await {
            Ok(explanation) => explanation.problems,
            Err(error) => {
                return ui.warning(&format!("could not test the backup destination: {error}"));
            }
        };
        for problem in problems.iter().filter(|p| p.about == DESTINATION_PROBLEM) {
            ui.warning(&problem.what);
            for note in &problem.notes {
                ui.hint(note.trim_start_matches("try: "));
            }
        }
    }

    /// Applies the given settings to the spec.
    pub fn apply(&self, spec: &mut ClusterSpec) {
        if self.is_empty() {
            return;
        }
        let cron = self.backup_schedule.as_deref().map(str::trim);
        // With further settings, an empty schedule is a mistake, which the manager refuses.
        if cron == Some("") && !self.has_details() {
            spec.backup = None;
            return;
        }
        let backup = spec.backup.get_or_insert_default();
        let set = |field: &mut String, value: Option<&str>| {
            if let Some(value) = value {
                value.clone_into(field);
            }
        };
        set(&mut backup.cron, cron);
        set(&mut backup.timezone, self.backup_timezone.as_deref());
        if !self.backup_recipient.is_empty() {
            let keys = self.backup_recipient.iter().map(ToString::to_string);
            backup.recipients = keys.collect();
        }
        if let Some(directory) = &self.backup_to {
            backup.directory.clone_from(directory);
            backup.command.clear();
        }
        if let Some(command) = &self.backup_command {
            backup.command.clone_from(command);
            backup.directory.clear();
            backup.keep = None;
        }
        backup.keep = self.backup_keep.or(backup.keep);
    }
}

/// Returns the lines of `skep info` on scheduled backups; empty without a schedule.
pub fn format_schedule(schedule: Option<&BackupSchedule>, status: Option<&BackupStatus>) -> String {
    let Some(schedule) = schedule else {
        return String::new();
    };
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = write_schedule(&mut text, schedule, &status.cloned().unwrap_or_default());
    text
}

/// Formats a time in whole seconds.
fn format_time(ns: i64) -> String {
    human::rfc3339(ns - ns.rem_euclid(1_000_000_000))
}

fn write_schedule(
    text: &mut String,
    schedule: &BackupSchedule,
    status: &BackupStatus,
) -> std::fmt::Result {
    let zone = match schedule.timezone.as_str() {
        "" => "UTC",
        zone => zone,
    };
    let to = match schedule.directory.as_str() {
        "" => "by a command".to_owned(),
        directory => format!("to {directory}"),
    };
    writeln!(text, " Backups: {} {zone}, {to}", schedule.cron)?;
    write_outcomes(text, "  ", status)
}

/// Writes lines on the newest backup, the last failure and the next one, each after `indent`.
pub fn write_outcomes(text: &mut String, indent: &str, status: &BackupStatus) -> std::fmt::Result {
    match &status.last {
        Some(last) => {
            let size = human::bytes(i64::try_from(last.bytes).unwrap_or(i64::MAX));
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
    use clap::Parser;
    use skep_proto::v1::BackupOutcome;

    use super::*;

    const KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        backups: BackupFlags,
    }

    fn apply(spec: &mut ClusterSpec, line: &[&str]) -> BackupSchedule {
        let line = Line::try_parse_from([&["update"], line].concat()).unwrap();
        line.backups.apply(spec);
        spec.backup.clone().unwrap_or_default()
    }

    #[test]
    fn flags_change_what_they_name() {
        let mut spec = ClusterSpec::default();
        assert_eq!(apply(&mut spec, &[]), BackupSchedule::default());
        assert_eq!(spec.backup, None);
        let daily = ["--backup-schedule", "@daily", "--backup-to", "/srv"];
        let flags = ["--backup-keep", "3", "--backup-recipient", KEY];
        let first = apply(&mut spec, &[&daily[..], &flags].concat());
        let wanted = BackupSchedule {
            cron: "@daily".to_owned(),
            recipients: vec![KEY.to_owned()],
            directory: "/srv".to_owned(),
            keep: Some(3),
            ..BackupSchedule::default()
        };
        assert_eq!(first, wanted);
        let stored = apply(&mut spec, &["--backup-command", "cat"]);
        let wanted = BackupSchedule {
            directory: String::new(),
            command: "cat".to_owned(),
            keep: None,
            ..wanted
        };
        assert_eq!(stored, wanted);
        // With something else beside it, an empty schedule does not switch backups off.
        apply(&mut spec, &["--backup-schedule", "", "--backup-to", "/srv"]);
        assert!(spec.backup.is_some());
        apply(&mut spec, &["--backup-schedule", ""]);
        assert_eq!(spec.backup, None);
    }

    #[test]
    fn a_key_that_is_none_is_refused() {
        let line = ["update", "--backup-recipient", "age1x"];
        let error = Line::try_parse_from(line).unwrap_err().to_string();
        assert!(error.contains("invalid age public key"), "{error}");
    }

    #[test]
    fn info_tells_the_newest_and_why_the_next_one_fails() {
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
