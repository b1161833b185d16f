//! Images without a registry: built on one host, run on all.

use std::io::Read;
use std::process::Stdio;

use crate::lab::{IMAGE, Lab, Said};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Creates a build context: the shared base image and a random file of this size.
fn recipe(megabytes: usize) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let mut ballast = vec![0; megabytes << 20];
    let mut random = std::fs::File::open("/dev/urandom").unwrap();
    random.read_exact(&mut ballast).unwrap();
    std::fs::write(folder.path().join("ballast"), ballast).unwrap();
    let steps = format!("FROM {IMAGE}\nCOPY ballast /ballast\n");
    std::fs::write(folder.path().join("Dockerfile"), steps).unwrap();
    folder
}

/// Builds an image on a host. Returns its id.
fn build(lab: &Lab, host: usize, name: &str, megabytes: usize) -> String {
    let folder = recipe(megabytes);
    lab.docker(
        host,
        &["build", "-q", "-t", name, folder.path().to_str().unwrap()],
    );
    id(lab, host, name).unwrap()
}

/// Returns the id of the image with this name on a host.
fn id(lab: &Lab, host: usize, name: &str) -> Option<String> {
    let all = lab.docker(host, &["image", "ls", "-q", "--no-trunc", name]);
    all.lines().next().map(str::to_owned)
}

#[test]
fn images_are_distributed_to_hosts_that_need_them() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    an_image_of_one_host_runs_on_hosts_that_have_never_seen_it(&lab);
    managers_that_lack_each_others_images_all_get_them(&lab);
}

fn an_image_of_one_host_runs_on_hosts_that_have_never_seen_it(lab: &Lab) {
    let first = build(lab, 1, "team/app:1", 8);
    // One node has another image with this name. Still, all nodes run the same image.
    lab.docker(3, &["tag", IMAGE, "team/app:1"]);
    let everywhere = ["--replicas", "3", "--replicas-max-per-node", "1"];
    let create = ["service", "create", "--name", "app"];
    lab.ok(1, &[&create[..], &everywhere, &["team/app:1"]].concat());
    let runs = |service: &str, wanted: &str| {
        eventually(CONVERGE, "every host runs the image that was meant", || {
            let containers = lab.all_containers(service);
            let images: Vec<String> = containers
                .iter()
                .map(|c| {
                    // The container may be gone.
                    let args = ["inspect", "--format", "{{.Image}}", &c.id];
                    lab.try_docker(c.host, &args).out
                })
                .collect();
            let right = images.iter().filter(|image| image.trim() == wanted).count();
            (right == 3 && images.len() == 3)
                .then_some(())
                .ok_or(format!("{images:?}"))
        });
    };
    runs("app", &first);

    // An update with the same name resolves the name again.
    let second = build(lab, 1, "team/app:1", 1);
    let update = [
        "service",
        "update",
        "--image-from-here",
        "--update-parallelism",
        "0",
    ];
    lab.ok(1, &[&update[..], &["app"]].concat());
    runs("app", &second);

    // Builds the image as part of the update.
    let folder = recipe(1);
    let path = folder.path().to_str().unwrap();
    let update = [
        "service",
        "update",
        "--update-parallelism",
        "0",
        "--build",
        path,
        "app",
    ];
    lab.ok(1, &update);
    let third = id(lab, 1, "team/app:1").unwrap();
    assert_ne!(third, second);
    runs("app", &third);
    let file = folder.path().join("compose.yaml");
    let text = "services: {web: {build: ., deploy: {mode: global}}}\n";
    std::fs::write(&file, text).unwrap();
    lab.ok(
        1,
        &["stack", "deploy", "-c", file.to_str().unwrap(), "shop"],
    );
    runs("shop_web", &id(lab, 1, "shop-web").unwrap());

    let absent = ["service", "create", "--image-from-here", "team/none:1"];
    lab.skep(1, &absent)
        .expect_refusal(1, &["has no image team/none:1", "docker build"]);
}

/// Transfers several images between the same hosts at the same time.
fn managers_that_lack_each_others_images_all_get_them(lab: &Lab) {
    let names = ["team/a:1", "team/b:1", "team/c:1"];
    for (host, name) in lab.hosts().zip(names) {
        build(lab, host, name, 8);
    }
    for (host, name) in lab.hosts().zip(names) {
        for service in ["x", "y"] {
            let service = format!("{service}{host}");
            let create = ["service", "create", "--detach", "--mode", "global"];
            lab.ok(host, &[&create[..], &["--name", &service, name]].concat());
        }
    }
    eventually(CONVERGE, "every host runs all six", || {
        let list = ["service", "ls", "--format", "{{.Name}} {{.Replicas}}"];
        let said = lab.ok(1, &list);
        let is_up = |line: &&str| line.starts_with(['x', 'y']) && line.ends_with(" 3/3");
        let running = said.lines().filter(is_up).count();
        (running == 6).then_some(()).ok_or(said)
    });
}

