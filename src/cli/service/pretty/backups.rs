//! Formats scheduled backups of volumes for `inspect --pretty`.

use std::fmt::{Result, Write};

use skep_docker::json::zone_or_utc;
use skep_proto::v1::{Service, ServiceSpec, VolumeBackup};

use crate::cli::backup_status;

/// Writes the schedule of each volume, and what became of the backups of each slot.
pub(super) fn write_volume_backups(
    text: &mut String,
    service: &Service,
    spec: &ServiceSpec,
) -> Result {
    if spec.volume_backups.is_empty() {
        return Ok(());
    }
    writeln!(text, "Backups:")?;
    for settings in &spec.volume_backups {
        let summary = format_settings(settings);
        writeln!(text, " Volume {}: {summary}", settings.volume)?;
        let its = service.volume_backups.iter().filter(|status| {
            let planned = status.settings.as_ref();
            planned.is_some_and(|planned| planned.volume == settings.volume)
        });
        for slot in its.flat_map(|status| &status.slots) {
            match slot.slot {
                0 => writeln!(text, "  Node {}:", slot.node_id)?,
                number => writeln!(text, "  Slot {number}:")?,
            }
            let status = slot.status.clone().unwrap_or_default();
            backup_status::write_backup_results(text, "   ", &status)?;
        }
    }
    Ok(())
}

fn format_settings(settings: &VolumeBackup) -> String {
    let zone = zone_or_utc(&settings.timezone);
    let mut summary = format!("{} {zone}", settings.cron);
    if let Some(keep) = settings.keep {
        summary += &format!(", keeps {keep}");
    }
    if settings.stop {
        summary += ", stops the tasks";
    }
    for (when, command) in [("before", &settings.before), ("after", &settings.after)] {
        if !command.is_empty() {
            summary += &format!(", {when}: {command}");
        }
    }
    summary
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{BackupOutcome, BackupStatus, SlotBackup, VolumeBackupStatus};

    use super::*;

    #[test]
    fn each_slot_shows_its_last_backup() {
        const HOUR: i64 = 3_600_000_000_000;
        let settings = VolumeBackup {
            volume: "db".to_owned(),
            cron: "0 4 * * *".to_owned(),
            keep: Some(3),
            before: "dump".to_owned(),
            ..VolumeBackup::default()
        };
        let spec = ServiceSpec {
            volume_backups: vec![settings.clone()],
            ..ServiceSpec::default()
        };
        let status = BackupStatus {
            due_at_ns: 28 * HOUR,
            last: Some(BackupOutcome {
                at_ns: 4 * HOUR,
                host: "alpha".to_owned(),
                bytes: 12_000,
                hint: "1 files changed while they were read".to_owned(),
                ..BackupOutcome::default()
            }),
            ..BackupStatus::default()
        };
        let service = Service {
            volume_backups: vec![VolumeBackupStatus {
                settings: Some(settings),
                slots: vec![SlotBackup {
                    slot: 1,
                    status: Some(status),
                    ..SlotBackup::default()
                }],
            }],
            ..Service::default()
        };
        let mut text = String::new();
        write_volume_backups(&mut text, &service, &spec).unwrap();
        let told = "Backups:
 Volume db: 0 4 * * * UTC, keeps 3, before: dump
  Slot 1:
   Last: 1970-01-01T04:00:00Z on alpha, 11.72KiB
   Warning: 1 files changed while they were read
   Next: 1970-01-02T04:00:00Z
";
        assert_eq!(text, told);
    }
}
