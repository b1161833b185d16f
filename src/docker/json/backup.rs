//! Scheduled backups of the swarm and of volumes, and their outcome.

use skep_proto::human;
use skep_proto::v1;

use super::{format_time, is_default, zone_or_utc};

json_objects! {
    /// When backups are written, where to, and who can open them.
    #[derive(Default)]
    pub struct BackupSchedule from(schedule: &v1::BackupSchedule) {
        cron: String,
        timezone: String = zone_or_utc(&schedule.timezone).to_owned(),
        recipients: Vec<String>,
        #[serde(skip_serializing_if = "is_default")]
        directory: String,
        #[serde(skip_serializing_if = "is_default")]
        command: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        keep: Option<u64>,
    }

    /// The newest backup, failures since, and when the next one is due.
    #[serde_with::skip_serializing_none]
    pub struct BackupStatus from(status: &v1::BackupStatus) {
        due_at: Option<String> = format_time(status.due_at_ns),
        retry_at: Option<String> = format_time(status.retry_at_ns),
        failures: u64,
        last: Option<BackupOutcome> = status.last.as_ref().map(Into::into),
        failed: Option<BackupOutcome> = status.failed.as_ref().map(Into::into),
    }

    #[serde_with::apply(_ => #[serde(skip_serializing_if = "is_default")])]
    struct BackupOutcome from(outcome: &v1::BackupOutcome) {
        #[serde_with(skip_apply)]
        at: String = human::rfc3339(outcome.at_ns),
        #[serde_with(skip_apply)]
        host: String,
        name: String,
        size: u64 = outcome.bytes,
        error: String,
        hint: String,
    }

    /// Scheduled backups of a service's volume.
    #[derive(Default)]
    pub(super) struct VolumeBackup from(backup: &v1::VolumeBackup) {
        volume: String,
        cron: String,
        timezone: String = zone_or_utc(&backup.timezone).to_owned(),
        #[serde(skip_serializing_if = "Option::is_none")]
        keep: Option<u64>,
        #[serde(skip_serializing_if = "is_default")]
        stop: bool,
        #[serde(skip_serializing_if = "is_default")]
        before: String,
        #[serde(skip_serializing_if = "is_default")]
        after: String,
    }

    /// Status of the backups of one slot's volume.
    pub(super) struct SlotBackupStatus from(slot: &v1::SlotBackup, volume: &str) {
        volume: String = volume.to_owned(),
        slot: u64,
        #[serde(rename = "NodeID", skip_serializing_if = "is_default")]
        node_id: String,
        #[serde(flatten)]
        status: BackupStatus = (&slot.status.clone().unwrap_or_default()).into(),
    }
}

impl SlotBackupStatus {
    /// Converts the status of each slot.
    pub fn from_status(status: &v1::VolumeBackupStatus) -> impl Iterator<Item = Self> {
        let volume = status.settings.as_ref().map_or("", |s| s.volume.as_str());
        status.slots.iter().map(move |slot| Self::new(slot, volume))
    }
}