#[test]
fn image_push_to_all_nodes_survives_a_node_failure() {
    let Some(lab) = Lab::swarm(4, 1) else { return };
    lab.skep(1, &["image", "push", "team/none:1"])
        .expect_refusal(1, &["has no image team/none:1"]);
    let small = build(&lab, 1, "team/small:1", 1);
    let lacking = [
        "image",
        "ls",
        "team/small:1",
        "--format",
        "{{.Nodes}} {{.Lacking}}",
    ];
    // A busy node may answer too late at first.
    let until_lacking = |nodes: &str| {
        eventually(CONVERGE, &format!("lacking: {nodes}"), || {
            let said = lab.skep(1, &lacking);
            (said.out == nodes).then_some(()).ok_or(said.to_string())
        });
    };
    let others = format!("1/4 {}, {}, {}\n", lab.name(2), lab.name(3), lab.name(4));
    until_lacking(&others);
    let only = ["image", "push", "--node", &lab.name(3), "team/small:1"];
    lab.ok(1, &only);
    assert_eq!(id(&lab, 2, "team/small:1"), None);
    lab.ok(1, &["image", "push", "team/small:1"]);
    until_lacking("4/4 \n");
    for host in lab.hosts() {
        assert_eq!(id(&lab, host, "team/small:1"), Some(small.clone()));
    }

    // Limits the bandwidth until the transfer is interrupted, so that it is not over before.
    let large = build(&lab, 1, "team/large:1", 60);
    let slow = "tc qdisc add dev eth0 root tbf rate 20mbit burst 64k latency 50ms";
    lab.inside(1, &slow.split(' ').collect::<Vec<_>>());
    let mut push = lab.skep_command(1, &["image", "push", "team/large:1"]);
    push.stdout(Stdio::piped()).stderr(Stdio::piped());
    let push = std::thread::spawn(move || Said::run(push));
    // The last host is receiving the image through the host that will be killed.
    let spool = lab.data(4).join("worker/images");
    eventually(CONVERGE, "some of it has come to the last host", || {
        let files = std::fs::read_dir(&spool).into_iter().flatten().flatten();
        let bytes: u64 = files.map(|f| f.metadata().map_or(0, |m| m.len())).sum();
        // Less than that may be left of the small image.
        (bytes > 5 << 20).then_some(()).ok_or(bytes.to_string())
    });
    assert_eq!(id(&lab, 4, "team/large:1"), None, "it is still on its way");
    lab.run(&["kill", "3"]);
    lab.inside(1, &["tc", "qdisc", "del", "dev", "eth0", "root"]);
    let said = push.join().unwrap();
    said.expect_refusal(1, &[&lab.name(3)]);
    for host in [1, 2, 4] {
        assert_eq!(
            id(&lab, host, "team/large:1"),
            Some(large.clone()),
            "host {host}"
        );
    }
    let shown = lab.ok(1, &["image", "ps", "team/large:1"]);
    assert!(
        shown.contains("has it") && shown.contains(&lab.name(3)),
        "{shown}"
    );
    eventually(CONVERGE, "the dead host is not counted", || {
        let said = lab.skep(1, &["image", "ps", "team/large:1"]);
        let is_it = |line: &str| line.contains(&lab.name(3)) && line.contains("unknown");
        let unknown = said.out.lines().any(is_it);
        unknown.then_some(()).ok_or(said.to_string())
    });
}

#[test]
fn fetched_images_are_removed_when_no_spec_needs_them() {
    let flags = "--remove-images-after 3s";
    let Some(lab) = Lab::with_daemon_flags(2, 1, flags) else {
        return;
    };
    let [first, second, other] =
        ["team/app:1", "team/app:2", "team/other:1"].map(|name| build(&lab, 1, name, 1));
    let there = format!("node.hostname=={}", lab.name(2));
    let create = |name: &str, image: &str| {
        let args = ["service", "create", "--name", name, "--constraint", &there];
        lab.ok(1, &[&args[..], &[image]].concat());
    };
    let has = |host: usize, id: &str| lab.try_docker(host, &["image", "inspect", id]).code == 0;
    create("app", "team/app:1");
    create("other", "team/other:1");
    lab.ok(1, &["service", "update", "--image", "team/app:2", "app"]);
    assert!(has(2, &first) && has(2, &second) && has(2, &other));

    let goes = |id: &str| {
        eventually(CONVERGE, "it is removed", || {
            (!has(2, id)).then_some(()).ok_or("it is still there")
        });
    };
    lab.ok(1, &["service", "rm", "other"]);
    goes(&other);
    // The service runs one image, and keeps the other for a rollback.
    assert!(has(2, &first) && has(2, &second));
    lab.ok(1, &["service", "rollback", "app"]);
    lab.ok(1, &["service", "rm", "app"]);
    goes(&first);
    goes(&second);
    // Images that people put on a host are never removed.
    assert!(has(2, IMAGE) && [first, second, other].iter().all(|id| has(1, id)));
}
