//! Image pulls from a registry.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};

use super::*;
use registry::{PASSWORD, Registry, USER};

/// Size of the random file in the image: too large to arrive between two polls.
const BALLAST_BYTES: usize = 12 << 20;
/// Throttling of a slow proxy: bytes forwarded at once, and the pause after them.
const SLOW_BYTES: usize = 32 << 10;
const SLOW_PAUSE: Duration = Duration::from_millis(5);

/// Starts a throttling proxy for a registry, so that the progress of pulls can be observed.
/// Returns its address.
fn slow_door(registry: &Registry) -> String {
    let door = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = door.local_addr().unwrap().to_string();
    let registry = registry.addr().to_owned();
    std::thread::spawn(move || {
        for comes in door.incoming().flatten() {
            let Ok(goes) = TcpStream::connect(&registry) else {
                continue;
            };
            let (up, down) = (comes.try_clone().unwrap(), goes.try_clone().unwrap());
            std::thread::spawn(move || copy(up, goes, Duration::ZERO));
            std::thread::spawn(move || copy(down, comes, SLOW_PAUSE));
        }
    });
    addr
}

fn copy(mut from: TcpStream, mut to: TcpStream, pause: Duration) {
    let mut buffer = vec![0; SLOW_BYTES];
    loop {
        match from.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(count) if to.write_all(&buffer[..count]).is_err() => break,
            Ok(_) => std::thread::sleep(pause),
        }
    }
    let _ = to.shutdown(Shutdown::Both);
    let _ = from.shutdown(Shutdown::Both);
}

pub fn docker(engine: &str, args: &[&str]) {
    let done = Command::new("docker")
        .args(["-H", engine])
        .args(args)
        .stdout(Stdio::null())
        .output()
        .unwrap();
    let err = String::from_utf8_lossy(&done.stderr).into_owned();
    assert!(done.status.success(), "docker {args:?}: {err}");
}

/// Pushes an image with a shell and a large file to the registry, and removes it from the
/// host.
fn publish(engine: &str, image: &str) {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name);
    std::fs::create_dir(path("bin")).unwrap();
    std::fs::copy("/bin/busybox", path("bin/busybox")).unwrap();
    for name in ["sh", "sleep"] {
        std::os::unix::fs::symlink("busybox", path("bin").join(name)).unwrap();
    }
    let mut ballast = vec![0; BALLAST_BYTES];
    let mut random = std::fs::File::open("/dev/urandom").unwrap();
    random.read_exact(&mut ballast).unwrap();
    std::fs::write(path("ballast"), ballast).unwrap();
    let tar = tempfile::NamedTempFile::new().unwrap();
    let packed = Command::new("tar")
        .arg("-cf")
        .arg(tar.path())
        .arg("-C")
        .arg(root.path())
        .arg(".")
        .status()
        .unwrap();
    assert!(packed.success());
    docker(engine, &["import", text(tar.path()), image]);
    docker(engine, &["push", image]);
    docker(engine, &["rmi", image]);
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn credentials(registry: &Registry, password: &str) -> String {
    let addr = registry.addr();
    URL_SAFE.encode(format!(
        r#"{{"username":"{USER}","password":"{password}","serveraddress":"{addr}"}}"#
    ))
}

fn from(registry: &str, task_id: &str, auth: String) -> Assignment {
    let mut assignment = task(task_id, SERVE);
    container(&mut assignment).image = format!("{registry}/team/web:1");
    container(&mut assignment).registry_auth = auth;
    assignment
}

#[tokio::test(flavor = "multi_thread")]
async fn registry_pull_succeeds_only_when_authorised() {
    if !dockerd::is_possible() || !registry::is_possible() {
        return;
    }
    let host = Host::new().await;
    let storage = tempfile::tempdir().unwrap();
    let open = Registry::open("127.0.0.1", storage.path());
    let guarded = Registry::guarded("127.0.0.1", storage.path());
    publish(
        &host.engine.socket(),
        &format!("{}/team/web:1", open.addr()),
    );
    let worker = host.worker().await;

    let door = slow_door(&open);
    host.leader.put(from(&door, "anyone", String::new()));
    host.leader.until_state("anyone", TaskState::Running).await;
    let told = host.leader.seen(|seen| seen.messages.clone());
    let percents: Vec<i64> = told
        .iter()
        .filter_map(|message| message.strip_prefix(&format!("pulling {door}/team/web:1: ")))
        .map(|percent| percent.trim_end_matches(" %").parse().unwrap())
        .collect();
    assert!(percents.len() > 1, "{told:?}");
    assert!(percents.is_sorted(), "{percents:?}");
    assert!(percents[0] < 100, "{percents:?}");

    host.leader
        .put(from(guarded.addr(), "nobody", String::new()));
    host.leader.put(from(
        guarded.addr(),
        "wrong",
        credentials(&guarded, "beeswax"),
    ));
    for (task_id, words) in [
        ("nobody", "requires credentials"),
        ("wrong", "rejected the service's credentials"),
    ] {
        host.leader.until_state(task_id, TaskState::Rejected).await;
        let status = host.leader.status(task_id);
        assert_eq!(status.message, "failed to pull image");
        assert!(status.error.contains(words), "{}", status.error);
        let remedy = format!("docker login {}", guarded.addr());
        assert!(status.error.contains(&remedy), "{}", status.error);
        assert!(!status.error.contains("beeswax"), "{}", status.error);
    }

    host.leader.put(from(
        guarded.addr(),
        "right",
        credentials(&guarded, PASSWORD),
    ));
    host.leader.until_state("right", TaskState::Running).await;
    worker.stop(Duration::from_secs(5)).await.unwrap();

    // The host's own credentials are the fallback where the service's token has expired.
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("config.json");
    let auth = STANDARD.encode(format!("{USER}:{PASSWORD}"));
    let text = format!(
        r#"{{"auths":{{"{}":{{"auth":"{auth}"}}}}}}"#,
        guarded.addr()
    );
    std::fs::write(&file, text).unwrap();
    docker(
        &host.engine.socket(),
        &["rmi", "-f", &format!("{}/team/web:1", guarded.addr())],
    );
    let mut config = host.config(host.folder.path());
    config.registry_config = Some(file);
    let worker = Worker::start(config).await.unwrap();
    host.leader.put(from(
        guarded.addr(),
        "expired",
        credentials(&guarded, "beeswax"),
    ));
    host.leader.until_state("expired", TaskState::Running).await;
    worker.stop(Duration::from_secs(5)).await.unwrap();
}
