//! Lifecycle of a compose file's stack: deploy, redeploy unchanged, update, prune, remove.

use std::path::Path;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Settings for fast updates and stops.
const COMMON: &str = "
x-common: &common
  image: IMAGE
  stop_grace_period: 1s
  deploy: &deploy
    update_config: {monitor: 100ms}
    restart_policy: {delay: 0s}
";

fn compose(folder: &Path, services: &str) -> String {
    let path = folder.join("compose.yaml");
    let text = format!("{COMMON}{services}").replace("IMAGE", IMAGE);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Returns the names of a stack service's running containers, without the task ids.
fn ids(lab: &Lab, service: &str) -> Vec<String> {
    let containers = lab.all_containers(service);
    containers.into_iter().map(|c| c.id).collect()
}

#[test]
fn deployed_stack_matches_its_file() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("site.conf"), "first\n").unwrap();
    std::fs::write(folder.path().join(".env"), "WEBS=2\n").unwrap();
    let first = "
services:
  db:
    <<: *common
    secrets: [key]
  init:
    <<: *common
    command: \"true\"
    depends_on: [db]
    deploy: {mode: replicated-job}
  web:
    <<: *common
    container_name: web
    depends_on: {init: {condition: service_completed_successfully}}
    configs: [{source: site, target: /etc/site.conf}]
    environment: {MODE: one}
    deploy: {<<: *deploy, replicas: \"${WEBS:?}\"}
  old:
    <<: *common
  beside:
    image: IMAGE
    network_mode: service:old
    environment: {PORT: 8080}
secrets:
  key: {content: s3cret}
  unused: {content: nobody}
configs:
  site: {file: ./site.conf}
";
    let file = compose(folder.path(), first);
    let deploy = ["stack", "deploy", "-c", &file, "shop"];

    // A diff changes nothing.
    let said = lab.skep(1, &["stack", "diff", "-c", &file, "shop"]);
    assert_eq!(said.code, 1, "{said}");
    assert!(said.out.contains("config shop_site: create"), "{said}");
    assert!(said.out.contains("shop_web: create"), "{said}");
    assert!(!said.err.contains("does not exist yet"), "{said}");
    assert_eq!(lab.ok(1, &["service", "ls", "-q"]), "");

    let said = lab.skep(1, &deploy);
    said.expect_ok("deploy");
    assert!(
        said.err.contains("container_name is ignored (web)"),
        "{said}"
    );
    let listed = lab.ok(1, &["stack", "ls"]);
    assert_eq!(listed, "NAME      SERVICES\nshop      4\n");
    let services = lab.ok(
        1,
        &[
            "stack",
            "services",
            "--format",
            "{{.Name}} {{.Replicas}}",
            "shop",
        ],
    );
    assert_eq!(
        services,
        "shop_db 1/1\nshop_init 0/0 (1/1 completed)\nshop_old 1/1\nshop_web 2/2\n"
    );
    let tasks = lab.ok(
        1,
        &[
            "stack",
            "ps",
            "--format",
            "{{.Name}}",
            "-f",
            "desired-state=running",
            "shop",
        ],
    );
    assert_eq!(tasks, "shop_db.1\nshop_old.1\nshop_web.1\nshop_web.2\n");
    let listed = |args: &[&str]| {
        let out = lab.ok(1, &[&["stack"], args, &["shop"]].concat());
        out.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(listed(&["services", "-q", "-f", "name=shop_web"]).len(), 1);
    let running = ["ps", "-f", "desired-state=running"];
    let short = listed(&[&running[..], &["-q"]].concat());
    let whole = listed(&[&running[..], &["-q", "--no-trunc"]].concat());
    assert_eq!((short.len(), whole.len()), (4, 4));
    assert!(
        whole
            .iter()
            .zip(&short)
            .all(|(w, s)| w.starts_with(s.as_str()) && w.len() > s.len())
    );
    let nodes = listed(&[&running[..], &["--no-resolve", "--format", "{{.Node}}"]].concat());
    let known = lab.ok(1, &["node", "ls", "-q"]);
    assert!(
        nodes.iter().all(|id| known.contains(id.as_str())),
        "{nodes:?}"
    );
    let web = lab.until_containers(&[1, 2], "shop_web", 2);
    let read = |path: &str| {
        let one = &lab.all_containers("shop_web")[0];
        lab.docker(one.host, &["exec", &one.id, "cat", path])
    };
    assert_eq!(read("/etc/site.conf"), "first\n");
    // Each container of a task reaches the server of the other one.
    for (flags, port) in [(&["--container", "beside"][..], 80), (&[][..], 8080)] {
        let page = format!("http://localhost:{port}/");
        let wget = ["shop_old", "wget", "-qO-", &page];
        let exec = [&["service", "exec"][..], flags, &wget].concat();
        eventually(CONVERGE, "both are at localhost", || {
            let said = lab.skep(1, &exec);
            let is_heard = said.out.starts_with("Hello from");
            is_heard.then_some(()).ok_or(said)
        });
    }

    // A second deployment has nothing to change.
    let db = ids(&lab, "shop_db");
    let said = lab.skep(1, &["stack", "diff", "-c", &file, "shop"]);
    assert_eq!(said.code, 0, "{said}");
    let quiet = ["--quiet", "--detach", "--resolve-image", "never"];
    for flags in [&[][..], &quiet] {
        let again = lab.skep(1, &[&deploy[..2], flags, &deploy[2..]].concat());
        again.expect_ok("deploy again");
        assert_eq!(again.out, "", "{again}");
    }
    assert_eq!(lab.until_containers(&[1, 2], "shop_web", 2), web);

    // Changes a config's content and a variable. This causes a single update of the service
    // that uses both, and removes what the file no longer has. The scale of `db` set by hand
    // is kept.
    lab.ok(1, &["service", "scale", "shop_db=2"]);
    std::fs::write(folder.path().join("site.conf"), "second\n").unwrap();
    let old = first.find("  old:").unwrap()..first.find("secrets:\n").unwrap();
    let second = first
        .replace("MODE: one", "MODE: two")
        .replace(&first[old], "")
        .replace("  unused: {content: nobody}\n", "");
    compose(folder.path(), &second);
    let said = lab.skep(1, &["stack", "diff", "--prune", "-c", &file, "shop"]);
    assert_eq!(said.code, 1, "{said}");
    assert!(said.out.contains("secret shop_unused: remove"), "{said}");
    assert!(said.out.contains("shop_old: remove"), "{said}");
    let said = lab.skep(1, &[&deploy[..2], &["--prune"], &deploy[2..]].concat());
    said.expect_ok("deploy --prune");
    assert!(said.out.contains("Updating config shop_site"), "{said}");
    assert!(said.out.contains("Updating service shop_web"), "{said}");
    assert!(said.out.contains("Removing service shop_old"), "{said}");
    assert!(said.out.contains("Removing secret shop_unused"), "{said}");
    assert!(!said.out.contains("shop_db"), "{said}");
    assert_eq!(read("/etc/site.conf"), "second\n");
    let renewed = lab.until_containers(&[1, 2], "shop_web", 2);
    assert!(renewed.iter().all(|c| !web.contains(c)), "{renewed:?}");
    assert!(ids(&lab, "shop_db").contains(&db[0]), "db was left alone");
    assert_eq!(lab.until_containers(&[1, 2], "shop_db", 2).len(), 2);
    eventually(CONVERGE, "what was pruned is gone", || {
        match lab.all_containers("shop_old").as_slice() {
            [] => Ok(()),
            some => Err(format!("{some:?}")),
        }
    });
    // One rolling update for both changes, not two.
    let history = lab.tasks(1, "shop_web").unwrap();
    assert_eq!(history.len(), 4, "{history:#?}");

    // The file is validated before anything changes.
    compose(folder.path(), &second.replace("configs: [{", "cofnigs: [{"));
    lab.skep(1, &deploy)
        .expect_refusal(1, &["services.web.cofnigs", "did you mean configs?"]);
    let outside = format!("{second}  far: {{external: true}}\n");
    compose(folder.path(), &outside);
    lab.skep(1, &deploy)
        .expect_refusal(1, &["config far not found", "skep config create far FILE"]);

    let said = lab.skep(1, &["stack", "rm", "shop"]);
    said.expect_ok("rm");
    assert_eq!(lab.ok(1, &["stack", "ls"]), "NAME      SERVICES\n");
    for service in ["shop_db", "shop_web", "shop_init"] {
        assert_eq!(lab.all_containers(service), [], "rm has waited");
    }
    assert_eq!(lab.ok(1, &["secret", "ls", "--format", "{{.Name}}"]), "");
    assert_eq!(lab.ok(1, &["config", "ls", "--format", "{{.Name}}"]), "");
    let said = lab.skep(1, &["stack", "rm", "--detach", "shop"]);
    assert!(said.err.contains("Nothing found in stack: shop"), "{said}");
}
