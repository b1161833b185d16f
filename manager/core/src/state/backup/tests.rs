//! Tests of scheduled backups: due times, retries, retention and names.

use skep_proto::v1::ClusterSpec;

use super::*;

const KEY: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
const HOUR: Nanos = 3_600 * SECOND_NS;
/// 1970-01-11 00:00 UTC.
const DAY: Nanos = 240 * HOUR;

fn daily() -> BackupSchedule {
    BackupSchedule {
        cron: "0 3 * * *".to_owned(),
        recipients: vec![KEY.to_owned()],
        directory: "/srv/backup".to_owned(),
        ..BackupSchedule::default()
    }
}

fn with(cluster: &mut Cluster, schedule: Option<BackupSchedule>, now: Nanos) {
    let spec = cluster.spec.get_or_insert_default();
    let before = std::mem::replace(&mut spec.backup, schedule);
    reschedule_backup(cluster, before.as_ref(), now);
}

fn cluster_with(schedule: BackupSchedule) -> Cluster {
    let mut cluster = Cluster::default();
    with(&mut cluster, Some(schedule), DAY);
    cluster
}

fn outcome(at_ns: Nanos, error: &str) -> BackupOutcome {
    BackupOutcome {
        at_ns,
        error: error.to_owned(),
        ..BackupOutcome::default()
    }
}

#[test]
fn one_backup_catches_up_all_missed_runs() {
    let mut cluster = cluster_with(daily());
    assert_eq!(next_backup_at(&cluster), Some(DAY + 3 * HOUR));
    let now = DAY + 75 * HOUR + HOUR / 2;
    record_backup_outcome(&mut cluster, DAY + 3 * HOUR, outcome(now, ""), now);
    assert_eq!(next_backup_at(&cluster), Some(DAY + 99 * HOUR));
    assert_eq!(cluster.backup.unwrap().last.unwrap().at_ns, now);
}

#[test]
fn fast_host_clock_causes_no_duplicate_backup() {
    let mut cluster = cluster_with(daily());
    let due = DAY + 3 * HOUR;
    record_backup_outcome(&mut cluster, due, outcome(due, ""), due - SECOND_NS);
    assert_eq!(next_backup_at(&cluster), Some(due + 24 * HOUR));
}

#[test]
fn failed_backup_is_retried_with_backoff() {
    let mut cluster = cluster_with(daily());
    let due = DAY + 3 * HOUR;
    let (mut now, mut pauses) = (due, Vec::new());
    for _ in 0..12 {
        record_backup_outcome(&mut cluster, due, outcome(now, "the disk is full"), now);
        let next = next_backup_at(&cluster).unwrap();
        pauses.push((next - now) / SECOND_NS);
        now = next;
    }
    assert_eq!(pauses[..5], [10, 20, 40, 80, 160]);
    assert_eq!(pauses[9..], [3_600; 3]);
    let status = cluster.backup.clone().unwrap();
    assert_eq!(status.failures, 12);
    assert_eq!(status.failed.as_ref().unwrap().error, "the disk is full");
    assert!(overdue_by_ns(&status, now).is_some());

    record_backup_outcome(&mut cluster, due, outcome(now, ""), now);
    let status = cluster.backup.clone().unwrap();
    assert_eq!((status.failures, status.failed.clone()), (0, None));
    assert!(next_backup_at(&cluster).unwrap() > now);
    assert_eq!(overdue_by_ns(&status, now), None);
}

#[test]
fn new_settings_retry_an_overdue_backup_at_once() {
    let mut cluster = cluster_with(daily());
    let due = DAY + 3 * HOUR;
    record_backup_outcome(&mut cluster, due, outcome(due, "no such directory"), due);
    let elsewhere = BackupSchedule {
        directory: "/mnt".to_owned(),
        ..daily()
    };
    with(&mut cluster, Some(elsewhere.clone()), due + 1);
    assert_eq!(next_backup_at(&cluster), Some(due));
    // Otherwise they wait for their time.
    record_backup_outcome(&mut cluster, due, outcome(due + 2, ""), due + 2);
    let hourly = BackupSchedule {
        cron: "0 * * * *".to_owned(),
        ..elsewhere
    };
    with(&mut cluster, Some(hourly), due + 3);
    assert_eq!(next_backup_at(&cluster), Some(due + HOUR));
    with(&mut cluster, None, due + 4);
    assert_eq!((next_backup_at(&cluster), cluster.backup), (None, None));
}

#[test]
fn late_outcome_does_not_change_the_schedule() {
    let mut cluster = cluster_with(daily());
    let due = DAY + 3 * HOUR;
    record_backup_outcome(&mut cluster, due, outcome(due, ""), due);
    let after = cluster.clone();
    record_backup_outcome(
        &mut cluster,
        due,
        outcome(due, "a former leader's"),
        due + 1,
    );
    assert_eq!(cluster, after);
    record_backup_outcome(&mut cluster, due, outcome(due - 5, ""), due + 1);
    assert_eq!(cluster, after, "the newest is the last one");
    with(&mut cluster, None, due);
    let off = cluster.clone();
    record_backup_outcome(&mut cluster, due, outcome(due + 5, ""), due + 5);
    assert_eq!(cluster, off);
}

