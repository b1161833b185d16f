//! Backups on schedule and during faults, and what is restored from them.

mod restored;

use std::fs;
use std::path::Path;

use serde_json::Value;

use crate::lab::{Lab, Said, skep_binary};
use crate::view::CONVERGE;
use crate::wait::eventually;

const PASSPHRASE: &str = "correct horse battery staple";

fn write(folder: &Path, name: &str, content: &[u8]) -> String {
    let path = folder.join(name);
    fs::write(&path, content).unwrap();
    path.display().to_string()
}

/// Backup of another swarm, which is not encrypted.
const OTHER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/format-1/swarm.backup");

#[test]
fn backups_continue_through_leader_failures() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    scheduled_backups_outlive_their_leader_and_tell_why_they_fail(&lab);
    a_backup_that_cannot_be_finished_leaves_no_file(&lab);
}

fn a_backup_that_cannot_be_finished_leaves_no_file(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let passphrase = write(folder.path(), "passphrase", PASSPHRASE.as_bytes());
    let key = lab.ok(1, &["swarm", "backup", "keygen"]);
    let (key, public) = (
        write(folder.path(), "key", key.as_bytes()),
        public(&key).to_owned(),
    );
    for n in 0..6 {
        let large = write(folder.path(), "large", &vec![b'a' + n; 900 << 10]);
        lab.ok(1, &["config", "create", &format!("large{n}"), &large]);
    }
    let out = folder.path().join("out");
    fs::create_dir(&out).unwrap();
    let names = || fs::read_dir(&out).unwrap().count();
    let path = |name: &str| out.join(name).display().to_string();

    let leader = lab.leader(1);
    let other = if leader == 1 { 2 } else { 1 };
    let site = write(folder.path(), "site", b"first");
    lab.ok(1, &["config", "create", "site", &site]);
    let here = format!("node.hostname=={}", lab.name(other));
    let flags = ["--config", "source=site,target=/site", "--constraint"];
    lab.create("web", 1, &[&flags[..], &[&here]].concat());

    // Kills the leader while it sends a backup, which has begun once a file exists, and while another
    // manager is asked for one.
    let (broken, elsewhere) = std::thread::scope(|scope| {
        let back_up = |host: usize, name: &str| {
            let file = path(name);
            let args = ["swarm", "backup", &file, "--passphrase-file", &passphrase];
            let backup = lab.skep_command(host, &args);
            scope.spawn(|| Said::run(backup))
        };
        let broken = back_up(leader, "broken.backup");
        eventually(CONVERGE, "a backup has begun", || {
            (names() > 0).then_some(()).ok_or("no file yet")
        });
        let elsewhere = back_up(other, "elsewhere.backup");
        lab.run(&["kill-daemon", &leader.to_string()]);
        (broken.join().unwrap(), elsewhere.join().unwrap())
    });
    assert_eq!(broken.code, 1, "{broken}");
    // The other one is whole, or absent if it needed the leader.
    assert_eq!(names(), usize::from(elsewhere.code == 0), "{elsewhere}");
    if elsewhere.code == 0 {
        let file = path("elsewhere.backup");
        let inspect = ["swarm", "backup", "inspect", &file, "--passphrase-file"];
        let listed = lab.ok(other, &[&inspect[..], &[&passphrase]].concat());
        assert!(listed.contains("large5"), "{listed}");
        fs::remove_file(file).unwrap();
    }
    let file = path("swarm.backup");
    lab.ok(other, &["swarm", "backup", &file, "--recipient", &public]);
    assert_eq!(names(), 1);

    // A full disk leaves no file, either, and with more room there is one.
    let (small, skep) = (path("small"), skep_binary());
    let script = format!(
        "back_up() {{ {skep} swarm backup {small}/a.backup --recipient {public}; \
         echo code $?; ls -A {small} | wc -l; }}
         mkdir {small} && mount -t tmpfs -o size=1m small {small} && back_up
         mount -o remount,size=64m {small} && back_up; umount {small}"
    );
    let said = lab.try_run(&["exec", &other.to_string(), "sh", "-c", &script]);
    let lines: Vec<&str> = said.out.lines().map(str::trim).collect();
    assert_eq!(lines, ["code 1", "0", "code 0", "1"], "{said}");
    assert!(
        said.err.contains("No space left") && said.err.contains("a.backup"),
        "{said}"
    );

    // Restores a single object, but only with `--apply`.
    lab.ok(other, &["config", "rm", "large0"]);
    let one = ["swarm", "restore", &file, "--only", "config/large0"];
    let one = [&one[..], &["--identity", key.as_str()]].concat();
    let shown = lab.skep(other, &one);
    assert_eq!(shown.code, 1, "{shown}");
    assert_eq!(shown.out.trim(), "config large0: create", "{shown}");
    lab.skep(other, &["config", "inspect", "large0"])
        .expect_refusal(1, &["not found"]);
    lab.ok(other, &[&one[..], &["--apply"]].concat());
    lab.ok(other, &["config", "inspect", "large0"]);
    let shown = lab.skep(other, &one);
    assert_eq!(shown.out.trim(), "config large0: nothing would change");
    a_service_comes_back_with_its_config(lab, other, &file, &key);

    // Nothing comes from another swarm's backup by mistake.
    let own = lab.ok(other, &["swarm", "inspect", "--format", "{{.ID}}"]);
    let words = [
        "dyh0lx9dlvtc115do6azfatza",
        own.trim(),
        "--from-other-swarm",
    ];
    let one = ["swarm", "restore", OTHER, "--only", "config/settings"];
    for flags in [&[][..], &["--apply"]] {
        lab.skep(other, &[&one[..], flags].concat())
            .expect_refusal(1, &words);
    }
    lab.skep(other, &["config", "inspect", "settings"])
        .expect_refusal(1, &["not found"]);
    lab.ok(
        other,
        &[&one[..], &["--apply", "--from-other-swarm"]].concat(),
    );
    lab.ok(other, &["config", "inspect", "settings"]);
}

