//! Flags for scheduled backups.

use skep_client::Client;
use skep_proto::backup::DESTINATION_PROBLEM;
use skep_proto::v1::ClusterSpec;

use crate::backup::Recipient;
use crate::cli::service::flags::set_if_some;
use crate::ui::Ui;

/// Settings of scheduled backups, for `init` and `update`.
#[derive(Debug, Default, PartialEq, clap::Args)]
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
        self.backup_schedule.is_none() && !self.has_backup_options()
    }

    fn has_backup_options(&self) -> bool {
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
        if cron == Some("") && !self.has_backup_options() {
            spec.backup = None;
            return;
        }
        let backup = spec.backup.get_or_insert_default();
        set_if_some(&mut backup.cron, cron.map(str::to_owned));
        set_if_some(&mut backup.timezone, self.backup_timezone.clone());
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

#[cfg(test)]
mod tests {
    use clap::Parser;
    use skep_proto::v1::BackupSchedule;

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
    fn invalid_key_is_rejected() {
        let line = ["update", "--backup-recipient", "age1x"];
        let error = Line::try_parse_from(line).unwrap_err().to_string();
        assert!(error.contains("invalid age public key"), "{error}");
    }
}