#[test]
fn clock_correction_keeps_schedule_and_overdue_backup() {
    let mut cluster = cluster_with(daily());
    // The clock was 2 hours ahead: it is the evening before.
    adjust_schedule_for_clock_step(&mut cluster, -2 * HOUR, DAY - 2 * HOUR);
    assert_eq!(next_backup_at(&cluster), Some(DAY + 3 * HOUR));
    let mut owed = cluster_with(daily());
    adjust_schedule_for_clock_step(&mut owed, -2 * HOUR, DAY + 4 * HOUR);
    assert_eq!(next_backup_at(&owed), Some(DAY + HOUR));
}

#[test]
fn only_old_files_of_the_same_schedule_are_removed() {
    let name = |hour: Nanos| file_name("c1a2b3c4d5e6f7g8h9i0j1k2l", DAY + hour * HOUR);
    assert_eq!(name(3), "swarm-c1a2b3c4d5e6-19700111T030000Z.backup");
    let part = |hour| format!(".{}.x1Y2z3.part", name(hour));
    let others = [
        "mine.backup".to_owned(),
        "swarm-c1a2b3c4d5e6-before-upgrade.backup".to_owned(),
        format!("{}.old", name(1)),
        format!("copy-{}", name(1)),
        file_name("another0swarm", DAY),
        String::new(),
    ];
    let names: Vec<String> = (1..=5)
        .map(name)
        .chain(others)
        .chain([part(1), part(4), part(5)])
        .collect();
    let gone = |keep| obsolete_files(&names, &name(5), keep);
    assert_eq!(gone(3), [name(2), name(1), part(1)]);
    assert_eq!(gone(5), [""; 0]);
    assert_eq!(gone(100), [""; 0]);
    assert_eq!(
        gone(1),
        [name(4), name(3), name(2), name(1), part(1), part(4)]
    );
    // A clock that was set back does not make the new one the oldest.
    assert_eq!(
        obsolete_files(&names, &name(1), 2),
        [name(4), name(3), name(2), part(1), part(4)]
    );
}

#[test]
fn invalid_schedule_error_names_the_field() {
    type Break = fn(&mut BackupSchedule);
    let private = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";
    assert_eq!(validate("backup", &daily()), Ok(()));
    let broken: [(&str, Break); 10] = [
        ("backup.cron", |s| s.cron.clear()),
        ("backup.cron", |s| s.cron = "0 3 * *".to_owned()),
        ("backup.timezone", |s| s.timezone = "Mars".to_owned()),
        ("backup.recipients", |s| s.recipients.clear()),
        ("backup.recipients[1]", |s| {
            s.recipients.push("age1x".to_owned())
        }),
        ("backup.directory", |s| s.directory.clear()),
        ("backup.directory", |s| s.directory = "backup".to_owned()),
        ("backup.directory", |s| s.command = "cat".to_owned()),
        ("backup.keep", |s| s.keep = Some(0)),
        ("backup.keep", |s| {
            (s.directory, s.command, s.keep) = (String::new(), "cat".to_owned(), Some(3));
        }),
    ];
    for (field, breaks) in broken {
        let mut schedule = daily();
        breaks(&mut schedule);
        assert_eq!(validate("backup", &schedule).unwrap_err().field, field);
    }
    let mut secret = daily();
    secret.recipients = vec![private.to_owned()];
    let refused = validate("backup", &secret).unwrap_err().to_string();
    assert!(!refused.contains("GFPYY"), "{refused}");
}

#[test]
fn a_schedule_is_stored_with_its_defaults() {
    let stored = canonical_schedule(&BackupSchedule {
        cron: " 0  3 * * * ".to_owned(),
        timezone: "europe/berlin".to_owned(),
        recipients: vec![format!(" {}", KEY.to_uppercase())],
        ..daily()
    });
    let wanted = BackupSchedule {
        timezone: "Europe/Berlin".to_owned(),
        keep: Some(KEEP_DEFAULT),
        ..daily()
    };
    assert_eq!(stored, wanted);
    let spec = ClusterSpec {
        backup: Some(daily()),
        ..ClusterSpec::default()
    };
    let stored = crate::state::cluster::canonical_cluster_spec(&spec);
    assert_eq!(
        crate::state::cluster::canonical_cluster_spec(&stored),
        stored
    );
}

#[test]
fn files_with_earlier_names_count_towards_retention() {
    let name =
        |owner: &str, day: i64| volume_file_name("c1", owner, "data", day * 86_400 * SECOND_NS);
    let names = [
        name("zeta-db", 1),
        name("other-db", 2),
        name("alpha-db", 3),
        name("db", 4),
        name("db", 5),
    ];
    let aliases = [name("alpha-db", 5), name("zeta-db", 5)];
    let removed = |keep| obsolete_files_with_aliases(&names, &name("db", 5), &aliases, keep);
    assert_eq!(removed(3), [name("zeta-db", 1)]);
    assert_eq!(removed(2), [name("alpha-db", 3), name("zeta-db", 1)]);
}
