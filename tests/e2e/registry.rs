//! Image pulls from registries, with the credentials of the user who creates the service.

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::lab::{IMAGE, Lab, Said};
use crate::server::{self, PASSWORD, Registry, USER};
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn service_uses_its_registry_credentials() {
    if !server::is_possible() {
        return;
    }
    let Some(lab) = Lab::with_registries(2, 1) else {
        return;
    };
    let storage = tempfile::tempdir().unwrap();
    let open = Registry::open(&lab.gateway(), storage.path());
    let guarded = Registry::guarded(&lab.gateway(), storage.path());
    let of = |registry: &Registry| format!("{}/team/web:1", registry.addr());
    lab.docker(1, &["tag", IMAGE, &of(&open)]);
    lab.docker(1, &["push", &of(&open)]);
    lab.docker(1, &["rmi", &of(&open)]);

    let create = |name: &str, image: &str, flags: &[&str], home: &std::path::Path| -> Said {
        let mut args = vec!["service", "create", "--name", name, "--replicas", "2"];
        args.extend(flags);
        args.push(image);
        let mut command: Command = lab.skep_command(1, &args);
        command.env("DOCKER_CONFIG", home);
        Said::run(command)
    };
    let home = |password: &str| {
        let home = tempfile::tempdir().unwrap();
        let auth = STANDARD.encode(format!("{USER}:{password}"));
        let config = format!(
            r#"{{"auths":{{"{}":{{"auth":"{auth}"}}}}}}"#,
            guarded.addr()
        );
        std::fs::write(home.path().join("config.json"), config).unwrap();
        home
    };
    let (right, wrong) = (home(PASSWORD), home("beeswax"));

    create("open", &of(&open), &[], right.path()).expect_ok("a pull by anybody");
    lab.until_containers(&[1, 2], "open", 2);

    let auth = "--with-registry-auth";
    let refused = [
        ("bare", vec!["--detach"], &right, "requires credentials"),
        ("wrong", vec!["--detach", auth], &wrong, "registry rejected"),
    ];
    for (name, flags, home, words) in refused {
        create(name, &of(&guarded), &flags, home.path()).expect_ok("create");
        eventually(CONVERGE, "a task says why it was rejected", || {
            let tasks = lab.tasks(1, name)?;
            tasks
                .iter()
                .find(|t| t.current.starts_with("Rejected") && t.error.contains(words))
                .map(|_| ())
                .ok_or(format!("{tasks:#?}"))
        });
    }
    create("right", &of(&guarded), &[auth], right.path()).expect_ok("a pull by a friend");
    lab.until_containers(&[1, 2], "right", 2);
    let shown = lab.ok(1, &["service", "inspect", "right"]);
    assert!(!shown.contains(&STANDARD.encode(format!("{USER}:{PASSWORD}"))));
    assert!(!shown.contains(PASSWORD), "{shown}");

    // Credentials that are added later unblock the waiting tasks.
    let mut command = lab.skep_command(1, &["service", "update", auth, "--force", "bare"]);
    command.env("DOCKER_CONFIG", right.path());
    Said::run(command).expect_ok("update with credentials");
    lab.until_containers(&[1, 2], "bare", 2);
}
