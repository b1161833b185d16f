//! Named volumes of tasks on a real engine: reports, checks before a container is created, subpaths.

use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;

use bollard::query_parameters::RemoveVolumeOptions;
use skep_proto::names::ACCESS_LABEL;
use skep_proto::volumes::{COPY_LABEL, UNLABELLED_PREFIX};

use super::*;

/// Returns a task that mounts the volume `data` at `/data`.
fn mounting(task_id: &str, script: &str, change: impl FnOnce(&mut Mount)) -> Assignment {
    let mut mount = Mount {
        r#type: MountType::Volume.into(),
        source: "data".into(),
        target: "/data".into(),
        ..Mount::default()
    };
    change(&mut mount);
    let mut assignment = task(task_id, script);
    container(&mut assignment).mounts = vec![mount];
    assignment
}

fn reported(seen: &leader::Seen) -> Option<Vec<(String, String)>> {
    let volumes = seen.description.as_ref()?.volumes.as_ref()?.volumes.iter();
    Some(volumes.map(|v| (v.name.clone(), v.id.clone())).collect())
}

async fn rejected(host: &Host, assignment: Assignment) -> String {
    let id = assignment.task_id.clone();
    host.leader.put(assignment);
    host.leader.until_state(&id, TaskState::Rejected).await;
    host.leader.status(&id).error
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_are_reported_and_never_replaced_silently() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    let docker = host.engine.docker().await;
    for name in [Some("by-hand".to_owned()), None] {
        let request = bollard::models::VolumeCreateRequest {
            name,
            ..Default::default()
        };
        docker.create_volume(request).await.unwrap();
    }
    let worker = host.worker().await;
    let with_data = |id: &str| Assignment {
        existing_volumes: vec!["data".into()],
        ..mounting(id, "true", |_| {})
    };
    let error = rejected(&host, with_data("early")).await;
    assert!(error.starts_with("volume data is missing"), "{error}");
    assert!(docker.inspect_volume("data").await.is_err());
    assert_eq!(host.engine.containers().await, []);

    host.leader.put(mounting("first", "true", |_| {}));
    host.leader.until_state("first", TaskState::Complete).await;
    let label = async || docker.inspect_volume("data").await.unwrap().labels[COPY_LABEL].clone();
    let engine_id = docker.info().await.unwrap().id.unwrap();
    let by_hand = ("by-hand".into(), format!("{UNLABELLED_PREFIX}{engine_id}"));
    let both = vec![by_hand, ("data".to_owned(), label().await)];
    let has_both = |seen: &mut leader::Seen| reported(seen).as_ref() == Some(&both);
    host.leader.until("both are reported", has_both).await;
    host.leader.put(with_data("second"));
    host.leader.until_state("second", TaskState::Complete).await;
    assert_eq!(label().await, both[1].1, "it is still the same copy");

    let in_memory = mounting("other", "true", |mount| {
        let options = [("type", "tmpfs"), ("device", "tmpfs")];
        mount.volume_options = options.map(|(k, v)| (k.into(), v.into())).into();
    });
    let error = rejected(&host, in_memory).await;
    assert!(error.contains("with no options, but"), "{error}");

    let removed = docker.remove_volume("by-hand", None::<RemoveVolumeOptions>);
    removed.await.unwrap();
    let has_one = |seen: &mut leader::Seen| reported(seen).as_deref() == Some(&both[1..]);
    let start = std::time::Instant::now();
    host.leader.until("the removal is reported", has_one).await;
    assert!(start.elapsed() < Duration::from_secs(20), "not by polling");
    worker.stop(Duration::from_secs(5)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn subpath_is_created_and_exposes_nothing_else() {
    if !dockerd::is_possible() {
        return;
    }
    let host = Host::new().await;
    let docker = host.engine.docker().await;
    let worker = host.worker().await;
    let below = |id: &str, script: &str, path: &str| {
        let mut assignment = mounting(id, script, |mount| {
            mount.volume_subpath = path.into();
            mount.volume_labels = [(ACCESS_LABEL.into(), "2775:999".into())].into();
        });
        container(&mut assignment).user = "1000:999".into();
        assignment
    };
    let script = "echo row >/data/table && ! test -e /.skep/0";
    host.leader.put(below("writes", script, "a/b"));
    host.leader.until_state("writes", TaskState::Complete).await;
    let root = PathBuf::from(docker.inspect_volume("data").await.unwrap().mountpoint);
    assert_eq!(std::fs::read(root.join("a/b/table")).unwrap(), b"row\n");
    let made = root.join("a").metadata().unwrap();
    assert_eq!((made.mode() & 0o7777, made.gid()), (0o2775, 999));
    let remove = async || {
        let options = None::<RemoveVolumeOptions>;
        docker.remove_volume("data", options).await
    };
    assert!(remove().await.is_err(), "the container counts as its user");
    let file = below("reads", "test $(cat /data) = row", "a/b/table");
    host.leader.put(file);
    host.leader.until_state("reads", TaskState::Complete).await;

    // The folder is resolved again when a prepared container starts.
    let late = wanted(below("late", "true", "c"), TaskState::Ready);
    host.leader.put(late.clone());
    host.leader.until_state("late", TaskState::Ready).await;
    let outside = tempfile::tempdir().unwrap();
    std::fs::remove_dir(root.join("c")).unwrap();
    symlink(outside.path(), root.join("c")).unwrap();
    host.leader.put(wanted(late, TaskState::Running));
    host.leader.until_state("late", TaskState::Failed).await;
    let error = rejected(&host, below("linked", "true", "c/d")).await;
    for error in [error, host.leader.status("late").error] {
        assert!(
            error.contains("link c points outside the volume"),
            "{error}"
        );
    }
    assert_eq!(outside.path().read_dir().unwrap().count(), 0);

    worker.leave(Duration::from_secs(30)).await.unwrap();
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap();
    assert!(!mounts.contains(root.parent().unwrap().to_str().unwrap()));
    remove().await.unwrap();
}
