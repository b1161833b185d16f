//! `--now` of `skep swarm backup` and `skep volume backup`: runs a scheduled backup at once.

use std::path::Path;
use std::time::{Duration, Instant};

use skep_client::Client;
use skep_proto::clock::to_nanos;
use skep_proto::human;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{BackupOutcome, BackupStatus, Kind, Object, RunBackup, object};
use skep_proto::{Error, Result};

use crate::cli::values::{format_bytes, parse_duration};
use crate::ui::Ui;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Flags {
    /// Run the scheduled backup now, with its destination and keys, and wait for it
    #[arg(long, conflicts_with_all = ["file", "passphrase_file", "recipient"])]
    pub now: bool,
    /// Stop waiting for --now after this long
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration,
          requires = "now")]
    wait_timeout: Duration,
}

/// Source of the volume, slot and node of a backup's status; all empty for the swarm's.
type BackupStatusKey = (String, u64, String);

impl Flags {
    /// Runs the backup of a volume, or without a name that of the swarm, and reports its files.
    pub async fn run(&self, ui: &mut Ui, client: &Client, volume: &str, quiet: bool) -> Result<()> {
        let (kind, what) = match volume {
            "" => (Kind::Cluster, "the swarm".to_owned()),
            name => (Kind::Service, format!("volume {name}")),
        };
        let started = Instant::now();
        let volume = volume.to_owned();
        let response = client.write(Verb::RunBackup(RunBackup { volume })).await;
        let response = response.map_err(|error| match error.field.as_str() {
            "verb" => Error::precondition("this manager's Skep version does not support --now")
                .hint("skep swarm upgrade --check shows which hosts to upgrade"),
            _ => error,
        })?;
        let mut awaited = backup_statuses(response.object.unwrap_or_default());
        awaited.retain(|(_, status)| status.is_requested());
        let times = awaited.iter().map(|(_, status)| status.due_at_ns);
        let asked_at = times.max().ok_or_else(|| {
            Error::unavailable("the backup was requested, but its outcome is unknown")
                .hint("skep info and skep volume inspect show the latest backups")
        })?;
        awaited.retain(|(_, status)| status.due_at_ns == asked_at);
        let schedule = client.cluster().await?.spec.and_then(|spec| spec.backup);
        let directory = schedule.unwrap_or_default().directory;
        for (key, _) in awaited {
            let done = loop {
                match client.get(kind, &response.id).await {
                    Ok(object) => {
                        if let Some(done) = find_completed_backup(object, &key, asked_at)? {
                            break done;
                        }
                    }
                    // The next leader takes the backup over.
                    Err(error) if error.is_retryable() => {}
                    Err(error) => return Err(error),
                }
                if started.elapsed() > self.wait_timeout {
                    let waited = human::format_exact_duration(to_nanos(self.wait_timeout));
                    let text = format!("the backup of {what} did not complete within {waited}");
                    return Err(Error::timeout(text).hint(
                        "the backup continues in the background; if it fails, skep explain shows \
                         the error",
                    ));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            };
            if !done.hint.is_empty() {
                ui.warning(&done.hint);
            }
            if !quiet {
                let size = format_bytes(done.bytes);
                let to = match directory.as_str() {
                    "" => format!("as {} via the backup command", done.name),
                    _ => format!("to {}", Path::new(&directory).join(&done.name).display()),
                };
                ui.status(&format!("Backed up {what} {to} on {}: {size}.", done.host));
            }
        }
        Ok(())
    }
}

/// Returns the statuses of the backups of the swarm, or of a service's volumes.
fn backup_statuses(object: Object) -> Vec<(BackupStatusKey, BackupStatus)> {
    match object.object {
        Some(object::Object::Cluster(cluster)) => Vec::from_iter(
            cluster
                .backup
                .map(|status| (BackupStatusKey::default(), status)),
        ),
        Some(object::Object::Service(service)) => {
            let slots = service.volume_backups.into_iter().flat_map(|of| {
                let source = of.settings.unwrap_or_default().volume;
                of.slots.into_iter().filter_map(move |slot| {
                    Some(((source.clone(), slot.slot, slot.node_id), slot.status?))
                })
            });
            slots.collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the complete backup that began after `asked_at`; `None` while it is still to come.
fn find_completed_backup(
    object: Object,
    key: &BackupStatusKey,
    asked_at: i64,
) -> Result<Option<BackupOutcome>> {
    let found = backup_statuses(object)
        .into_iter()
        .find(|(of, _)| of == key);
    let status = found.map(|(_, status)| status).unwrap_or_default();
    let is_new = |outcome: &BackupOutcome| outcome.at_ns >= asked_at;
    match (status.last.filter(is_new), status.failed.filter(is_new)) {
        (Some(done), _) => Ok(Some(done)),
        (None, Some(failed)) => {
            let text = format!("the backup failed on {}: {}", failed.host, failed.error);
            Err(Error::precondition(text).hint(failed.hint))
        }
        (None, None) if status.due_at_ns == 0 => Err(Error::precondition(
            "the backup schedule was removed before the backup completed",
        )),
        (None, None) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::Cluster;

    use super::*;

    #[test]
    fn only_an_outcome_after_the_request_counts() {
        let at = |at_ns| {
            Some(BackupOutcome {
                at_ns,
                error: "the disk is full".into(),
                ..BackupOutcome::default()
            })
        };
        let told = |due_at_ns, last, failed| {
            let status = BackupStatus {
                due_at_ns,
                last: at(last),
                failed: at(failed),
                ..BackupStatus::default()
            };
            let cluster = Cluster {
                backup: Some(status),
                ..Cluster::default()
            };
            find_completed_backup(cluster.into(), &BackupStatusKey::default(), 10)
                .map_err(|error| error.message)
        };
        assert_eq!(told(10, 9, 9), Ok(None));
        assert_eq!(told(99, 10, 9), Ok(at(10)));
        assert!(told(10, 9, 11).unwrap_err().ends_with("the disk is full"));
        assert!(told(0, 9, 9).unwrap_err().contains("removed"));
    }
}
