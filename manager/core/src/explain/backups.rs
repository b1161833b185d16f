//! The problem that `explain` names if the swarm's scheduled backups fail or are overdue.

use skep_proto::v1::{BackupStatus, Problem};

use crate::state::{Nanos, World, backup};
use crate::text::format_duration;

/// Returns the problem of the swarm's backups; `None` if there is none.
pub(super) fn swarm_backup_problem(world: &World, now: Nanos) -> Option<Problem> {
    let status = world.cluster()?.backup.as_ref()?;
    let late = || {
        let late = backup::overdue_by_ns(status, now)?;
        let what = format!("the next backup is overdue by {}", format_duration(late));
        Some((what, vec![newest_backup_note(status, now)]))
    };
    let (what, notes) = describe_failure(status, now).or_else(late)?;
    Some(Problem {
        about: "backups of the swarm".to_owned(),
        what,
        notes,
    })
}

/// Returns why the last backup failed, and notes on it; `None` if it did not.
pub(super) fn describe_failure(status: &BackupStatus, now: Nanos) -> Option<(String, Vec<String>)> {
    let failed = status.failed.as_ref()?;
    let times = match status.failures {
        0 | 1 => "the last backup failed".to_owned(),
        times => format!("the last {times} backups failed"),
    };
    let ago = format_duration(now.saturating_sub(failed.at_ns));
    let what = format!("{times}, {ago} ago on {}: {}", failed.host, failed.error);
    let hint = (!failed.hint.is_empty()).then(|| format!("try: {}", failed.hint));
    let left = status.retry_at_ns.saturating_sub(now);
    let retry = (left > 0).then(|| format!("retrying in {}", format_duration(left)));
    let mut notes: Vec<String> = hint.into_iter().chain(retry).collect();
    notes.push(newest_backup_note(status, now));
    Some((what, notes))
}

fn newest_backup_note(status: &BackupStatus, now: Nanos) -> String {
    match &status.last {
        Some(last) => {
            let age = format_duration(now.saturating_sub(last.at_ns));
            format!(
                "the latest successful backup is {age} old, on {}",
                last.host
            )
        }
        None => "no backup has completed since backups were enabled".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{BackupOutcome, Cluster};

    use super::*;
    use crate::explain::explain;
    use crate::testing::{SECOND, Swarm};

    fn problems(status: BackupStatus, now: Nanos) -> Vec<Problem> {
        let mut swarm = Swarm::founded();
        swarm.put(Cluster {
            backup: Some(status),
            ..swarm.cluster()
        });
        let mut problems = explain(&swarm.world, "", now).unwrap().problems;
        problems.retain(|problem| problem.about.contains("backup"));
        problems
    }

    #[test]
    fn failing_or_overdue_backups_are_reported() {
        let now = 90_000 * SECOND;
        let well = BackupStatus {
            due_at_ns: now - 60 * SECOND,
            last: Some(BackupOutcome {
                at_ns: now - 86_000 * SECOND,
                host: "alpha".to_owned(),
                ..BackupOutcome::default()
            }),
            ..BackupStatus::default()
        };
        assert_eq!(problems(well.clone(), now), []);
        let late = &problems(well.clone(), now + 7_200 * SECOND)[0];
        assert_eq!(late.what, "the next backup is overdue by 2 h");

        let fails = BackupStatus {
            failures: 3,
            retry_at_ns: now + 20 * SECOND,
            failed: Some(BackupOutcome {
                at_ns: now - 20 * SECOND,
                host: "beta".to_owned(),
                error: "the disk is full".to_owned(),
                hint: "make room".to_owned(),
                ..BackupOutcome::default()
            }),
            ..well
        };
        let told = &problems(fails, now)[0];
        let what = "the last 3 backups failed, 20 s ago on beta: the disk is full";
        assert_eq!(told.what, what);
        let notes = [
            "try: make room",
            "retrying in 20 s",
            "the latest successful backup is 23 h old, on alpha",
        ];
        assert_eq!(told.notes, notes);
    }
}
