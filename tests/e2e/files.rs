//! Secrets and configs: mounted as specified, never on a worker's disk, and updated under
//! running services.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::lab::{IMAGE, Lab};
use crate::view::{CONVERGE, Container};
use crate::wait::eventually;

/// Unique strings that cannot occur on a disk by accident.
const FIRST: &str = "b9c1f0-first-secret-74d2";
const SECOND: &str = "e83a55-second-secret-10fb";

fn write(folder: &Path, name: &str, data: &[u8]) -> String {
    let path = folder.join(name);
    std::fs::write(&path, data).unwrap();
    path.display().to_string()
}

fn read(lab: &Lab, container: &Container, path: &str) -> String {
    try_read(lab, container, path).unwrap()
}

/// Reads a file in a container. Fails while the container starts or stops.
fn try_read(lab: &Lab, container: &Container, path: &str) -> Result<String, String> {
    let said = lab.try_docker(container.host, &["exec", &container.id, "cat", path]);
    match said.code {
        0 => Ok(said.out),
        _ => Err(said.err),
    }
}

/// Returns the files of a host's daemon and engine, logs included, that contain `data`.
fn on_disk(lab: &Lab, host: usize, data: &str) -> String {
    let home = lab.data(host).parent().map(PathBuf::from).unwrap();
    let found = Command::new("grep")
        .args(["-rlaF", "--devices=skip", data])
        .arg(home)
        .output()
        .unwrap();
    String::from_utf8_lossy(&found.stdout).into_owned()
}

/// Waits for the only container of `web` to have `data` as its secret, and returns it.
fn until_secret(lab: &Lab, data: &str) -> Container {
    eventually(CONVERGE, "web has the secret", || {
        let containers = lab.containers(&[2], "web");
        match containers.as_slice() {
            [one] if try_read(lab, one, "/run/secrets/tls.key").as_deref() == Ok(data) => {
                Ok(one.clone())
            }
            other => Err(format!("{other:?}")),
        }
    })
}

