//! Autolock: managers with encrypted keys, which wait for the unlock key when they start.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use crate::identity::files_below;
use crate::lab::{Lab, Said};
use crate::view::CONVERGE;
use crate::wait::eventually;

const NO_KEY: &str = "SWMKEY-1-BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc";

/// Runs `skep swarm unlock` with the key on its stdin.
fn unlock(lab: &Lab, host: usize, key: &str) -> Said {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key");
    std::fs::write(&path, format!("{key}\n")).unwrap();
    let mut command = lab.skep_command(host, &["swarm", "unlock"]);
    command.stdin(Stdio::from(File::open(&path).unwrap()));
    Said::of_with_stdin(command)
}

fn keys(lab: &Lab, host: usize) -> String {
    let path = lab.data(host).join("certificates/manager-keys.json");
    std::fs::read_to_string(path).unwrap_or_default()
}

/// Returns the name of the key that a manager is locked with.
fn locked_with(lab: &Lab, host: usize) -> Option<String> {
    let keys: serde_json::Value = serde_json::from_str(&keys(lab, host)).ok()?;
    Some(keys.get("locked")?.get("key")?.as_str()?.to_owned())
}

fn private_key_is_open(lab: &Lab, host: usize) -> bool {
    let path = lab.data(host).join("certificates/swarm-node.key");
    std::fs::read_to_string(path)
        .unwrap()
        .contains("PRIVATE KEY")
}

fn until_locked(lab: &Lab, hosts: &[usize], locked: bool) {
    eventually(CONVERGE, "keys on disk are as the swarm wants them", || {
        for host in hosts {
            let is = locked_with(lab, *host).is_some();
            if is != locked || private_key_is_open(lab, *host) == locked {
                return Err(format!("host {host}: {}", keys(lab, *host)));
            }
        }
        Ok(())
    });
}

fn restart(lab: &Lab, host: usize) {
    lab.run(&["kill-daemon", &host.to_string()]);
    lab.run(&["start-daemon", &host.to_string()]);
}

fn until_manager(lab: &Lab, by: usize, host: usize) {
    lab.until_node(by, host, "Status", "Ready");
    lab.until_manager(by, host);
}

fn holds(folder: &Path, word: &[u8]) -> bool {
    let files = files_below(folder);
    assert!(!files.is_empty(), "{} is empty", folder.display());
    files.iter().any(|path| {
        let bytes = std::fs::read(path).unwrap_or_default();
        bytes.windows(word.len()).any(|part| part == word)
    })
}

