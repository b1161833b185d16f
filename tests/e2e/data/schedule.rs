//! Volumes that are backed up on a schedule, as their stack file says.

use std::fs;
use std::path::{Path, PathBuf};

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

const STACK: &str = "
services:
  db:
    image: IMAGE
    stop_grace_period: 1s
    volumes: [\"data:/data\"]
    deploy: {placement: {constraints: [node.role==worker]}}
volumes:
  data:
    x-skep:
      backup:
        schedule: \"*/3 * * * * *\"
        keep: 2
        before: cp /data/text /data/dump
        after: rm /data/dump
";

/// Returns the complete backups in a folder, oldest first.
fn backups(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut paths: Vec<PathBuf> = paths
        .filter(|path| path.extension().is_some_and(|end| end == "backup"))
        .collect();
    paths.sort();
    paths
}

/// Deploys a stack whose file says when its volume is backed up.
pub fn a_stacks_volume_is_backed_up_and_comes_back(lab: &Lab) {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let to = folder.path().join("to");
    fs::create_dir(&to).unwrap();
    fs::write(path("compose.yaml"), STACK.replace("IMAGE", IMAGE)).unwrap();
    let key = lab.ok(1, &["swarm", "backup", "keygen"]);
    fs::write(path("key"), &key).unwrap();
    let mut lines = key.lines();
    let public = lines.find_map(|line| line.strip_prefix("# public key: "));

    // Only an administrator says where backups go. Until then nothing is written, which is told.
    let deploy = ["stack", "deploy", "-c", &path("compose.yaml"), "shop"];
    let said = lab.skep(1, &deploy);
    said.expect_ok("deploy");
    assert!(said.err.contains("--backup-to"), "{said}");
    let told = lab.skep(1, &["explain"]).out;
    assert!(
        told.contains("backups of volumes: the swarm has no"),
        "{told}"
    );
    lab.until_running(1, "shop_db", 1);
    let exec = |line: &str| lab.ok(1, &["service", "exec", "shop_db", "sh", "-c", line]);
    exec("echo precious >/data/text");
    let containers = lab.all_containers("shop_db");

    let update = |flags: &[&str]| lab.ok(1, &[&["swarm", "update"], flags].concat());
    let yearly = ["--backup-schedule", "@yearly"];
    let whose = ["--backup-recipient", public.unwrap()];
    let slip = [
        ["swarm", "update"],
        yearly,
        whose,
        ["--backup-to", &path("slip")],
    ];
    let said = lab.skep(1, &slip.concat());
    said.expect_ok("a directory that does not exist yet");
    let problem = format!("{} cannot write backups to {}", lab.name(1), path("slip"));
    assert!(said.err.contains(&problem), "{said}");
    assert!(lab.skep(1, &["explain"]).out.contains(&problem));
    let now = ["swarm", "backup", "--now"];
    lab.skep(1, &now)
        .expect_refusal(1, &["does not exist on this host"]);
    let other = folder.path().join("swarm");
    fs::create_dir(&other).unwrap();
    let said = lab.skep(1, &["swarm", "update", "--backup-to", &path("swarm")]);
    assert_eq!((said.code, said.err.as_str()), (0, ""));
    let said = lab.skep(1, &now);
    said.expect_ok("a backup now");
    let mut files = said.err.split(' ').filter(|word| word.ends_with(".backup"));
    let of_swarm = files.next().unwrap();
    assert!(Path::new(of_swarm).is_file(), "{said}");
    update(&["--backup-to", &path("to")]);
    let first = eventually(CONVERGE, "there is a backup", || {
        backups(&to).pop().ok_or("no file yet")
    });
    let name = first.file_name().unwrap().to_string_lossy().into_owned();
    assert!(name.contains("-shop_db-shop_data-"), "{name}");
    eventually(CONVERGE, "the newest two are kept", || {
        let now = backups(&to);
        let is_so = now.len() == 2 && !now.contains(&first);
        is_so.then_some(()).ok_or(format!("{now:?}"))
    });

    // A failure is told with its reason, and other settings are tried at once.
    fs::rename(&to, folder.path().join("away")).unwrap();
    eventually(CONVERGE, "the reason is told", || {
        let told = lab.skep(1, &["explain"]).out;
        let is_told = told.contains("backups of volume shop_data: ")
            && told.contains("does not exist on this host");
        is_told.then_some(()).ok_or(told)
    });
    let shown = lab.ok(1, &["service", "inspect", "--pretty", "shop_db"]);
    assert!(shown.contains("Failed: "), "{shown}");
    update(&["--backup-to", &path("away")]);
    let volume = [
        "volume",
        "inspect",
        "--format",
        "{{json .Backup}}",
        "shop_data",
    ];
    eventually(CONVERGE, "it works again", || {
        let shown = lab.ok(1, &volume);
        let is_well = shown.contains("Last") && !shown.contains("Failed");
        is_well.then_some(()).ok_or(shown)
    });

    // A backup that is under way goes on. Once it and its commands have ended, the next one is due by the
    // new schedule.
    let seldom = "volume=shop_data,schedule=@yearly,before=cp /data/text /data/dump,\
                  after=rm /data/dump";
    let seldom = ["--volume-backup", seldom, "shop_db"];
    lab.ok(
        1,
        &[&["service", "update", "--detach"], &seldom[..]].concat(),
    );
    eventually(CONVERGE, "the last backup has ended", || {
        let shown = lab.ok(1, &volume);
        let is_over = shown.contains("-01-01T00:00:00Z");
        is_over.then_some(()).ok_or(shown)
    });
    assert_eq!(exec("ls /data"), "text\n");

    // The schedule ends without another task, and the backup has what was there.
    let none = ["--volume-backup", "volume=shop_data,schedule=", "shop_db"];
    lab.ok(1, &[&["service", "update", "--detach"], &none[..]].concat());
    assert_eq!(lab.all_containers("shop_db"), containers);
    exec("echo lost >/data/text");
    let newest = backups(&folder.path().join("away")).pop().unwrap();
    let newest = newest.display().to_string();
    let restore = ["volume", "restore", "--stop", "--identity", &path("key")];
    // A file of the other kind is refused before anything is stopped.
    lab.skep(1, &[&restore[..], &["shop_data", of_swarm]].concat())
        .expect_refusal(1, &["is a backup of a swarm", "skep swarm restore"]);
    lab.skep(
        1,
        &["swarm", "restore", "--identity", &path("key"), &newest],
    )
    .expect_refusal(1, &["is a backup of a volume", "skep volume restore"]);
    assert_eq!(lab.all_containers("shop_db"), containers);
    lab.ok(1, &[&restore[..], &["shop_data", &newest]].concat());
    lab.until_running(1, "shop_db", 1);
    assert_eq!(exec("cat /data/text /data/dump"), "precious\nprecious\n");

    // With `stop`, the task makes room for the copy, and another one follows.
    let away = folder.path().join("away");
    let (before, known) = (lab.all_containers("shop_db"), backups(&away));
    let still = "volume=shop_data,schedule=*/3 * * * * *,stop";
    let args = [
        "service",
        "update",
        "--detach",
        "--volume-backup",
        still,
        "shop_db",
    ];
    lab.ok(1, &args);
    eventually(CONVERGE, "there is a backup of the stopped task", || {
        let now = backups(&away);
        let is_new = now.last() > known.last();
        is_new.then_some(()).ok_or(format!("{now:?}"))
    });
    lab.ok(1, &[&["service", "update", "--detach"], &none[..]].concat());
    lab.until_running(1, "shop_db", 1);
    assert_ne!(lab.all_containers("shop_db"), before);
}
