//! Tests when a task's secrets and configs are written and removed.

use std::os::unix::fs::MetadataExt;

use super::*;
use skep_proto::v1::{ContainerSpec, TaskSpec, TaskState};

struct Host {
    files: SecretsAndConfigs,
    folder: tempfile::TempDir,
}

impl Host {
    /// Uses a folder that is in memory already, so that no mount is left behind.
    fn new() -> Self {
        let folder = tempfile::tempdir_in("/dev/shm").unwrap();
        let files = Self::files(&folder, &BTreeSet::new());
        Self { files, folder }
    }

    fn files(folder: &tempfile::TempDir, known: &BTreeSet<String>) -> SecretsAndConfigs {
        let owner = ContainerOwner {
            cluster_id: "c".into(),
            node_id: "n1".into(),
            hostname: "host-a".into(),
        };
        SecretsAndConfigs::new(folder.path().join("files"), owner, known)
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.files.remove_all();
    }
}

fn reference(id: &str, target: &str) -> FileReference {
    FileReference {
        id: id.into(),
        name: id.into(),
        target: target.into(),
        uid: "7".into(),
        gid: "8".into(),
        mode: 0o440,
    }
}

fn file(id: &str, kind: Kind, data: &str, templating: &str) -> File {
    File {
        id: id.into(),
        kind: kind.into(),
        name: id.into(),
        data: data.into(),
        templating: templating.into(),
    }
}

fn assignment() -> Assignment {
    Assignment {
        task_id: "t1".into(),
        desired: TaskState::Running.into(),
        service_name: "web".into(),
        slot: 2,
        node_id: "n1".into(),
        spec: Some(TaskSpec {
            container: Some(ContainerSpec {
                env: vec!["MODE={{.Task.Slot}}".into()],
                secrets: vec![reference("key", "key")],
                configs: vec![reference("site", "/etc/site")],
                ..ContainerSpec::default()
            }),
            ..TaskSpec::default()
        }),
        ..Assignment::default()
    }
}

fn assignments_message(full: bool, put: Vec<Assignment>) -> Assignments {
    Assignments {
        full,
        put,
        ..Assignments::default()
    }
}

#[test]
fn task_files_match_the_spec_until_the_task_ends() {
    let host = Host::new();
    host.files.store_contents(vec![
        file("key", Kind::Secret, "hunter2", ""),
        file(
            "site",
            Kind::Config,
            "{{secret \"key\"}}@{{.Node.Hostname}}/{{env \"MODE\"}}",
            "golang",
        ),
    ]);
    host.files
        .apply_assignments(&assignments_message(true, vec![assignment()]));
    let mounts = host.files.write_task_files(&assignment()).unwrap();
    assert_eq!(mounts[0].target, "/run/secrets/key");
    assert_eq!(mounts[1].target, "/etc/site");
    assert_eq!(
        std::fs::read_to_string(&mounts[0].source).unwrap(),
        "hunter2"
    );
    assert_eq!(
        std::fs::read_to_string(&mounts[1].source).unwrap(),
        "hunter2@host-a/2"
    );
    let meta = std::fs::metadata(&mounts[0].source).unwrap();
    assert_eq!(
        (meta.uid(), meta.gid(), meta.mode() & 0o7777),
        (7, 8, 0o440)
    );
    assert_eq!(host.files.write_task_files(&assignment()).unwrap(), mounts);
    host.files.remove_task_files("t1");
    assert!(!std::path::Path::new(&mounts[0].source).exists());
}

#[test]
fn pending_files_are_awaited_and_removed_ones_rejected() {
    let host = Host::new();
    let Err(RuntimeError::Unavailable(why)) = host.files.write_task_files(&assignment()) else {
        panic!("placed without contents");
    };
    assert!(why.contains("secret key"), "{why}");
    host.files
        .store_contents(vec![file("key", Kind::Secret, "x", "")]);
    host.files
        .apply_assignments(&assignments_message(true, vec![assignment()]));
    let Err(RuntimeError::Refused(why)) = host.files.write_task_files(&assignment()) else {
        panic!("placed without contents");
    };
    assert!(
        why.contains("config site") && why.contains("no longer exists"),
        "{why}"
    );
}

#[test]
fn contents_are_dropped_with_the_last_assignment() {
    let host = Host::new();
    host.files.store_contents(vec![
        file("key", Kind::Secret, "x", ""),
        file("site", Kind::Config, "y", ""),
    ]);
    host.files
        .apply_assignments(&assignments_message(true, vec![assignment()]));
    let mut ends = assignment();
    ends.set_desired(TaskState::Shutdown);
    host.files
        .apply_assignments(&assignments_message(false, vec![ends]));
    assert!(host.files.write_task_files(&assignment()).is_err());
}

#[test]
fn template_error_does_not_leak_its_inputs() {
    let host = Host::new();
    host.files.store_contents(vec![
        file("key", Kind::Secret, "hunter2", ""),
        file(
            "site",
            Kind::Config,
            "a\n{{index (secret \"key\") \"x\"}}",
            "golang",
        ),
    ]);
    let Err(RuntimeError::Refused(why)) = host.files.write_task_files(&assignment()) else {
        panic!("filled in");
    };
    assert!(why.contains("config site: template line 2"), "{why}");
    assert!(!why.contains("hunter2"), "{why}");
}

#[test]
fn restarted_daemon_removes_orphaned_files() {
    let host = Host::new();
    let contents = || {
        vec![
            file("key", Kind::Secret, "x", ""),
            file("site", Kind::Config, "y", ""),
        ]
    };
    host.files.store_contents(contents());
    let mut other = assignment();
    other.task_id = "t2".into();
    let stays = host.files.write_task_files(&assignment()).unwrap();
    let goes = host.files.write_task_files(&other).unwrap();
    let next = Host::files(&host.folder, &["t1".to_owned()].into());
    assert!(std::path::Path::new(&stays[0].source).exists());
    assert!(!std::path::Path::new(&goes[0].source).exists());
    next.remove_task_files("t1");
    assert!(!std::path::Path::new(&stays[0].source).exists());
}
