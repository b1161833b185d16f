//! Scheduled backups, of the swarm and of volumes: validation of the schedule, when the next one
//! begins, what follows from its outcome, and which files it replaces.
//!
//! The due time moves on only when a backup is complete. A time that was missed, a backup that was
//! interrupted and one that failed are therefore the same: one backup is owed, and makes up for all.

use std::collections::BTreeSet;

use jiff::Timestamp;
use skep_proto::v1::{BackupOutcome, BackupSchedule, BackupStatus, Cluster};
use skep_proto::{Error, Result, bech32};

use super::service::KEEP_MAX;
use super::service::job::{canonicalize_cron, parse_cron_schedule};
use super::{Nanos, SECOND_NS, check};

pub use crate::compat::state_backup::*;

/// Default number of files that are kept in a directory.
pub const KEEP_DEFAULT: u64 = 7;
/// Maximum number of public keys, because each one lengthens every file's header.
const RECIPIENTS_MAX: usize = 20;
/// Size of a public key, bytes.
const KEY_BYTES: usize = 32;
/// Pause after the first failure. It doubles with each further one.
const RETRY_NS_MIN: Nanos = 10 * SECOND_NS;
/// Maximum pause after a failure.
const RETRY_NS_MAX: Nanos = 3_600 * SECOND_NS;
/// How long a backup may be owed before it counts as overdue. Longer than one may take.
const OVERDUE_NS: Nanos = 30 * 60 * SECOND_NS;
/// End of the names of files.
const NAME_END: &str = ".backup";
/// Number of characters of the swarm's id in a file name.
const NAME_ID_LEN: usize = 12;

/// Validates a schedule. `field` is its path in the spec, for errors.
pub fn validate(field: &str, schedule: &BackupSchedule) -> Result<()> {
    if schedule.cron.trim().is_empty() {
        let message = "is missing: backups need a schedule";
        let hint = "use, for example, --backup-schedule \"0 3 * * *\"; to disable backups, pass an empty \
             value and no other backup flags";
        return Err(Error::invalid(format!("{field}.cron"), message).hint(hint));
    }
    parse_cron_schedule(field, &schedule.cron, &schedule.timezone)?;
    validate_recipients(&format!("{field}.recipients"), &schedule.recipients)?;
    check::check_text(&format!("{field}.command"), &schedule.command)?;
    let at = format!("{field}.directory");
    check::check_text(&at, &schedule.directory)?;
    match (schedule.directory.as_str(), schedule.command.trim()) {
        ("", "") => Err(
            Error::invalid(at, "is missing: backups need a destination").hint(
                "use --backup-to /srv/backup (a directory on every manager) or --backup-command \
             COMMAND",
            ),
        ),
        ("", _) if schedule.keep.is_some() => Err(Error::invalid(
            format!("{field}.keep"),
            "only applies to backups in a directory: Skep cannot track backups stored by a command",
        )
        .hint("have the command remove old backups, or set a directory with --backup-to")),
        ("", _) => Ok(()),
        (_, "") if !schedule.directory.starts_with('/') => Err(Error::invalid(
            at,
            format!("{:?} is not an absolute path", schedule.directory),
        )
        .hint("use the full path on the managers, starting with /")),
        (_, "") => {
            let keep = schedule.keep.unwrap_or(1);
            check::check_in_range(&format!("{field}.keep"), keep, 1, KEEP_MAX)
        }
        _ => Err(check::conflict_error(
            &at,
            &format!("{field}.command"),
            "sets the backup destination",
        )),
    }
}

fn validate_recipients(field: &str, keys: &[String]) -> Result<()> {
    let hint = "use --backup-recipient age1…; generate a key with `skep swarm backup keygen > \
         backup.key` and store it outside the swarm";
    if keys.is_empty() {
        let message = "is empty: backups need a public key to encrypt to";
        return Err(Error::invalid(field, message).hint(hint));
    }
    check::check_max_count(field, "keys", keys.len(), RECIPIENTS_MAX)?;
    let is_key = |text: &String| {
        let bytes = bech32::decode("age", text.trim());
        bytes.is_some_and(|bytes| bytes.len() == KEY_BYTES)
    };
    match keys.iter().position(|key| !is_key(key)) {
        None => Ok(()),
        // The text is not repeated, as it could be a private key.
        Some(index) => Err(Error::invalid(
            format!("{field}[{index}]"),
            "is not an age public key (62 characters, starting with age1)",
        )
        .hint(hint)),
    }
}

