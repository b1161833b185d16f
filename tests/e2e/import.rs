//! Migration from Docker Swarm: Skep recreates the services, configs and node labels of a
//! real swarm.

use std::path::Path;

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Writes a file from which both swarms create a secret or config. Returns its path.
fn file(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

/// Creates a Docker Swarm on both hosts, with the first as manager and three services.
fn old_swarm(lab: &Lab, folder: &Path) {
    let address = lab.ip(1);
    lab.docker(1, &["swarm", "init", "--advertise-addr", &address]);
    let token = lab.docker(1, &["swarm", "join-token", "-q", "worker"]);
    let remote = format!("{address}:2377");
    lab.docker(2, &["swarm", "join", "--token", token.trim(), &remote]);
    let node = lab.name(2);
    eventually(CONVERGE, "the second node is known", || {
        let nodes = lab.docker(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        match nodes.contains(&format!("{node} Ready")) {
            true => Ok(()),
            false => Err(nodes),
        }
    });
    eventually(CONVERGE, "the second node has a label", || {
        // Refused if the node changes at this moment.
        let said = lab.try_docker(1, &["node", "update", "--label-add", "zone=eu", &node]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
    lab.docker(1, &["network", "create", "--driver", "overlay", "back"]);
    let site = file(folder, "site", "from the old house\n");
    lab.docker(1, &["config", "create", "site", &site]);
    lab.docker(
        1,
        &["secret", "create", "key", &file(folder, "key", "s3cret")],
    );
    for (name, flag) in [
        ("web", "--config=source=site,target=/etc/site"),
        ("safe", "--secret=key"),
        ("old", "--label=a=b"),
    ] {
        let args = [
            "service",
            "create",
            "--detach",
            "--no-resolve-image",
            "--constraint=node.role==manager",
            "--stop-grace-period=1s",
            "--env=HOUSE={{.Node.Hostname}}",
            flag,
            "--name",
            name,
            IMAGE,
        ];
        lab.docker(1, &args);
    }
}

#[test]
fn a_docker_swarm_moves_in() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    old_swarm(&lab, folder.path());
    lab.ok(2, &["swarm", "init", "--advertise-addr", &lab.ip(2)]);
    let node = lab.name(2);
    lab.ok(
        2,
        &["service", "create", "--name", "old", "--replicas=0", IMAGE],
    );

    let engine = format!("unix://{}", lab.run(&["engine", "1"]));
    let import = ["import", "--from-docker", &engine];
    let said = lab.skep(2, &import);
    said.expect_ok("a plan");
    for words in [
        "network back: create\n",
        "config site: create\n",
        &format!("node {node}: add labels zone=eu\n"),
        "secret key: to be made by you\n",
        "service safe: create once there is key\n",
        "service web: create\n",
    ] {
        assert!(said.out.contains(words), "{words}: {said}");
    }
    assert!(said.err.contains("service old: is here already"), "{said}");
    assert!(said.err.contains("skep secret create key -"), "{said}");
    let names = ["service", "ls", "--format", "{{.Name}}"];
    assert_eq!(lab.ok(2, &names), "old\n", "a plan changes nothing");

    // The import creates all that it can, although one service must wait for its secret.
    let apply = ["import", "--from-docker", &engine, "--apply"];
    lab.skep(2, &apply)
        .expect_refusal(1, &["service safe is not made yet: it needs key"]);
    let web = lab.until_containers(&[2], "web", 1);
    let read = |what: &[&str]| lab.docker(2, &[&["exec", &web[0].id], what].concat());
    assert_eq!(read(&["cat", "/etc/site"]), "from the old house\n");
    assert_eq!(read(&["sh", "-c", "echo $HOUSE"]).trim(), node);
    let labels = ["node", "inspect", "--format", "{{.Spec.Labels}}", "self"];
    assert!(lab.ok(2, &labels).contains("zone:eu"));

    // Copies the secret from a container that has it.
    let old = lab.until_containers(&[1], "safe", 1);
    let key = lab.docker(1, &["exec", &old[0].id, "cat", "/run/secrets/key"]);
    let key = file(folder.path(), "key", &key);
    lab.ok(2, &["secret", "create", "key", &key]);
    let said = lab.skep(2, &apply);
    said.expect_ok("the rest");
    assert_eq!(said.out, "Creating service safe\n", "{said}");
    let safe = lab.until_containers(&[2], "safe", 1);
    let read = ["exec", &safe[0].id, "cat", "/run/secrets/key"];
    assert_eq!(lab.docker(2, &read), "s3cret");

    let said = lab.skep(2, &apply);
    said.expect_ok("nothing more");
    assert_eq!(said.out, "", "{said}");
    assert!(
        said.err.contains("All that the Docker Swarm has is here"),
        "{said}"
    );
}