#[test]
fn locked_manager_awaits_key_while_containers_run() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    lab.create("web", 3, &[]);
    lab.until_containers(&[1, 2, 3], "web", 3);
    let leader = lab.leader(1);
    let [away, third] = lab.hosts().filter(|h| *h != leader).collect::<Vec<_>>()[..] else {
        panic!("not three hosts");
    };

    let said = lab.ok(leader, &["swarm", "update", "--autolock"]);
    let first = lab
        .ok(away, &["swarm", "unlock-key", "-q"])
        .trim()
        .to_owned();
    assert!(
        first.starts_with("SWMKEY-1-") && said.contains(&first),
        "{said}"
    );
    until_locked(&lab, &[1, 2, 3], true);

    // A locked manager starts, but only reports that it is locked.
    let before = lab.containers(&[away], "web");
    assert!(!before.is_empty());
    restart(&lab, away);
    lab.skep(away, &["node", "ls"])
        .expect_refusal(1, &["needs to be unlocked", "skep swarm unlock"]);
    let info = lab.ok(away, &["info"]);
    assert!(info.contains("Swarm: locked"), "{info}");
    assert_eq!(lab.containers(&[away], "web"), before, "containers run on");
    lab.skep(away, &["swarm", "leave"])
        .expect_refusal(1, &["locked", "--force"]);
    lab.skep(away, &["swarm", "init", "--force-new-cluster"])
        .expect_refusal(1, &["needs to be unlocked"]);
    unlock(&lab, away, "hunter2").expect_refusal(1, &["SWMKEY-1-"]);
    unlock(&lab, away, NO_KEY).expect_refusal(1, &["invalid key"]);
    unlock(&lab, away, &first).expect_ok("unlock");
    until_manager(&lab, leader, away);
    unlock(&lab, away, &first).expect_refusal(1, &["swarm is not locked"]);

    // A manager that was down during the key rotation needs the previous key.
    lab.run(&["kill-daemon", &away.to_string()]);
    let second = lab.ok(leader, &["swarm", "unlock-key", "--rotate", "-q"]);
    let second = second.trim();
    assert_ne!(second, first);
    lab.run(&["start-daemon", &away.to_string()]);
    unlock(&lab, away, second).expect_refusal(1, &["invalid key", "rotated"]);
    unlock(&lab, away, &first).expect_ok("unlock with the key from before");
    until_manager(&lab, leader, away);
    eventually(CONVERGE, "every manager is locked with the new key", || {
        let names: Vec<_> = lab.hosts().map(|h| locked_with(&lab, h)).collect();
        let same = names.iter().all(|name| name.is_some() && *name == names[0]);
        same.then_some(()).ok_or(format!("{names:?}"))
    });
    restart(&lab, away);
    unlock(&lab, away, second).expect_ok("unlock with the new key");
    until_manager(&lab, leader, away);

    // A worker has no manager keys; they are locked once it is promoted.
    lab.ok(leader, &["node", "demote", &lab.name(third)]);
    eventually(CONVERGE, "a worker has no keys to lock", || {
        let keys = keys(&lab, third);
        (keys.is_empty() && private_key_is_open(&lab, third))
            .then_some(())
            .ok_or(keys)
    });
    restart(&lab, third);
    lab.until_node(leader, third, "Status", "Ready");
    lab.ok(leader, &["node", "promote", &lab.name(third)]);
    until_manager(&lab, leader, third);
    until_locked(&lab, &[third], true);

    lab.ok(leader, &["swarm", "update", "--autolock=false"]);
    until_locked(&lab, &[1, 2, 3], false);
    lab.skep(leader, &["swarm", "unlock-key"])
        .expect_refusal(1, &["no unlock key"]);
    lab.skep(leader, &["swarm", "unlock-key", "--rotate"])
        .expect_refusal(1, &["autolock is not turned on"]);
    restart(&lab, third);
    until_manager(&lab, leader, third);
    lab.until_running(leader, "web", 3);
}

#[test]
fn autolocked_swarm_can_be_left_without_its_key() {
    let Some(lab) = Lab::without_swarm(1) else {
        return;
    };
    let said = lab.ok(
        1,
        &[
            "swarm",
            "init",
            "--autolock",
            "--advertise-addr",
            &lab.ip(1),
        ],
    );
    assert!(said.contains("SWMKEY-1-"), "{said}");
    let shown = lab.ok(1, &["swarm", "inspect"]);
    assert!(shown.contains("\"AutoLockManagers\": true"), "{shown}");
    assert!(!shown.contains("SWMKEY"), "{shown}");
    until_locked(&lab, &[1], true);
    let token = lab.token("worker");
    let secret = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(secret.path(), "correct horse battery staple").unwrap();
    lab.ok(
        1,
        &[
            "secret",
            "create",
            "word",
            &secret.path().display().to_string(),
        ],
    );
    for word in [
        "correct horse battery",
        token.as_str(),
        "EC PRIVATE KEY",
        "BEGIN PRIVATE KEY",
    ] {
        assert!(
            !holds(&lab.data(1), word.as_bytes()),
            "{word} is on the disk"
        );
    }
    restart(&lab, 1);
    lab.skep(1, &["secret", "ls"])
        .expect_refusal(1, &["needs to be unlocked"]);
    lab.skep(1, &["swarm", "join", "--token", &token, "10.0.0.9"])
        .expect_refusal(1, &["needs to be unlocked"]);
    lab.ok(1, &["swarm", "leave", "--force"]);
    assert!(lab.ok(1, &["info"]).contains("Swarm: inactive"));
    lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    restart(&lab, 1);
    lab.until_ready(1);
}