#[test]
fn secret_reaches_its_container_but_no_worker_disk() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    let folder = tempfile::tempdir().unwrap();
    let first = write(folder.path(), "first", FIRST.as_bytes());
    let second = write(folder.path(), "second", SECOND.as_bytes());
    let template = b"{{secret \"tls.key\"}} on {{.Node.Hostname}} in {{.Service.Name}}";
    let site = write(folder.path(), "site", template);
    let broken = write(folder.path(), "broken", b"one\ntwo {{.Nope}}");
    let large = write(folder.path(), "large", &vec![b'x'; 1_023_999]);

    lab.ok(1, &["secret", "create", "key", &first]);
    lab.ok(
        1,
        &[
            "config",
            "create",
            "--template-driver",
            "golang",
            "site",
            &site,
        ],
    );
    lab.ok(1, &["config", "create", "large", &large]);
    lab.skep(1, &["secret", "create", "KEY", &first])
        .expect_refusal(1, &["secret key already exists"]);
    lab.skep(
        1,
        &[
            "config",
            "create",
            "--template-driver",
            "golang",
            "bad",
            &broken,
        ],
    )
    .expect_refusal(1, &["line 2", "Nope"]);
    let on_second = format!("node.hostname=={}", lab.name(2));
    lab.ok(
        1,
        &[
            "service",
            "create",
            "--name",
            "web",
            "--constraint",
            &on_second,
            // The delay covers the agent's restart below, even on a busy machine.
            "--replace-after",
            "10m",
            "--secret",
            "source=key,target=tls.key,uid=33,gid=34,mode=0440",
            "--config",
            "source=site,target=/etc/site.conf",
            "--config",
            "large",
            IMAGE,
        ],
    );
    let container = until_secret(&lab, FIRST);
    let exec = |args: &[&str]| {
        let args = [&["exec", &container.id][..], args].concat();
        lab.docker(2, &args).trim().to_owned()
    };
    assert_eq!(
        exec(&["busybox", "stat", "-c", "%u %g %a", "/run/secrets/tls.key"]),
        "33 34 440"
    );
    assert_eq!(
        exec(&["busybox", "stat", "-c", "%u %g %a", "/etc/site.conf"]),
        "0 0 444"
    );
    assert_eq!(exec(&["busybox", "stat", "-c", "%s", "/large"]), "1023999");
    let expected = format!("{FIRST} on {} in web", lab.name(2));
    assert_eq!(read(&lab, &container, "/etc/site.conf"), expected);
    let mounts = exec(&["busybox", "grep", "/run/secrets/tls.key", "/proc/mounts"]);
    assert!(
        mounts.contains("tmpfs") && mounts.contains(" ro"),
        "{mounts}"
    );
    assert_eq!(
        on_disk(&lab, 2, FIRST),
        "",
        "a secret is on the worker's disk"
    );
    for command in [
        &["secret", "inspect", "key"][..],
        &["secret", "ls"],
        &["service", "inspect", "web"],
    ] {
        assert!(!lab.ok(1, command).contains(FIRST));
    }

    // New content triggers a rolling update, which can be rolled back.
    lab.ok(1, &["secret", "update", "key", &second]);
    let rolled = until_secret(&lab, SECOND);
    assert_ne!(rolled.id, container.id);
    lab.ok(1, &["service", "rollback", "web"]);
    until_secret(&lab, FIRST);
    lab.ok(1, &["secret", "update", "key", &second]);
    let before = until_secret(&lab, SECOND);
    lab.skep(1, &["secret", "rm", "key"])
        .expect_refusal(1, &["secret 'key' is in use by the following service: web"]);

    // During a restart of the agent, containers keep running; new ones get their files too.
    lab.run(&["kill-daemon", "2"]);
    assert_eq!(read(&lab, &before, "/run/secrets/tls.key"), SECOND);
    lab.run(&["start-daemon", "2"]);
    lab.until_ready(2);
    lab.ok(1, &["service", "scale", "web=2"]);
    let both = lab.until_containers(&[2], "web", 2);
    assert!(
        both.contains(&before),
        "the agent's restart replaced a container"
    );
    for container in &both {
        assert_eq!(read(&lab, container, "/run/secrets/tls.key"), SECOND);
    }

    lab.ok(1, &["service", "rm", "web"]);
    lab.until_containers(&[2], "web", 0);
    let files = lab
        .data(2)
        .with_file_name("skep.files")
        .display()
        .to_string();
    eventually(CONVERGE, "nothing is left in memory", || {
        let left = lab.inside(2, &["ls", &files]);
        if left.trim().is_empty() {
            Ok(())
        } else {
            Err(left)
        }
    });
    lab.ok(1, &["secret", "rm", "key"]);
    assert_eq!(lab.ok(1, &["secret", "ls", "-q"]), "");
    assert_eq!(on_disk(&lab, 2, SECOND), "");
}

#[test]
fn secrets_work_with_userns_remap_and_engine_log_limits() {
    let Some(lab) = Lab::swarm(1, 1) else { return };
    let folder = tempfile::tempdir().unwrap();
    let ranges = b"nobody:500000:65536\nnogroup:600000:65536\n";
    let ranges = write(folder.path(), "ranges", ranges);
    for file in ["/etc/subuid", "/etc/subgid"] {
        lab.inside(1, &["mount", "--bind", &ranges, file]);
    }
    lab.restart_engine_with(1, "--userns-remap nobody:nogroup --log-opt max-size=3m");
    lab.run(&["image", "--build-web", IMAGE]);
    let secret = write(folder.path(), "key", FIRST.as_bytes());
    lab.ok(1, &["secret", "create", "key", &secret]);
    let mounted = "source=key,uid=7,gid=8,mode=0400";
    lab.create("web", 1, &["--secret", mounted]);
    let web = &lab.until_containers(&[1], "web", 1)[0];
    let look = "busybox stat -c %u:%g /run/secrets/key; cat /run/secrets/key";
    let seen = lab.docker(1, &["exec", "--user", "7", &web.id, "sh", "-c", look]);
    assert_eq!(seen, format!("7:8\n{FIRST}"));
    let format = "{{.HostConfig.LogConfig.Config}}";
    let log = lab.docker(1, &["inspect", "--format", format, &web.id]);
    assert_eq!(log.trim(), "map[max-size:3m]");
}
