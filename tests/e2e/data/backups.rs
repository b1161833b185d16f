//! Backups of volumes as files: complete, refused if they are torn, and made on a schedule.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::volumes::SLOT;
use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn volume_restores_fully_and_torn_backup_changes_nothing() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    super::schedule::a_stacks_volume_is_backed_up_and_comes_back(&lab);
    lab.create("web", 1, &["--mount", SLOT]);
    let exec = |line: &str| lab.ok(1, &["service", "exec", "web", "sh", "-c", line]);
    let make = "cd /data; umask 027; mkdir -p a/b; head -c 3000000 /dev/urandom >a/b/noise; \
                ln a/b/noise a/hard; ln -s ../a/b soft; chown 7:8 a/b/noise; chmod 4710 a/b/noise; \
                dd if=/dev/urandom of=sparse bs=4096 count=1 seek=5000 2>/dev/null; \
                touch -d '2001-02-03 04:05:06' a/b";
    exec(make);
    let look = "cd /data; find . | sort | xargs ls -ldn --full-time | sed 's/  */ /g'; \
                find . -type f | sort | xargs md5sum; du -sk sparse";
    let before = exec(look);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    fs::write(path("pass"), "correct horse").unwrap();
    let sealed = ["--passphrase-file", &path("pass")];
    let (file, torn, plain) = (path("a.backup"), path("torn.backup"), path("a.tar.zst"));
    lab.ok(
        1,
        &[&["volume", "backup", "data-1", &file][..], &sealed].concat(),
    );
    lab.ok(
        1,
        &["volume", "backup", "--no-encryption", "data-1", &plain],
    );
    let size = fs::metadata(&plain).unwrap().len();
    assert!(
        (3_000_000..9_000_000).contains(&size),
        "the hole is not in it: {size}"
    );

    let restore = |file: &str, more: &[&str]| {
        let args = [&["volume", "restore", "data-1", file][..], more].concat();
        lab.skep(1, &args)
    };
    restore(&file, &sealed).expect_refusal(1, &["in use", "--stop"]);
    exec("rm -r /data/a /data/soft; echo new >/data/new");
    let stopping = [&["--stop"][..], &sealed].concat();
    // A file that is cut or changed is refused by its name, and the volume keeps its content.
    let whole = fs::read(&file).unwrap();
    fs::write(&torn, &whole[..whole.len() * 2 / 3]).unwrap();
    restore(&torn, &stopping).expect_refusal(1, &["torn.backup"]);
    let mut changed = fs::read(&plain).unwrap();
    let middle = changed.len() / 2;
    changed[middle] ^= 1;
    fs::write(&torn, &changed).unwrap();
    restore(&torn, &["--stop"]).expect_refusal(1, &["torn.backup", "damaged"]);
    fs::write(&torn, &changed[..middle]).unwrap();
    restore(&torn, &["--stop"]).expect_refusal(1, &["torn.backup", "incomplete"]);
    fs::write(&torn, "no backup at all").unwrap();
    restore(&torn, &["--stop"]).expect_refusal(1, &["torn.backup", "not a backup of a volume"]);
    lab.until_running(1, "web", 1);
    assert_eq!(exec("cat /data/new; ls /data"), "new\nnew\nsparse\n");

    restore(&file, &stopping).expect_ok("restore");
    lab.until_running(1, "web", 1);
    assert_eq!(exec(look), before);

    a_task_that_is_starting_ends_before_the_copy(&lab, folder.path());
    a_slot_that_has_left_the_node_is_not_stopped(&lab, folder.path());

    // To a volume that does not exist yet, on a chosen node, through a pipe.
    let copy = format!("{}/copy", lab.name(2));
    let restore = lab.skep_command(1, &["volume", "restore", &copy]);
    crate::lab::through(restore, &fs::read(&plain).unwrap());
    let mount = "copy:/data";
    let run = [
        "run",
        "--rm",
        "--network",
        "none",
        "-v",
        mount,
        IMAGE,
        "sh",
        "-c",
        look,
    ];
    assert_eq!(lab.docker(2, &run), before);

    // A disk that is full leaves no file.
    let full = "mount -t tmpfs -o size=1m none /mnt; \
                skep volume backup --no-encryption data-1 /mnt/full 2>&1; echo $?; ls -A /mnt";
    let said = lab.inside(1, &["sh", "-c", full]);
    assert!(
        said.contains("No space left") && said.trim_end().ends_with('1'),
        "{said}"
    );
    let missing = lab.skep(
        1,
        &["volume", "backup", "--no-encryption", "nothing", &path("x")],
    );
    missing.expect_refusal(1, &["no such volume"]);
    assert!(!Path::new(&path("x")).exists());
}

/// Each backup meets the task that the one before has let start, whose container does not run yet.
fn a_task_that_is_starting_ends_before_the_copy(lab: &Lab, folder: &Path) {
    let not_ended = || -> BTreeSet<String> {
        let format = "{{.ID}} {{.CurrentState}}";
        let tasks = lab.ok(1, &["service", "ps", "--format", format, "web"]);
        let states = [
            "Assigned",
            "Accepted",
            "Preparing",
            "Ready",
            "Starting",
            "Running",
        ];
        let tasks = tasks.lines().filter_map(|line| line.split_once(' '));
        let tasks = tasks.filter(|(_, state)| states.iter().any(|s| state.starts_with(s)));
        tasks.map(|(id, _)| id.to_owned()).collect()
    };
    for round in 0..4 {
        let before = eventually(CONVERGE, "the slot has a task", || {
            let tasks = not_ended();
            (!tasks.is_empty()).then_some(tasks).ok_or("none")
        });
        let file = folder.join(format!("{round}.tar.zst"));
        let backup = ["volume", "backup", "--no-encryption", "--stop", "data-1"];
        lab.ok(1, &[&backup[..], &[file.to_str().unwrap()]].concat());
        assert!(not_ended().is_disjoint(&before), "{before:?} went on");
    }
}

/// The container of the slot's last task still has the volume of the node that it has left.
fn a_slot_that_has_left_the_node_is_not_stopped(lab: &Lab, folder: &Path) {
    let on = |host| format!("node.hostname=={}", lab.name(host));
    let mount = "type=volume,source=shared,target=/data,volume-kind=per-node";
    lab.create("moved", 1, &["--mount", mount, "--constraint", &on(1)]);
    let elsewhere = ["--constraint-rm", &on(1), "--constraint-add", &on(2)];
    lab.ok(
        1,
        &[&["service", "update"][..], &elsewhere, &["moved"]].concat(),
    );
    let volume = format!("{}/shared", lab.name(1));
    assert!(lab.ok(1, &["volume", "inspect", &volume]).contains("moved"));
    let running = || {
        lab.ok(
            1,
            &["service", "ps", "-qf", "desired-state=running", "moved"],
        )
    };
    let before = running();
    let file = folder.join("shared.tar.zst");
    let backup = ["volume", "backup", "--no-encryption", "--stop", &volume];
    lab.ok(1, &[&backup[..], &[file.to_str().unwrap()]].concat());
    assert_eq!(running(), before);
}
