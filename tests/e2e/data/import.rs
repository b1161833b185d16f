//! A database keeps its rows through the import from a live Docker Swarm.

use super::postgres::{DATABASE, Postgres, START};
use crate::lab::Lab;
use crate::view::CONVERGE;
use crate::wait::eventually;

const ROWS: i64 = 100;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Starts the database in a Docker Swarm of the third host alone, and fills it.
fn old_database(lab: &Lab) {
    lab.docker(3, &["swarm", "init", "--advertise-addr", &lab.ip(3)]);
    let create = "service create --detach --no-resolve-image --name=db --user=70:70 \
                  --stop-signal=SIGINT --mount=source=rows,target=/data";
    lab.docker(
        3,
        &[words(create), vec![DATABASE, "sh", "-c", START]].concat(),
    );
    let old = lab.until_containers(&[3], "db", 1).remove(0);
    let fill = format!(
        "create extension amcheck; \
         create table rows as select n, md5(n::text) t from generate_series(1, {ROWS}) n"
    );
    eventually(CONVERGE, "the old database has rows", || {
        let said = lab.try_docker(3, &["exec", &old.id, "psql", "-h", "/dev/shm", "-c", &fill]);
        if said.code == 0 { Ok(()) } else { Err(said) }
    });
}

#[test]
fn a_database_keeps_its_rows_through_an_import() {
    let Some(lab) = Lab::without_swarm(3) else {
        return;
    };
    let Some(db) = Postgres::build(&lab, "db") else {
        return;
    };
    old_database(&lab);
    lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    let token = lab.token("worker");
    lab.join(2, &token).expect_ok("the second host joins");
    // With a second volume of the name, only the old task tells which one has the data.
    lab.docker(2, &words("volume create rows"));

    // The service cannot start before its host has joined.
    let engine = format!("unix://{}", lab.run(&["engine", "3"]));
    let import = ["import", "--from-docker", &engine];
    let apply = [&import[..], &["--apply"]].concat();
    let host = lab.name(3);
    let absent = format!("volume rows is on {host}, which has not joined");
    let said = lab.skep(1, &apply);
    said.expect_refusal(1, &[&absent, "service db stays stopped"]);
    let said = lab.skep(1, &words("service start db"));
    said.expect_refusal(1, &["db would start without its data"]);

    lab.join(3, &token).expect_ok("the third host joins");
    lab.until_ready(3);
    assert_eq!(
        lab.ok(1, &import),
        format!("volume rows: adopt on {host}\n")
    );
    lab.ok(1, &apply);
    lab.docker(3, &words("service rm db"));
    lab.until_containers(&[3], "db", 0);
    lab.ok(1, &words("service start --detach db"));
    assert_eq!(lab.until_running(1, "db", 1)[0].node, host);
    db.check(ROWS);
}
