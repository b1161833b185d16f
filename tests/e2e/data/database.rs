//! A database that clients write to all the time: backed up, restored, and moved while daemons die.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use super::load::{Containers, Load};
use super::postgres::{DATABASE, HOSTS, Postgres};
use super::volumes::nodes_with;
use crate::lab::{Lab, Said};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Loads the dump of a volume at `/data` into a fresh database, and prints what `ROWS` returns there.
const FRESH: &str = r#"
    set -e; cd /data/dumps
    initdb -D fresh --locale=C -E UTF8 >/dev/null
    postgres -D fresh -k /dev/shm -c listen_addresses= -c fsync=off >/dev/null 2>&1 &
    for i in $(seq 300); do pg_isready -q -h /dev/shm && break; sleep 0.2; done
    pg_restore -h /dev/shm -d postgres --exit-on-error all
    psql -h /dev/shm -Atqc "$ROWS"
"#;

#[test]
fn a_database_is_backed_up_restored_and_moved_under_load() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    let containers = Containers::watch(&lab, "db");
    let Some(db) = Postgres::start(&lab) else {
        return;
    };
    let load = Load::default();
    std::thread::scope(|scope| {
        let _end = load.until_dropped();
        scope.spawn(|| db.write(&load));
        a_dump_goes_into_a_fresh_database(&lab, &db, &load);
        a_restored_database_takes_the_next_writes(&lab, &db, &load);
        moves_survive_the_death_of_any_daemon(&lab, &load);
    });
    db.check(load.acked());
    assert_eq!(containers.most_at_once(), 1, "two tasks ran at once");
}

/// Backs up the volume with the database's own dump in it.
fn a_dump_goes_into_a_fresh_database(lab: &Lab, db: &Postgres<'_>, load: &Load) {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).display().to_string();
    let backup = |before: &str, file: &str| {
        let args = ["volume", "backup", "--no-encryption", "--before", before];
        let more = ["--after", "rm -f /data/dumps/all", "db-1", file];
        lab.skep(1, &[&args[..], &more].concat())
    };
    let begun = load.more(10);
    let dump = "pg_dump -h /dev/shm -Fc -f /data/dumps/all && echo dumped";
    let said = backup(dump, &file("dump"));
    said.expect_ok("a backup with a dump");
    assert!(said.err.contains("dumped"), "{said}");
    let left = lab.ok(1, &["service", "exec", "db", "ls", "/data/dumps"]);
    assert_eq!(left, "", "the dump was removed afterwards");

    let copy = format!("{}/copy", lab.name(HOSTS[0]));
    lab.ok(1, &["volume", "restore", &copy, &file("dump")]);
    let rows = "select max(n) || ' ' || md5(string_agg(n || t, ',' order by n)) from rows";
    let rows_there = format!("ROWS={rows}");
    let run = ["run", "--rm", "--network", "none", "--user", "70:70"];
    let with = ["-v", "copy:/data", "-e", &rows_there, DATABASE];
    let fresh = lab.docker(HOSTS[0], &[&run[..], &with, &["sh", "-c", FRESH]].concat());
    let last: i64 = fresh.split(' ').next().unwrap().parse().unwrap();
    assert!(last >= begun, "{fresh} lacks rows from before the dump");
    let same = format!("{rows} where n <= {last}");
    assert_eq!(db.sql(&same), fresh.trim());

    // Nothing is copied if the command before it fails.
    backup("exit 3", &file("no")).expect_refusal(1, &["exit status 3"]);
    assert!(!Path::new(&file("no")).exists());
}

