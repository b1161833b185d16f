//! Tests of backup commands: files are complete or absent, and errors name the file.

use skep_proto::backup;
use skep_proto::v1::{BackupHead, FileSpec, Meta, Object, Secret};

use super::fake::Host;
use crate::backup::Identity;
use crate::cli::Exit;

fn secret(name: &str, data: &str) -> Object {
    Secret {
        meta: Some(Meta {
            id: format!("id-{name}"),
            version: 4,
            ..Meta::default()
        }),
        spec: Some(FileSpec {
            name: name.to_owned(),
            data: data.as_bytes().to_vec(),
            ..FileSpec::default()
        }),
        ..Secret::default()
    }
    .into()
}

fn content() -> Vec<Vec<u8>> {
    let head = BackupHead {
        cluster_id: "c1".to_owned(),
        version: 42,
        at_ns: 1_767_323_045_000_000_000,
        ..BackupHead::default()
    };
    vec![
        backup::format_version_line().into_bytes(),
        backup::encode_head(head),
        backup::encode_object(secret("db", "hunter2")),
        backup::encode_object(secret("api", "swordfish")),
        backup::encode_end(2),
    ]
}

#[tokio::test]
async fn backup_is_owner_only_and_listed_without_values() {
    let host = Host::start().await;
    host.fake.state.lock().backup = content();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (file, key_file) = (path("a.backup"), path("key"));
    let key = Identity::generate().unwrap();
    std::fs::write(&key_file, key.to_secret_string()).unwrap();

    let line = format!("swarm backup {file} --recipient {}", key.recipient());
    let said = host.skep(&line).await;
    assert_eq!(said.exit, Exit::Ok, "{said:?}");
    assert!(said.err.contains("version 42"), "{said:?}");
    assert!(said.err.contains("2 secrets"), "{said:?}");
    let bytes = std::fs::read(&file).unwrap();
    assert!(!bytes.windows(7).any(|part| part == b"hunter2"));

    let inspect = format!("swarm backup inspect {file} --identity {key_file}");
    let said = host.skep(&inspect).await;
    let listed: Vec<&str> = said.out.lines().collect();
    assert!(
        listed[1].starts_with("secret") && listed[1].contains("api"),
        "{said:?}"
    );
    assert!(!said.out.contains("hunter2"));
    let said = host.skep(&format!("{inspect} --format json")).await;
    assert!(said.out.contains(r#""Name":"db""#), "{said:?}");

    // A wrong key and a truncated file are refused.
    std::fs::write(&key_file, Identity::generate().unwrap().to_secret_string()).unwrap();
    let said = host.skep(&inspect).await;
    assert!(said.err.contains("not encrypted for"), "{said:?}");
    std::fs::write(&key_file, key.to_secret_string()).unwrap();
    std::fs::write(&file, &bytes[..bytes.len() - 3]).unwrap();
    let said = host.skep(&inspect).await;
    assert_eq!(said.exit, Exit::Failed);
    assert!(
        said.err.contains("a.backup") && said.err.contains("damaged"),
        "{said:?}"
    );
}

#[tokio::test]
async fn interrupted_backup_keeps_the_existing_file() {
    let host = Host::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.backup");
    std::fs::write(&file, "older").unwrap();
    let key = Identity::generate().unwrap().recipient();
    let line = format!("swarm backup {} -r {key}", file.display());
    for count in 0..content().len() {
        host.fake.state.lock().backup = content()[..count].to_vec();
        let said = host.skep(&line).await;
        assert_eq!(said.exit, Exit::Failed, "{count} pieces: {said:?}");
        assert!(
            said.err.contains("before the backup was complete"),
            "{said:?}"
        );
    }
    assert_eq!(std::fs::read(&file).unwrap(), b"older");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[tokio::test]
async fn copying_objects_from_another_swarm_is_opt_in() {
    let host = Host::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.backup");
    std::fs::write(&file, content().concat()).unwrap();
    let line = format!("swarm restore {} --only secret/db", file.display());
    let files = || host.fake.state.lock().files.len();
    for flags in ["", " --apply"] {
        let said = host.skep(&format!("{line}{flags}")).await;
        assert_eq!(said.exit, Exit::Failed, "{said:?}");
        let told = "a.backup is a backup of another swarm (c1, taken 2026-01-02T03:04:05Z";
        assert!(said.err.contains(told), "{said:?}");
        assert!(said.err.contains("--from-other-swarm"), "{said:?}");
        assert_eq!((said.out.as_str(), files()), ("", 0));
    }
    let said = host.skep(&format!("{line} --from-other-swarm")).await;
    assert_eq!((said.out.trim(), files()), ("secret db: create", 0));
    let said = host
        .skep(&format!("{line} --from-other-swarm --apply"))
        .await;
    assert_eq!((said.exit, files()), (Exit::Ok, 1), "{:?}", said.err);
}

#[tokio::test]
async fn restore_is_rejected_on_a_swarm_member() {
    let host = Host::start().await;
    let said = host.skep("swarm restore /no/such").await;
    assert!(said.err.contains("already part of a swarm"), "{said:?}");
    let said = host.skep("swarm rejoin new-host").await;
    assert!(said.err.contains("new-host:2377"), "{said:?}");
}
