//! A database in a plain compose file keeps its rows through everything that is done to its service.

use std::collections::BTreeSet;
use std::fs;

use super::postgres::{DATABASE, HOSTS, Postgres, START};
use super::volumes::nodes_with;
use crate::lab::Lab;
use crate::view::CONVERGE;
use crate::wait::eventually;

const SERVICE: &str = "shop_db";
const VOLUME: &str = "shop_data";
/// Rows that are added after each operation, so that an outdated copy is noticed.
const ROWS: i64 = 50;

fn compose_file() -> String {
    format!(
        "services:
  db:
    image: {DATABASE}
    user: '70:70'
    command: [sh, -c, '{START}']
    stop_signal: SIGINT
    volumes: ['data:/data']
    deploy:
      placement: {{constraints: [node.role==worker]}}
      restart_policy: {{delay: 0s}}
      update_config: {{monitor: 1s}}
volumes:
  data:
"
    )
}

#[test]
fn database_survives_every_operation_and_host_loss() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    let Some(db) = Postgres::build(&lab, SERVICE) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let run = |line: &str| lab.ok(1, &line.split(' ').collect::<Vec<_>>());
    fs::write(path("compose.yaml"), compose_file()).unwrap();
    let deploy = format!(
        "stack deploy -d --resolve-image never -c {} shop",
        path("compose.yaml")
    );
    run(&deploy);
    db.create_table();

    // Waits for a new task, checks its rows, adds some, and returns its host.
    let (mut rows, mut container) = (0, String::new());
    let mut survives = |what: &str| {
        let new = eventually(CONVERGE, what, || {
            let running = lab.running(1, SERVICE)?;
            let hosts = HOSTS
                .into_iter()
                .filter(|host| running.iter().any(|t| t.node == lab.name(*host)));
            let mut all = lab.containers(&hosts.collect::<Vec<_>>(), SERVICE);
            let new = all.pop().filter(|found| found.id != container);
            new.ok_or_else(|| lab.skep(1, &["explain", SERVICE]).to_string())
        });
        container = new.id;
        assert_eq!(
            db.sql("select count(*) from rows"),
            rows.to_string(),
            "after {what}"
        );
        let series = format!("generate_series({}, {})", rows + 1, rows + ROWS);
        db.sql(&format!(
            "insert into rows select n, md5(n::text) from {series} n on conflict do nothing"
        ));
        rows += ROWS;
        new.host
    };
    let first = survives("the deploy");
    run("service update -d --env-add A=1 shop_db");
    assert_eq!(survives("an update"), first);
    run("service restart -d shop_db");
    assert_eq!(survives("a restart"), first);

    run(&format!(
        "node update --availability drain {}",
        lab.name(first)
    ));
    let second = survives("a drain");
    assert_ne!(second, first);
    eventually(CONVERGE, "the old copy is deleted", || {
        let nodes = nodes_with(&lab, VOLUME);
        let is_so = nodes == BTreeSet::from([lab.name(second)]);
        is_so.then_some(()).ok_or(format!("{nodes:?}"))
    });
    run(&format!(
        "node update --availability active {}",
        lab.name(first)
    ));

    // From here on the other host is the emptier one, which a scheduler would choose.
    lab.create(
        "ballast",
        1,
        &[
            "-d",
            "--constraint",
            &format!("node.hostname=={}", lab.name(second)),
        ],
    );
    run("service scale shop_db=0");
    lab.until_containers(&HOSTS, SERVICE, 0);
    run("service scale -d shop_db=1");
    assert_eq!(survives("scaling to zero"), second);
    run("stack rm shop");
    lab.until_containers(&HOSTS, SERVICE, 0);
    run(&deploy);
    assert_eq!(survives("removing the stack"), second);

    let key = run("swarm backup keygen");
    fs::write(path("key"), &key).unwrap();
    let public = key
        .lines()
        .find_map(|line| line.strip_prefix("# public key: "))
        .unwrap();
    let to = path("");
    run(&format!(
        "swarm update --backup-schedule @yearly --backup-recipient {public} --backup-to {to}"
    ));
    run("service update -d --volume-backup volume=shop_data,schedule=@yearly,stop shop_db");
    run("volume backup --now shop_data");
    let recover = ["volume", "recover", "--identity", &path("key"), VOLUME];
    lab.skep(1, &recover)
        .expect_refusal(1, &[&lab.name(second)]);
    db.sql("create table after_the_backup ()");

    lab.run(&["kill", &second.to_string()]);
    lab.until_node(1, second, "Status", "Down");
    eventually(CONVERGE, "the task waits for its data", || {
        let told = lab.skep(1, &["explain", SERVICE]).out;
        told.contains("skep volume recover shop_data")
            .then_some(())
            .ok_or(told)
    });
    assert_eq!(lab.containers(&[first], SERVICE), []);
    let said = lab.skep(1, &recover);
    said.expect_ok("recover");
    assert!(
        said.err.contains(" ago.") && said.err.contains("shop_db.1 runs on"),
        "{said}"
    );
    assert_eq!(survives("the recovery"), first);

    // The copy of the host that comes back is neither used nor deleted.
    lab.run(&["start", &second.to_string()]);
    lab.until_ready(3);
    lab.until_containers(&[second], SERVICE, 0);
    run("service restart -d shop_db");
    assert_eq!(survives("the return of the host"), first);
    db.check(rows);
    assert_eq!(nodes_with(&lab, VOLUME).len(), 2);
    run("service stop shop_db");
    run(&format!(
        "volume recover --from {} {VOLUME}",
        lab.name(second)
    ));
    run("service start -d shop_db");
    assert_eq!(lab.until_running(1, SERVICE, 1)[0].node, lab.name(second));
    assert_eq!(db.sql("select count(*) from after_the_backup"), "0");
}