/// Restores the volume while clients write, who lose their connection and go on afterwards.
fn a_restored_database_takes_the_next_writes(lab: &Lab, db: &Postgres<'_>, load: &Load) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("whole").display().to_string();
    db.sql("create table precious as select 1 as n");
    let saved = load.acked();
    let backup = ["volume", "backup", "--no-encryption", "--stop"];
    lab.ok(1, &[&backup[..], &["db-1", &file]].concat());
    load.more(10);
    db.sql("drop table precious");
    lab.ok(1, &["volume", "restore", "--stop", "db-1", &file]);
    let back = load.acked();
    let now = load.more(10);
    assert_eq!(db.sql("select n from precious"), "1");
    let missing = "from generate_series(1, {}) n left join rows using (n) where t is null";
    let missing = missing.replace("{}", &now.to_string());
    let range = db.sql(&format!("select min(n), max(n) {missing}"));
    let (first, last) = range.split_once('|').unwrap();
    let lost: (i64, i64) = (first.parse().unwrap(), last.parse().unwrap());
    // Only what was written between the backup and the restore.
    assert!(saved < lost.0 && lost.1 <= back, "{saved} {lost:?} {back}");
    db.sql(&format!("insert into rows select n, '' {missing}"));
    db.check(now);
}

/// Moves the database back and forth between two hosts, and kills another daemon in the middle each time.
fn moves_survive_the_death_of_any_daemon(lab: &Lab, load: &Load) {
    let home = || lab.until_running(1, "db", 1).remove(0).node;
    let other = |home: &str| {
        let mut others = HOSTS.into_iter().filter(|host| lab.name(*host) != home);
        others.next().unwrap()
    };

    let to = lab.name(other(&home()));
    let moved = lab.skep(1, &["volume", "move", "db-1", &to]);
    moved.expect_ok("move");
    assert!(moved.err.contains("db.1 was down for"), "{moved}");
    assert_eq!(home(), to);
    assert_eq!(nodes_with(lab, "db-1"), BTreeSet::from([to.clone()]));
    let again = lab.skep(1, &["volume", "move", "db-1", &to]);
    again.expect_refusal(1, &["already"]);
    let nowhere = lab.skep(1, &["volume", "move", "db-1", "nowhere"]);
    nowhere.expect_refusal(1, &["nowhere"]);

    for (victim, stage) in [
        ("source", "copying final changes"),
        ("target", "copying"),
        ("leader", "copying final changes"),
        ("leader", "on its new node"),
    ] {
        let from = home();
        let to = other(&from);
        let killed = match victim {
            "source" => other(&lab.name(to)),
            "target" => to,
            _ => lab.leader(1),
        };
        let moved = move_and(lab, &lab.name(to), stage, || {
            lab.run(&["kill-daemon", &killed.to_string()]);
            lab.run(&["start-daemon", &killed.to_string()]);
        });
        println!("{victim} {killed} was killed: {moved}");
        load.more(10);
        let now = home();
        if moved.code == 0 {
            assert_eq!(now, lab.name(to), "{moved}");
            assert_eq!(nodes_with(lab, "db-1"), BTreeSet::from([now]));
        } else {
            assert_eq!(now, from, "{moved}");
            // The copy is in the next move's way, and a container may still use it for a moment.
            let copy = format!("{}/db-1", lab.name(to));
            eventually(CONVERGE, "only one node has the volume", || {
                let said = lab.skep(1, &["volume", "rm", "--force", &copy]);
                let nodes = nodes_with(lab, "db-1");
                let is_so = nodes == BTreeSet::from([from.clone()]);
                is_so.then_some(()).ok_or(format!("{nodes:?}: {said}"))
            });
        }
        lab.until_ready(3);
    }
}

/// Moves the database, and calls `act` as soon as the command says that it is at `stage`.
fn move_and(lab: &Lab, to: &str, stage: &str, act: impl FnOnce()) -> Said {
    let mut command = lab.skep_command(1, &["volume", "move", "db-1", to]);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let (mut act, mut err) = (Some(act), String::new());
    for line in BufReader::new(child.stderr.take().unwrap()).lines() {
        let line = line.unwrap();
        if line.ends_with(stage)
            && let Some(act) = act.take()
        {
            act();
        }
        err = format!("{err}{line}\n");
    }
    assert!(act.is_none(), "never at {stage:?}: {err}");
    Said {
        code: child.wait().unwrap().code().unwrap_or(-1),
        out: String::new(),
        err,
    }
}
