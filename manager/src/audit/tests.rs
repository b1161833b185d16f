//! Tests the log on disk, and the merge of several logs.

use std::path::Path;
use std::time::Duration;

use futures_util::stream;
use skep_proto::v1::{AuditFilter, AuditGap};

use super::*;
use crate::identity::{BootstrapOptions, bootstrap_swarm};

const WAIT: Duration = Duration::from_secs(30);

fn credentials() -> Credentials {
    let made = bootstrap_swarm(BootstrapOptions::default()).unwrap();
    Credentials::from_pem(&made.cert_pem, &made.key_pem, &made.root_pem).unwrap()
}

fn open(dir: &Path) -> AuditLog {
    AuditLog::open(Some(dir.to_owned()), credentials())
}

fn record(user: &str, action: &str) -> AuditRecord {
    AuditRecord {
        user: user.to_owned(),
        action: action.to_owned(),
        ..AuditRecord::default()
    }
}

async fn next(records: &mut AuditRecordStream) -> Option<Item> {
    let next = tokio::time::timeout(WAIT, records.next()).await.unwrap()?;
    next.unwrap().item
}

async fn actions(mut records: AuditRecordStream) -> Vec<String> {
    let mut all = Vec::new();
    while let Some(Item::Batch(batch)) = next(&mut records).await {
        all.extend(batch.records.into_iter().map(|record| record.action));
    }
    all
}

#[tokio::test]
async fn records_survive_restart_and_torn_record_is_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    log.write(record("ann", "one"));
    assert_eq!(
        actions(log.records(0, false, AuditRecordFilter::default())).await,
        ["one"]
    );
    drop(log);
    let [file] = disk::list_segments(Some(dir.path()), 0).try_into().unwrap();
    let mut data = std::fs::read(&file).unwrap();
    data.extend_from_slice(&[40, 8, 1]);
    std::fs::write(&file, data).unwrap();

    let log = open(dir.path());
    log.write(record("bob", "two"));
    let all = || log.records(0, false, AuditRecordFilter::default());
    assert_eq!(actions(all()).await, ["one", "two"]);
    let user = AuditFilter {
        key: "user".to_owned(),
        value: "bob".to_owned(),
    };
    let of_bob = AuditRecordFilter::new(&[user]).unwrap();
    assert_eq!(actions(log.records(0, false, of_bob)).await, ["two"]);
    let Some(Item::Batch(batch)) = next(&mut all()).await else {
        panic!("no batch");
    };
    let since_ns = batch.records[0].at_ns + 1;
    let later = log.records(since_ns, false, AuditRecordFilter::default());
    assert_eq!(actions(later).await, ["two"]);
}

#[tokio::test]
async fn unreadable_newest_file_does_not_stop_logging() {
    let dir = tempfile::tempdir().unwrap();
    // Not even root can read a directory as a file.
    std::fs::create_dir(dir.path().join(format!("{:020}.log", 1))).unwrap();
    let log = open(dir.path());
    log.write(record("ann", "one"));
    // Answers once the record is written.
    let told = log
        .records(0, false, AuditRecordFilter::default())
        .next()
        .await;
    let error = told.unwrap().unwrap_err();
    assert!(error.message.contains("cannot read"), "{error}");
    let [_, begun] = disk::list_segments(Some(dir.path()), 0).try_into().unwrap();
    let [written] = disk::read_segment(&begun).unwrap().try_into().unwrap();
    assert_eq!(written.action, "one");
}

#[tokio::test]
async fn oldest_records_are_dropped_when_log_is_full() {
    let dir = tempfile::tempdir().unwrap();
    let limits = disk::AuditLogLimits {
        file_bytes: 1_000,
        bytes: 5_000,
    };
    let open = || {
        let place = Some(dir.path().to_owned());
        let (log, start) = AuditLog::with_deferred_writer(place, limits, credentials());
        start();
        log
    };
    let size = || {
        let files = disk::list_segments(Some(dir.path()), 0);
        let sizes = files
            .iter()
            .map(|file| std::fs::metadata(file).unwrap().len());
        sizes.sum::<u64>()
    };
    let mut numbers = 0..;
    // Across restarts, which continue the newest file.
    for _ in 0..20 {
        let log = open();
        for n in numbers.by_ref().take(100) {
            log.write(record("ann", &n.to_string()));
        }
        let kept = actions(log.records(0, false, AuditRecordFilter::default())).await;
        let last = numbers.start - 1;
        let first = numbers.start - kept.len();
        let expected: Vec<String> = (first..=last).map(|n| n.to_string()).collect();
        assert_eq!(kept, expected);
        assert!(kept.len() > 100 || numbers.start == 100, "{}", kept.len());
        assert!(size() <= limits.bytes, "{}", size());
    }
    assert!(size() > limits.bytes - 2 * limits.file_bytes, "{}", size());
}