/// Removes the service `web` and the config that it uses, and restores both.
fn a_service_comes_back_with_its_config(lab: &Lab, host: usize, file: &str, key: &str) {
    lab.ok(host, &["service", "rm", "web"]);
    lab.ok(host, &["config", "rm", "site"]);
    let both = ["swarm", "restore", file, "--identity", key];
    let both = [&both[..], &["--only", "service/web,config/site"]].concat();
    let shown = lab.skep(host, &both);
    assert_eq!(shown.code, 1, "{shown}");
    let begins = shown.out.starts_with("config site: create\nweb: create\n");
    assert!(begins && shown.out.contains("Tasks: 1 new"), "{shown}");
    assert_eq!(lab.ok(host, &["service", "ls", "-q"]), "");

    lab.ok(host, &[&both[..], &["--apply"]].concat());
    let read = lab.ok(host, &["service", "exec", "web", "cat", "/site"]);
    assert_eq!(read, "first");
    let shown = lab.skep(host, &both);
    let unchanged = "config site: nothing would change\nweb: nothing would change\n";
    assert_eq!((shown.code, &*shown.out), (0, unchanged), "{shown}");
}

/// Returns the public half of a key file.
fn public(key: &str) -> &str {
    let mut lines = key.lines();
    let public = lines.find_map(|line| line.strip_prefix("# public key: "));
    public.unwrap()
}

/// Returns the newest scheduled backup, as `host` knows it: its name and host.
fn newest(lab: &Lab, host: usize) -> Result<(String, String), String> {
    let said = lab.skep(host, &["info", "--format", "json"]);
    let info: Value = serde_json::from_str(&said.out).map_err(|_| said.to_string())?;
    let status = &info["Swarm"]["BackupStatus"];
    let text = |field: &str| status["Last"][field].as_str().map(str::to_owned);
    let found = text("Name").zip(text("Host"));
    found.ok_or(status.to_string())
}

fn scheduled_backups_outlive_their_leader_and_tell_why_they_fail(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let (to, away) = (folder.path().join("to"), folder.path().join("away"));
    fs::create_dir(&to).unwrap();
    write(&to, "mine.backup", b"");
    let key = lab.ok(1, &["swarm", "backup", "keygen"]);
    let public = public(&key);
    let key = write(folder.path(), "key", key.as_bytes());
    // A backup may be recorded between an update's read and its write.
    let update = |host: usize, flags: &[&str]| {
        eventually(CONVERGE, "the settings are changed", || {
            let said = lab.skep(host, &[&["swarm", "update"], flags].concat());
            (said.code == 0).then_some(()).ok_or(said)
        });
    };
    let newer = |host: usize, than: &str| {
        eventually(CONVERGE, "there is a newer backup", || {
            let (name, by) = newest(lab, host)?;
            let is_newer = name.as_str() > than;
            is_newer.then_some((name.clone(), by)).ok_or(name)
        })
    };
    let directory = to.display().to_string();
    let keep = ["--backup-to", &directory, "--backup-keep", "2"];
    let every = ["--backup-schedule", "*/2 * * * * *"];
    let recipient = ["--backup-recipient", public];
    update(
        1,
        &[every, recipient, [keep[0], keep[1]], [keep[2], keep[3]]].concat(),
    );
    let (first, _) = newer(2, "");
    eventually(CONVERGE, "two are kept, and what is not theirs", || {
        let entries = fs::read_dir(&to).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> = names.collect();
        names.sort();
        let is_so = names.len() == 3 && names[0] == "mine.backup" && names[1] > first;
        is_so.then_some(()).ok_or(format!("{names:?}"))
    });

    let leader = lab.leader(1);
    let other = if leader == 1 { 2 } else { 1 };
    lab.run(&["kill-daemon", &leader.to_string()]);
    eventually(CONVERGE, "the next leader writes them", || {
        let (_, by) = newest(lab, other)?;
        (by != lab.name(leader)).then_some(()).ok_or(by)
    });

    fs::rename(&to, &away).unwrap();
    let reason = format!("directory {directory} does not exist on this host");
    eventually(CONVERGE, "the reason is told", || {
        let told = lab.ok(other, &["info"]);
        told.contains(&reason).then_some(()).ok_or(told)
    });
    let wrong = lab.skep(other, &["explain"]);
    let about = wrong.out.lines().find(|line| line.contains(&reason));
    assert!(
        about.is_some_and(|line| line.starts_with("backups of the swarm: ")),
        "{wrong}"
    );

    // Other settings are tried at once.
    let (before, _) = newest(lab, other).unwrap();
    let command = format!("cat > {}/$SKEP_BACKUP_NAME", away.display());
    update(other, &["--backup-command", &command]);
    let (name, _) = newer(other, &before);
    assert!(!lab.ok(other, &["info"]).contains("Failed:"));
    update(other, &["--backup-schedule", ""]);
    // A manager that does not lead learns of it a moment later.
    eventually(CONVERGE, "no schedule is told", || {
        let told = lab.ok(other, &["info"]);
        (!told.contains("Backups:")).then_some(()).ok_or(told)
    });
    let file = away.join(name).display().to_string();
    let inspect = ["swarm", "backup", "inspect", &file, "--identity", &key];
    assert!(lab.ok(other, &inspect).contains(&lab.name(leader)));
    lab.run(&["start-daemon", &leader.to_string()]);
    lab.until_manager(other, leader);
    lab.until_ready(3);
}
