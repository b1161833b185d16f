//! A proxy, an application and its database are taken over from a live Docker Swarm under load.

use std::time::{Duration, Instant};

use super::load::Load;
use super::postgres::{DATABASE, Postgres};
use crate::import::two_swarms;
use crate::lab::Lab;
use crate::traefik::{STACK, provide_images, whoami};

/// Pause between two requests.
const PACE: Duration = Duration::from_millis(50);

/// Turns `whoami` into an application that inserts a row for each request, and answers with its number.
/// It needs neither the routing mesh nor a virtual IP, which Docker has only on kernels with IPVS.
fn shop() -> String {
    format!(
        r#"
services:
  traefik:
    ports: [{{target: 80, published: 80, mode: host}}]
  whoami:
    image: {DATABASE}
    secrets: [user]
    networks: [proxy, back]
    command:
      - sh
      - -c
      - |
        cat >/www/cgi-bin/index.cgi <<'END'
        #!/bin/sh
        row=$$(PGCONNECT_TIMEOUT=2 psql -h db -U "$$(cat /run/secrets/user)" -Atqc \
          'insert into rows default values returning n') || exit
        printf 'Content-Type: text/plain\r\n\r\nHello from %s \n' "$$row"
        END
        exec /bin/web
    deploy:
      labels: [traefik.swarm.network=site_proxy]
      placement:
        constraints: [node.role == worker]
  db:
    image: {DATABASE}
    user: "70:70"
    stop_signal: SIGINT
    volumes: ["rows:/data"]
    networks: [back]
    command:
      - sh
      - -c
      - |
        if [ ! -s /data/db/PG_VERSION ]; then
          initdb -D /data/db --data-checksums --locale=C -E UTF8
          echo 'host all all all trust' >>/data/db/pg_hba.conf
          echo "create extension amcheck; create table rows (n bigserial, t text default '')" |
            postgres --single -D /data/db postgres
        fi
        exec postgres -D /data/db -k /dev/shm -c 'listen_addresses=*' -c jit=off
    deploy:
      endpoint_mode: dnsrr
      placement:
        constraints: [node.role == worker]
networks:
  back:
secrets:
  user:
    file: user
volumes:
  rows:
"#
    )
}

/// Sends requests until the load ends. Returns the rows of the answers, and the longest time without one.
fn visit(lab: &Lab, load: &Load) -> (Vec<String>, Duration) {
    let (mut rows, mut last, mut longest) = (Vec::new(), None, Duration::ZERO);
    while !load.has_ended() {
        if let Ok(row) = whoami(lab, 1) {
            let before = last.replace(Instant::now());
            longest = longest.max(before.map_or(Duration::ZERO, |at| at.elapsed()));
            rows.push(row);
            load.ack(rows.len().try_into().unwrap());
        }
        std::thread::sleep(PACE);
    }
    (rows, longest)
}

#[test]
fn a_site_is_taken_over_with_its_data() {
    let Some(lab) = Lab::without_swarm(3) else {
        return;
    };
    let Some(db) = Postgres::build(&lab, "site_db") else {
        return;
    };
    provide_images(&lab, 1);
    // Secrets are read on the manager, which would pull the image if there were a registry.
    lab.run(&["image", DATABASE]);
    let socket = lab.named("engine", 1);
    lab.inside(1, &["ln", "-s", &socket, "/var/run/docker.sock"]);
    let engine = two_swarms(&lab);
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    write("user", "postgres");
    let base = write("base.yaml", &format!("version: \"3.8\"{STACK}"));
    let shop = write("shop.yaml", &format!("version: \"3.8\"{}", shop()));
    let files = ["-c", &base, "-c", &shop, "site"];
    let deploy = ["stack", "deploy", "--resolve-image", "never"];
    lab.docker(1, &[&deploy[..], &files].concat());

    let load = Load::default();
    let (rows, longest) = std::thread::scope(|scope| {
        let end = load.until_dropped();
        let visitor = scope.spawn(|| visit(&lab, &load));
        load.more(10);
        let takeover = ["import", "takeover", "--from-docker", &engine, "site"];
        let said = lab.skep(1, &[&takeover[..], &["--monitor=2s"]].concat());
        said.expect_ok("the takeover");
        println!("{said}");
        load.more(10);
        drop(end);
        visitor.join().unwrap()
    });
    println!("{} answers, and none for {longest:.1?}", rows.len());
    let replicas = lab.docker(1, &["service", "ls", "--format", "{{.Replicas}}"]);
    assert_eq!(replicas, "0/0\n".repeat(3));
    let kept = format!("select count(*) from rows where n in ({})", rows.join(","));
    assert_eq!(db.sql(&kept), rows.len().to_string());
    db.check(10);

    // The files that deployed the stack to Docker go on deploying it.
    lab.ok(1, &[&deploy[..], &files].concat());
    assert_eq!(db.sql(&kept), rows.len().to_string());
}
