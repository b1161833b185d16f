//! Tests of writing scheduled backups to real directories and commands.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::stream;
use skep_proto::backup;
use skep_proto::v1::BackupHead;
use tokio::sync::{mpsc, oneshot};

use super::*;
use crate::backup::{BackupInput, DecryptionKey, Identity};

fn parts(complete: bool) -> BoxStream<'static, Result<BackupPart>> {
    let mut parts = vec![
        backup::format_version_line().into_bytes(),
        backup::encode_head(BackupHead::default()),
    ];
    if complete {
        parts.push(backup::encode_end(0));
    }
    let part = |data: Vec<u8>| Ok(BackupPart { data: data.into() });
    stream::iter(parts.into_iter().map(part)).boxed()
}

fn due(key: &Identity, directory: &Path, command: &str, hour: u32) -> SwarmBackupJob {
    let directory = match command {
        "" => directory.display().to_string(),
        _ => String::new(),
    };
    SwarmBackupJob {
        schedule: BackupSchedule {
            recipients: vec![key.recipient().to_string()],
            directory,
            command: command.to_owned(),
            keep: Some(2),
            ..BackupSchedule::default()
        },
        name: name(hour),
        content: parts(true),
    }
}

fn name(hour: u32) -> String {
    format!("swarm-c1-20260102T{hour:02}0000Z.backup")
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort();
    names
}

fn opens(path: &Path, key: &Identity) {
    let opener = DecryptionKey::Identities(vec![key.clone()]);
    let input = BackupInput::open(path).unwrap();
    let content = input.decrypt(Some(&opener)).unwrap();
    content.for_each_item(|_| {}).unwrap();
}

#[tokio::test]
async fn files_are_complete_and_replace_only_their_own_kind() {
    let folder = tempfile::tempdir().unwrap();
    let (key, scheduled) = (
        Identity::generate().unwrap(),
        ScheduledBackupWriter::default(),
    );
    fs::write(folder.path().join("mine"), "").unwrap();
    for hour in 1..=4 {
        let bytes = scheduled.write(due(&key, folder.path(), "", hour)).await;
        let size = fs::metadata(folder.path().join(name(hour))).unwrap().len();
        assert_eq!(bytes, Ok(size));
    }
    assert_eq!(names(folder.path()), ["mine".to_owned(), name(3), name(4)]);
    opens(&folder.path().join(name(4)), &key);

    // A backup that fails replaces nothing.
    let mut torn = due(&key, folder.path(), "", 5);
    torn.content = parts(false);
    scheduled.write(torn).await.unwrap_err();
    assert_eq!(names(folder.path()).len(), 3);
    let missing = folder.path().join("missing");
    let error = scheduled
        .write(due(&key, &missing, "", 6))
        .await
        .unwrap_err();
    assert!(error.message.contains("does not exist"), "{error}");
    assert!(!missing.exists());
}

#[tokio::test]
async fn command_receives_backup_and_its_failure_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let (key, scheduled) = (
        Identity::generate().unwrap(),
        ScheduledBackupWriter::default(),
    );
    let run = |command: &str| scheduled.write(due(&key, folder.path(), command, 1));
    let into = format!("cat > {}/$SKEP_BACKUP_NAME", folder.path().display());
    run(&into).await.unwrap();
    opens(&folder.path().join(name(1)), &key);

    let error = run("cat > /dev/null; echo no such bucket >&2; exit 3").await;
    let error = error.unwrap_err().message;
    assert!(error.ends_with("exit status 3: no such bucket"), "{error}");
    // One that ends before it reads anything tells its own reason, too.
    let error = run("echo no such bucket >&2; exit 4").await;
    let error = error.unwrap_err().message;
    assert!(error.ends_with("exit status 4: no such bucket"), "{error}");
    // The error output is not awaited for longer than the command.
    let error = run("sleep 5 & exec cat > /dev/null").await;
    assert!(error.is_ok(), "{error:?}");
}

#[tokio::test]
async fn command_is_killed_before_accepting_a_partial_backup() {
    let folder = tempfile::tempdir().unwrap();
    let (key, scheduled) = (
        Identity::generate().unwrap(),
        ScheduledBackupWriter::default(),
    );
    let done = folder.path().join("done");
    let command = format!("cat > /dev/null; touch {}", done.display());
    let mut torn = due(&key, folder.path(), &command, 1);
    torn.content = parts(false);
    scheduled.write(torn).await.unwrap_err();

    // One that hangs ends with the wait for it, and frees its place.
    let mut endless = due(&key, folder.path(), &command, 2);
    endless.content = parts(false).chain(stream::pending()).boxed();
    let wait = tokio::time::timeout(Duration::from_millis(300), scheduled.write(endless));
    assert!(wait.await.is_err());
    let start = Instant::now();
    while scheduled.place.available_permits() == 0 {
        assert!(start.elapsed() < Duration::from_secs(10));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(!done.exists());
}

#[tokio::test]
async fn partially_read_volume_leaves_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let (key, scheduled) = (
        Identity::generate().unwrap(),
        ScheduledBackupWriter::default(),
    );
    let schedule = due(&key, folder.path(), "", 1).schedule;
    for is_whole in [false, true] {
        let (begin, begun) = oneshot::channel();
        let (out, pieces) = mpsc::channel(4);
        tokio::spawn(async move {
            begun.await.unwrap();
            out.send(Some("content".into())).await.unwrap();
            if is_whole {
                out.send(None).await.unwrap();
            }
        });
        let parts = volumes::backup_chunk_stream(begin, pieces);
        let written = scheduled
            .write_backup(schedule.clone(), name(1), Vec::new(), parts, None)
            .await;
        assert_eq!(written.is_ok(), is_whole, "{written:?}");
        assert_eq!(names(folder.path()).len(), usize::from(is_whole));
    }
    // Nothing is read for a directory that is missing.
    let missing = due(&key, &folder.path().join("missing"), "", 1).schedule;
    let (begin, begun) = oneshot::channel();
    let parts = volumes::backup_chunk_stream(begin, mpsc::channel(1).1);
    scheduled
        .write_backup(missing, name(2), Vec::new(), parts, None)
        .await
        .unwrap_err();
    assert!(begun.await.is_err());
}