/// Returns the schedule as it is stored.
pub fn canonical_schedule(schedule: &BackupSchedule) -> BackupSchedule {
    let mut stored = schedule.clone();
    canonicalize_cron(&mut stored.cron, &mut stored.timezone);
    for key in &mut stored.recipients {
        *key = key.trim().to_ascii_lowercase();
    }
    if !stored.directory.is_empty() {
        stored.keep.get_or_insert(KEEP_DEFAULT);
    }
    stored
}

/// Returns the schedule of the swarm's backups, which also says where those of volumes go.
pub fn cluster_backup_schedule(cluster: &Cluster) -> Option<&BackupSchedule> {
    cluster.spec.as_ref().and_then(|spec| spec.backup.as_ref())
}

fn next_due_after(schedule: &BackupSchedule, after: Nanos) -> Nanos {
    next_due_time(&schedule.cron, &schedule.timezone, after)
}

/// Returns the first due time after another time; 0 if there is none.
pub fn next_due_time(cron: &str, timezone: &str, after: Nanos) -> Nanos {
    let schedule = parse_cron_schedule("", cron, timezone).ok();
    schedule.and_then(|times| times.next(after)).unwrap_or(0)
}

/// Plans the next backup after the schedule `before` was replaced by that of `cluster`.
pub fn reschedule_backup(cluster: &mut Cluster, before: Option<&BackupSchedule>, now: Nanos) {
    let Some(new) = cluster_backup_schedule(cluster).cloned() else {
        cluster.backup = None;
        return;
    };
    if before == Some(&new) {
        return;
    }
    let status = cluster.backup.get_or_insert_default();
    // One that is owed stays so. It is tried at once, because the new settings may be the remedy, and
    // earlier failures do not lengthen its pauses.
    status.retry_at_ns = 0;
    status.failures = 0;
    if status.due_at_ns == 0 || status.due_at_ns > now {
        status.due_at_ns = next_due_after(&new, now);
    }
}

/// Computes the next due time again after a correction of the clock, unless a backup is owed.
/// `now` is the corrected time, `by` the correction.
pub(super) fn adjust_schedule_for_clock_step(cluster: &mut Cluster, by: Nanos, now: Nanos) {
    let Some(schedule) = cluster_backup_schedule(cluster).cloned() else {
        return;
    };
    if let Some(status) = &mut cluster.backup {
        shift_due_time(status, by, now, |after| next_due_after(&schedule, after));
    }
}

/// Corrects a due time, as [`adjust_schedule_for_clock_step`] does. `next` returns the first one after another time.
pub(super) fn shift_due_time(
    status: &mut BackupStatus,
    by: Nanos,
    now: Nanos,
    next: impl Fn(Nanos) -> Nanos,
) {
    let was_now = now.saturating_sub(by);
    if status.due_at_ns > was_now {
        status.due_at_ns = next(now);
    } else if status.due_at_ns != 0 {
        status.due_at_ns = status.due_at_ns.saturating_add(by).max(1);
    }
}

/// Returns when the next backup begins: at its due time, or after the pause that follows a failure.
/// `None` without a schedule.
pub fn next_backup_at(cluster: &Cluster) -> Option<Nanos> {
    cluster_backup_schedule(cluster)?;
    next_attempt_at(cluster.backup.as_ref()?)
}

/// Returns when the next backup begins by its status alone; `None` if none is planned.
pub fn next_attempt_at(status: &BackupStatus) -> Option<Nanos> {
    (status.due_at_ns != 0).then(|| status.due_at_ns.max(status.retry_at_ns))
}

/// Returns for how long the next backup has been overdue; `None` if it is not.
pub fn overdue_by_ns(status: &BackupStatus, now: Nanos) -> Option<Nanos> {
    let late = now.saturating_sub(status.due_at_ns);
    (status.due_at_ns != 0 && late > OVERDUE_NS).then_some(late)
}

/// Records the outcome of the backup that was due at `due_at_ns`. If another manager has completed
/// that one, or there are new settings since, only a success counts.
pub fn record_backup_outcome(
    cluster: &mut Cluster,
    due_at_ns: Nanos,
    outcome: BackupOutcome,
    now: Nanos,
) {
    let Some(schedule) = cluster_backup_schedule(cluster).cloned() else {
        return;
    };
    let status = cluster.backup.get_or_insert_default();
    record_outcome_in_status(status, due_at_ns, outcome, now, |after| {
        next_due_after(&schedule, after)
    });
}