#[tokio::test]
async fn slow_audit_log_does_not_block_calls() {
    let dir = tempfile::tempdir().unwrap();
    let place = Some(dir.path().to_owned());
    let (log, start) = AuditLog::with_deferred_writer(place, disk::LIMITS, credentials());
    for n in 0..QUEUE_MAX + 7 {
        log.write(record("ann", &n.to_string()));
    }
    start();
    let mut records = log.records(0, false, AuditRecordFilter::default());
    let mut all = Vec::new();
    while let Some(Item::Batch(batch)) = next(&mut records).await {
        all.extend(batch.records);
    }
    assert_eq!(all.len(), QUEUE_MAX + 1);
    let lost = all.iter().find(|record| record.action == "audit").unwrap();
    let expected = "7 audit records were dropped: too many arrived at once";
    assert_eq!(lost.refused, expected);
}

#[tokio::test]
async fn follower_gets_each_record_once() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    log.write(record("ann", "old"));
    let mut followed = log.records(0, true, AuditRecordFilter::default());
    let Some(Item::Batch(old)) = next(&mut followed).await else {
        panic!("no batch");
    };
    assert_eq!(old.records.len(), 1);
    assert_eq!(next(&mut followed).await, Some(Item::Live(AuditLive {})));
    // More than a reader may lag behind.
    for n in 0..3 * LIVE_MAX {
        log.write(record("ann", &n.to_string()));
    }
    let mut told = Vec::new();
    while told.len() < 3 * LIVE_MAX {
        let Some(Item::Batch(batch)) = next(&mut followed).await else {
            panic!("no batch");
        };
        told.extend(batch.records.into_iter().map(|record| record.action));
    }
    let expected: Vec<String> = (0..3 * LIVE_MAX).map(|n| n.to_string()).collect();
    assert_eq!(told, expected);
}

#[tokio::test]
async fn logs_are_merged_by_time_and_a_missing_one_is_named() {
    let at = |at_ns| AuditRecord {
        at_ns,
        ..AuditRecord::default()
    };
    let part = |item| Ok(AuditResponse { item: Some(item) });
    let log = |times: &[i64]| {
        let batches: Vec<Result<AuditResponse>> = times
            .chunks(2)
            .map(|two| part(records_to_response(two.iter().map(|ns| at(*ns)).collect())))
            .collect();
        stream::iter(batches).boxed()
    };
    let broken = stream::iter([Err(Error::unavailable("it is down"))]).boxed();
    let mut merged = merge(vec![
        ("alpha".to_owned(), log(&[1, 4, 5, 9])),
        ("beta".to_owned(), broken),
        ("gamma".to_owned(), log(&[2, 3, 6])),
    ]);
    let (mut times, mut gaps) = (Vec::new(), Vec::new());
    while let Some(item) = next(&mut merged).await {
        match item {
            Item::Batch(batch) => times.extend(batch.records.into_iter().map(|r| r.at_ns)),
            Item::Gap(gap) => gaps.push(gap),
            Item::Live(_) => panic!("nobody follows"),
        }
    }
    assert_eq!(times, [1, 2, 3, 4, 5, 6, 9]);
    let gap = AuditGap {
        manager: "beta".to_owned(),
        reason: "it is down".to_owned(),
    };
    assert_eq!(gaps, [gap]);
}

#[test]
fn filters_have_known_keys_and_alternatives() {
    let filter = |terms: &[(&str, &str)]| {
        let terms: Vec<AuditFilter> = terms
            .iter()
            .map(|(key, value)| AuditFilter {
                key: (*key).to_owned(),
                value: (*value).to_owned(),
            })
            .collect();
        AuditRecordFilter::new(&terms)
    };
    let update = record("ann", "service update");
    for (terms, wanted) in [
        (&[("user", "ann")][..], true),
        (&[("user", "bob"), ("user", "ann")][..], true),
        (&[("user", "ann"), ("action", "secret")][..], false),
        (&[("action", "service")][..], true),
        (&[("action", "serv")][..], false),
        (&[("result", "done")][..], true),
        (&[("result", "refused")][..], false),
    ] {
        assert_eq!(filter(terms).unwrap().matches(&update), wanted, "{terms:?}");
    }
    let unknown = filter(&[("colour", "red")]).unwrap_err();
    assert_eq!(unknown.message, "invalid filter 'colour'");
}
