//! Traefik, deployed as tutorials do it: it finds its routes through Docker's socket.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::clients::{INSTALL_SECONDS, bounded, install, installed};
use crate::lab::{IMAGE, Lab, Said};
use crate::view::CONVERGE;
use crate::wait::{eventually, throughout};

/// Name of the image that [`provide_images`] makes of the real program.
pub const TRAEFIK: &str = "traefik:v3.7";

/// The usual stack: a proxy on a manager, and a service that asks for a route with labels.
pub const STACK: &str = r#"
services:
  traefik:
    image: traefik:v3.7
    command:
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.exposedbydefault=false
      - --entrypoints.web.address=:80
    ports: ["80:80"]
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock:ro
    networks: [proxy]
    deploy:
      placement:
        constraints: [node.role == manager]
  whoami:
    image: traefik/whoami
    networks: [proxy]
    deploy:
      labels:
        - traefik.enable=true
        - traefik.http.routers.whoami.rule=Host(`whoami.test`)
        - traefik.http.routers.whoami.entrypoints=web
        - traefik.http.services.whoami.loadbalancer.server.port=80
networks:
  proxy:
    driver: overlay
"#;

/// Returns an archive of a root file system with Traefik from conda-forge.
fn root_archive() -> PathBuf {
    let (from, packages) = ("conda-forge, with micromamba", ["traefik=3.7.1"]);
    let home = installed("traefik-3.7.1", from, &packages, |home| {
        let mut create = bounded(INSTALL_SECONDS, Path::new("micromamba"));
        create.args(["create", "--yes", "--quiet", "--override-channels"]);
        create.args(["--channel", "conda-forge", "--prefix"]);
        create.arg(home.join("env"));
        install(from, &packages, create);
        // The program needs no library but the dynamic loader, and a third of it is symbols.
        let pack = "mkdir -p root/tmp && strip -o root/traefik env/bin/traefik &&
            loader=$(readelf -p .interp root/traefik | grep -o '/.*') &&
            cp --parents --dereference \"$loader\" root && tar -C root -cf root.tar . &&
            rm -r root env";
        let mut shell = Command::new("sh");
        shell.args(["-c", pack]).current_dir(home);
        Said::run(shell).expect_ok("packing Traefik");
    });
    home.join("root.tar")
}

/// Gives the engine of `host` the image [`TRAEFIK`], and all engines [`IMAGE`] as `traefik/whoami`.
/// This Traefik neither checks for updates nor reports its usage, as long as flags configure it.
pub fn provide_images(lab: &Lab, host: usize) {
    let archive = root_archive().display().to_string();
    let entrypoint = r#"ENTRYPOINT ["/traefik", "--global.checknewversion=false", "--global.sendanonymoususage=false"]"#;
    lab.docker(host, &["import", "--change", entrypoint, &archive, TRAEFIK]);
    for host in lab.hosts() {
        lab.docker(host, &["tag", IMAGE, "traefik/whoami"]);
    }
}

/// Asks for `whoami.test` at port 80 of `host`. Returns the hostname of the container that answered.
pub fn whoami(lab: &Lab, host: usize) -> Result<String, String> {
    let timeout = Duration::from_secs(10);
    let address = format!("{}:80", lab.ip(host)).parse().unwrap();
    let mut response = String::new();
    let asked = TcpStream::connect_timeout(&address, timeout).and_then(|mut stream| {
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(b"GET / HTTP/1.0\r\nHost: whoami.test\r\n\r\n")?;
        stream.read_to_string(&mut response)
    });
    asked.map_err(|error| error.to_string())?;
    let greeting = response.split_once("Hello from ");
    let name = greeting.and_then(|(_, rest)| rest.split(' ').next());
    name.map(str::to_owned).ok_or(response)
}

/// Waits until Traefik's routes lead to the `count` running containers of `whoami`, and to no other.
#[track_caller]
fn until_routed(lab: &Lab, count: usize) {
    let containers = lab.until_containers(&[1, 2], "site_whoami", count);
    let mut expected: Vec<&str> = containers.iter().map(|c| &c.id[..12]).collect();
    expected.sort_unstable();
    eventually(CONVERGE, "Traefik routes to every task", || {
        let answers = (0..4 * count).map(|turn| whoami(lab, 1 + turn % 2));
        let mut names = answers.collect::<Result<Vec<_>, _>>()?;
        names.sort();
        names.dedup();
        let is_complete = names == expected;
        is_complete.then_some(()).ok_or(format!("{names:?}"))
    });
}

#[test]
fn traefik_routes_through_scale_update_and_restarts() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    provide_images(&lab, 1);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("stack.yaml").display().to_string();
    std::fs::write(&file, STACK).unwrap();
    lab.ok(1, &["stack", "deploy", "-c", &file, "site"]);
    until_routed(&lab, 1);
    let proxy = lab.all_containers("site_traefik");

    lab.ok(1, &["service", "scale", "site_whoami=2"]);
    until_routed(&lab, 2);

    lab.run(&["kill-daemon", "1"]);
    lab.run(&["stop-daemon", "2"]);
    throughout(Duration::from_secs(1), "routes outlast the daemons", || {
        whoami(&lab, 1).map(drop)
    });
    lab.run(&["start-daemon", "1"]);
    lab.run(&["start-daemon", "2"]);
    lab.until_ready(2);

    // Traefik learns of the new tasks only if its socket leads to the new daemon.
    let update = ["service", "update", "--env-add", "RELEASE=2", "site_whoami"];
    lab.ok(1, &update);
    until_routed(&lab, 2);
    assert_eq!(lab.all_containers("site_traefik"), proxy);
}