/// Records an outcome in a status, as [`record_backup_outcome`] does. `next` returns the first due time after
/// another time.
pub fn record_outcome_in_status(
    status: &mut BackupStatus,
    due_at_ns: Nanos,
    outcome: BackupOutcome,
    now: Nanos,
    next: impl Fn(Nanos) -> Nanos,
) {
    let is_owed = status.due_at_ns == due_at_ns;
    if !outcome.error.is_empty() {
        if is_owed {
            status.failures = status.failures.saturating_add(1);
            status.retry_at_ns = now.saturating_add(retry_delay_ns(status.failures));
            status.failed = Some(outcome);
        }
        return;
    }
    // It makes up for earlier times, too: slots that share a volume may have had others.
    if is_owed || (1..due_at_ns).contains(&status.due_at_ns) {
        // The clock of the host that began the backup may be ahead.
        status.due_at_ns = next(now.max(due_at_ns));
        status.retry_at_ns = 0;
        status.failures = 0;
        status.failed = None;
    }
    let last = status.last.as_ref();
    if last.is_none_or(|last| last.at_ns <= outcome.at_ns) {
        status.last = Some(outcome);
    }
}

/// Returns the pause after this many failures in a row.
fn retry_delay_ns(failures: u64) -> Nanos {
    let doublings = failures.saturating_sub(1).min(20);
    (RETRY_NS_MIN << doublings).min(RETRY_NS_MAX)
}

/// Returns the name of a backup's file: the swarm's id, and the time in UTC.
pub fn file_name(cluster_id: &str, at: Nanos) -> String {
    format_file_name("swarm", cluster_id, "", at)
}

/// Returns the name of the file of a volume's backup: the swarm's id, the task (`db.1`), the volume,
/// and the time in UTC.
pub fn volume_file_name(cluster_id: &str, task: &str, volume: &str, at: Nanos) -> String {
    format_file_name("volume", cluster_id, &format!("-{task}-{volume}"), at)
}

fn format_file_name(what: &str, cluster_id: &str, of: &str, at: Nanos) -> String {
    let id = cluster_id.get(..NAME_ID_LEN).unwrap_or(cluster_id);
    let time = Timestamp::from_nanosecond(i128::from(at)).unwrap_or_default();
    let time = time.strftime("%Y%m%dT%H%M%SZ");
    format!("{what}-{id}{of}-{time}{NAME_END}")
}

/// Returns which files of a directory to remove once `written` is complete there: older backups of the
/// same swarm or volume, except the newest, so that `keep` remain with `written`, and what crashes
/// have left of unfinished ones before these. All other files are somebody else's.
pub fn obsolete_files(names: &[String], written: &str, keep: u64) -> Vec<String> {
    obsolete_files_with_aliases(names, written, &[], keep)
}

/// Does as [`obsolete_files`] does, for a series of backups whose earlier files may be named like `aliases`.
pub fn obsolete_files_with_aliases(
    names: &[String],
    written: &str,
    aliases: &[String],
    keep: u64,
) -> Vec<String> {
    let Some((own, now)) = split_off_timestamp(written) else {
        return Vec::new();
    };
    let aliases = aliases
        .iter()
        .filter_map(|alias| split_off_timestamp(alias));
    let series: BTreeSet<&str> = aliases.map(|(of, _)| of).chain([own]).collect();
    let time_of =
        |name| split_off_timestamp(name).and_then(|(of, time)| series.contains(of).then_some(time));
    let earlier = names.iter().filter(|name| name.as_str() != written);
    let mut complete: Vec<(&str, &String)> = earlier
        .filter_map(|name| Some((time_of(name.as_str())?, name)))
        .collect();
    complete.sort_unstable_by(|a, b| b.cmp(a));
    let others = usize::try_from(keep)
        .unwrap_or(usize::MAX)
        .saturating_sub(1);
    let removed = complete.split_off(others.min(complete.len()));
    let oldest = complete.last().map_or(now, |(time, _)| time);
    let parts = names.iter().filter_map(|name| {
        let unfinished = name.strip_prefix('.')?.strip_suffix(".part")?;
        (time_of(unfinished.rsplit_once('.')?.0)? < oldest).then_some(name)
    });
    let removed = removed.into_iter().map(|(_, name)| name);
    removed.chain(parts).cloned().collect()
}

/// Splits the name of a backup's file into what it is of, and its time.
fn split_off_timestamp(name: &str) -> Option<(&str, &str)> {
    let (of, time) = name.strip_suffix(NAME_END)?.rsplit_once('-')?;
    let shape = time
        .chars()
        .map(|c| if c.is_ascii_digit() { '0' } else { c });
    shape.eq("00000000T000000Z".chars()).then_some((of, time))
}

#[cfg(test)]
mod tests;
