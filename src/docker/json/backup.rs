//! Scheduled backups of the swarm and of volumes, and their outcome.

use serde::Serialize;
use skep_proto::human;
use skep_proto::v1;

use super::{format_time, is_default};

/// When backups are written, where to, and who can open them.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupSchedule {
    cron: String,
    timezone: String,
    recipients: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    directory: String,
    #[serde(skip_serializing_if = "is_default")]
    command: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<u64>,
}

impl From<&v1::BackupSchedule> for BackupSchedule {
    fn from(schedule: &v1::BackupSchedule) -> Self {
        Self {
            cron: schedule.cron.clone(),
            timezone: match schedule.timezone.as_str() {
                "" => "UTC".to_owned(),
                zone => zone.to_owned(),
            },
            recipients: schedule.recipients.clone(),
            directory: schedule.directory.clone(),
            command: schedule.command.clone(),
            keep: schedule.keep,
        }
    }
}

/// The newest backup, failures since, and when the next one is due.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackupStatus {
    due_at: Option<String>,
    retry_at: Option<String>,
    failures: u64,
    last: Option<Outcome>,
    failed: Option<Outcome>,
}

#[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Outcome {
    #[serde_with(skip_apply)]
    at: String,
    #[serde_with(skip_apply)]
    host: String,
    name: String,
    size: u64,
    error: String,
    hint: String,
}

impl From<&v1::BackupOutcome> for Outcome {
    fn from(outcome: &v1::BackupOutcome) -> Self {
        Self {
            at: human::rfc3339(outcome.at_ns),
            host: outcome.host.clone(),
            name: outcome.name.clone(),
            size: outcome.bytes,
            error: outcome.error.clone(),
            hint: outcome.hint.clone(),
        }
    }
}

impl From<&v1::BackupStatus> for BackupStatus {
    fn from(status: &v1::BackupStatus) -> Self {
        Self {
            due_at: format_time(status.due_at_ns),
            retry_at: format_time(status.retry_at_ns),
            failures: status.failures,
            last: status.last.as_ref().map(Into::into),
            failed: status.failed.as_ref().map(Into::into),
        }
    }
}

/// Scheduled backups of a service's volume.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct VolumeBackup {
    volume: String,
    cron: String,
    timezone: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    keep: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    stop: bool,
    #[serde(skip_serializing_if = "is_default")]
    before: String,
    #[serde(skip_serializing_if = "is_default")]
    after: String,
}

impl From<&v1::VolumeBackup> for VolumeBackup {
    fn from(backup: &v1::VolumeBackup) -> Self {
        Self {
            volume: backup.volume.clone(),
            cron: backup.cron.clone(),
            timezone: match backup.timezone.as_str() {
                "" => "UTC".to_owned(),
                zone => zone.to_owned(),
            },
            keep: backup.keep,
            stop: backup.stop,
            before: backup.before.clone(),
            after: backup.after.clone(),
        }
    }
}

/// Status of the backups of one slot's volume.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct SlotBackup {
    volume: String,
    slot: u64,
    #[serde(rename = "NodeID", skip_serializing_if = "is_default")]
    node_id: String,
    #[serde(flatten)]
    status: BackupStatus,
}

impl SlotBackup {
    /// Converts the status of each slot.
    pub fn from_status(of: &v1::VolumeBackupStatus) -> impl Iterator<Item = Self> {
        let volume = of.settings.as_ref().map(|settings| &settings.volume);
        of.slots.iter().map(move |slot| Self {
            volume: volume.cloned().unwrap_or_default(),
            slot: slot.slot,
            node_id: slot.node_id.clone(),
            status: (&slot.status.clone().unwrap_or_default()).into(),
        })
    }
}
