//! A service that stays at the image that its tag refers to.

use std::io::copy;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use crate::lab::{IMAGE, Lab};
use crate::server::{self, Registry};
use crate::updates::{until_state, until_values};
use crate::wait::eventually;

/// Interval of the look-ups, and the time within which one has to show.
const INTERVAL: &str = "30s";
const SOON: Duration = Duration::from_secs(180);

/// Forwards connections to a registry while the switch is on. Returns the address.
fn forward(ip: &str, registry: &str, switch: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind((ip, 0)).unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let registry = registry.to_owned();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            if !switch.load(Ordering::Relaxed) {
                continue;
            }
            let Ok(server) = TcpStream::connect(&registry) else {
                return;
            };
            let ways = [
                (client.try_clone().unwrap(), server.try_clone().unwrap()),
                (server, client),
            ];
            for (mut from, mut into) in ways {
                thread::spawn(move || {
                    let _ = copy(&mut from, &mut into);
                    let _ = into.shutdown(Shutdown::Write);
                });
            }
        }
    });
    addr
}

#[test]
fn a_service_follows_its_tag_but_not_to_a_broken_image() {
    if !server::is_possible() {
        return;
    }
    let Some(lab) = Lab::with_registries(1, 1) else {
        return;
    };
    let storage = tempfile::tempdir().unwrap();
    let registry = Registry::open(&lab.gateway(), storage.path());
    let switch = Arc::new(AtomicBool::new(true));
    let addr = forward(&lab.gateway(), registry.addr(), switch.clone());
    let image = format!("{addr}/team/web:1");
    let push = |step: &str| {
        let folder = tempfile::tempdir().unwrap();
        let steps = format!("FROM {IMAGE}\n{step}\n");
        std::fs::write(folder.path().join("Dockerfile"), steps).unwrap();
        let path = folder.path().to_str().unwrap();
        lab.docker(1, &["build", "-q", "-t", &image, path]);
        lab.docker(1, &["push", "-q", &image]);
    };
    let told = |what: &str, is_there: bool| {
        eventually(SOON, &format!("{what:?} is told: {is_there}"), || {
            let said = lab.ok(1, &["explain", "web"]);
            (said.contains(what) == is_there).then_some(()).ok_or(said)
        });
    };

    push("ENV V=1");
    let fast = "--update-parallelism 0 --update-monitor 2s --rollback-parallelism 0 \
                --rollback-monitor 1s";
    let mut create = vec!["service", "create", "--name", "web", "--replicas", "2"];
    create.extend(fast.split_whitespace());
    create.extend(["--follow-image", INTERVAL, &image]);
    lab.ok(1, &create);
    until_values(&lab, "web", &["1", "1"]);

    push("ENV V=2");
    told("moved to sha256:", true);
    until_values(&lab, "web", &["2", "2"]);
    until_state(&lab, "web", "completed");
    eventually(SOON, "it is in the audit log", || {
        let who = lab.ok(1, &["audit", "--filter", "via=follow-image"]);
        let is_there = who.contains("service update") && who.contains(&image);
        is_there.then_some(()).ok_or(who)
    });

    push("ENV V=3\nENTRYPOINT [\"/bin/sh\", \"-c\", \"exit 1\"]");
    told("will not be retried", true);
    until_state(&lab, "web", "rollback_completed");
    until_values(&lab, "web", &["2", "2"]);

    switch.store(false, Ordering::Relaxed);
    told("have been failing for", true);
    switch.store(true, Ordering::Relaxed);
    told("have been failing for", false);
    // The registry has answered with the broken image, and that was left alone.
    until_state(&lab, "web", "rollback_completed");
    let shown = lab.ok(1, &["service", "inspect", "--pretty", "web"]);
    assert!(shown.contains("Taken back:"), "{shown}");
    until_values(&lab, "web", &["2", "2"]);
}
