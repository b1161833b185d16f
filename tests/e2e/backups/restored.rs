//! Restores a swarm whose three managers lost their disks while it was written to.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use skep::backup::{BackupInput, DecryptionKey, Identity};
use skep_proto::backup::Item;
use skep_proto::names::NamedEnum;
use skep_proto::v1::object::Object as Kept;
use skep_proto::v1::{Meta, Object, Role};

use super::write;
use crate::lab::{Lab, Said};
use crate::view::{CONVERGE, PATIENT};
use crate::wait::{eventually, throughout};

/// Name that the first worker joins through, and by which it finds the restored swarm.
const NAME: &str = "managers.example";
/// Pause between two writes.
const PAUSE: Duration = Duration::from_millis(50);

/// Returns every object in a backup, by kind and id, without what a restore has to change.
fn objects(file: &str, key: &Identity) -> BTreeMap<String, Object> {
    let opener = DecryptionKey::Identities(vec![key.clone()]);
    let input = BackupInput::open(Path::new(file)).unwrap();
    let mut objects = BTreeMap::new();
    let content = input.decrypt(Some(&opener)).unwrap();
    let read = content.for_each_item(|item| {
        if let Item::Object(object) = item {
            let kind = object.kind().unwrap();
            objects.insert(format!("{} {}", kind.word(), object.id()), kept(*object));
        }
    });
    read.unwrap();
    objects
}

/// Returns the part of an object that is the same after a restore. Services, tasks, secrets, configs
/// and networks are the same as a whole.
fn kept(mut object: Object) -> Object {
    let unversioned = |meta: &mut Option<Meta>| {
        let meta = meta.as_mut().unwrap();
        (meta.version, meta.status_version, meta.updated_at_ns) = (0, 0, 0);
    };
    match &mut object.object {
        Some(Kept::Cluster(cluster)) => {
            unversioned(&mut cluster.meta);
            // It says when it was restored, and since when the new leader watches for lost workers.
            (cluster.restored_at_ns, cluster.watch) = (0, None);
        }
        Some(Kept::Node(node)) => {
            unversioned(&mut node.meta);
            // A manager of that time is down and no manager any more, and a worker is awaited.
            (node.status, node.manager) = (None, None);
            node.set_role(Role::Worker);
            node.spec.as_mut().unwrap().set_role(Role::Worker);
        }
        _ => {}
    }
    object
}

/// Returns the keys of the objects in `now` that are not in `expected`, all of which have to be there.
#[track_caller]
fn further(now: &BTreeMap<String, Object>, expected: &BTreeMap<String, Object>) -> Vec<String> {
    let changed = expected.iter().filter(|(key, o)| now.get(*key) != Some(o));
    let changed = changed.map(|(key, o)| format!("{key}:\n{:?}\n{o:?}\n", now.get(key)));
    let changed: String = changed.collect();
    assert!(changed.is_empty(), "not as in the backup: {changed}");
    let further = now.keys().filter(|key| !expected.contains_key(*key));
    further.cloned().collect()
}

/// Creates configs on host 1 until its power is cut. Returns how many.
fn write_steadily(lab: &Lab, content: &str, is_cut: &AtomicBool) -> usize {
    let start = Instant::now();
    for count in 0.. {
        let name = format!("c{count}");
        let create = ["--timeout", "15s", "config", "create", &name, content];
        let said = lab.skep(1, &create);
        if said.code != 0 && is_cut.load(Ordering::Relaxed) {
            return count;
        }
        said.expect_ok("a write");
        assert!(start.elapsed() < 5 * CONVERGE, "the power is never cut");
        std::thread::sleep(PAUSE);
    }
    unreachable!()
}

/// Makes an object of every kind, and a setting, a label and a context to be found again.
fn fill(lab: &Lab, folder: &Path, secret: &str) {
    lab.ok(1, &["secret", "create", "db", secret]);
    lab.ok(1, &["network", "create", "-d", "overlay", "front"]);
    lab.ok(1, &["swarm", "update", "--task-history-limit", "7"]);
    let label = ["node", "update", "--label-add", "zone=a"];
    lab.ok(1, &[&label[..], &[&lab.name(4)]].concat());
    let create = ["context", "create", "ann", "--role", "viewer"];
    let mut command = lab.skep_command(1, &create);
    command.env("SKEP_CONFIG_DIR", folder.join("contexts"));
    Said::run(command).expect_ok("context create");
}

#[test]
fn restore_on_another_host_stops_no_container() {
    let Some(lab) = Lab::without_swarm(6) else {
        return;
    };
    let (new, workers) = (6, [4, 5]);
    lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    let (manager, worker) = (lab.token("manager"), lab.token("worker"));
    for (host, token) in [(2, &manager), (3, &manager), (5, &worker)] {
        lab.join(host, token).expect_ok("join");
    }
    lab.lead(NAME, &lab.ip(1));
    lab.ok(4, &["swarm", "join", "--token", &worker, NAME]);
    lab.until_ready(5);
    let folder = tempfile::tempdir().unwrap();
    let secret = write(folder.path(), "secret", b"hunter2");
    fill(&lab, folder.path(), &secret);
    let on_workers = ["--constraint", "node.role==worker"];
    let flags = ["--secret", "db", "--network", "front"];
    lab.create("web", 4, &[&on_workers[..], &flags, PATIENT].concat());
    lab.until_containers(&workers, "web", 4);

    let key = Identity::generate().unwrap();
    let public = key.recipient().to_string();
    let file = folder.path().join("swarm.backup").display().to_string();
    let back_up = |host: usize, file: &str| {
        lab.ok(host, &["swarm", "backup", file, "--recipient", &public]);
        objects(file, &key)
    };
    let is_cut = AtomicBool::new(false);
    let (mut expected, before, written) = std::thread::scope(|scope| {
        let writes = scope.spawn(|| write_steadily(&lab, &secret, &is_cut));
        let [.., expected] = [1, 2, 3].map(|host| back_up(host, &file));
        // After the last backup, a task is replaced and a service created.
        let victim = &lab.containers(&[4], "web")[0];
        lab.docker(4, &["rm", "--force", &victim.id]);
        lab.create("later", 1, &on_workers);
        let before = [
            lab.until_containers(&workers, "web", 4),
            lab.until_containers(&workers, "later", 1),
        ];
        lab.until_running(1, "web", 4);
        is_cut.store(true, Ordering::Relaxed);
        for host in [1, 2, 3] {
            lab.run(&["kill", &host.to_string()]);
        }
        (expected, before, writes.join().unwrap())
    });
    for host in [1, 2, 3] {
        fs::remove_dir_all(lab.data(host)).unwrap();
    }
    let count = |kind: &str| expected.keys().filter(|key| key.starts_with(kind)).count();
    for kind in ["swarm", "node", "service", "task", "secret", "network"] {
        assert!(count(kind) > 0, "no {kind}: {:?}", expected.keys());
    }
    let backed_up = count("config");
    assert!(
        (1..written).contains(&backed_up),
        "{backed_up} of {written} writes are in the backup"
    );
    let is_untouched = || {
        let now = [
            lab.containers(&workers, "web"),
            lab.containers(&workers, "later"),
        ];
        (now == before)
            .then_some(())
            .ok_or(format!("{now:#?}\n{before:#?}"))
    };

    let restore = ["swarm", "restore", file.as_str(), "--identity"];
    let other = Identity::generate().unwrap();
    let wrong = write(folder.path(), "wrong", other.to_secret_string().as_bytes());
    lab.skep(new, &[&restore[..], &[wrong.as_str()]].concat())
        .expect_refusal(1, &["not encrypted for", &file]);
    assert!(lab.ok(new, &["info"]).contains("inactive"));

    let identity = write(folder.path(), "key", key.to_secret_string().as_bytes());
    let start = Instant::now();
    let address = lab.ip(new);
    let flags = [identity.as_str(), "--advertise-addr", &address];
    let said = lab.ok(new, &[&restore[..], &flags].concat());
    lab.ok(new, &["config", "create", "after", &secret]);
    println!("restored and written after {:?}", start.elapsed());
    let again = folder.path().join("again.backup").display().to_string();
    let new_ones = further(&back_up(new, &again), &expected);
    assert!(
        matches!(&new_ones[..], [config, node]
            if config.starts_with("config ") && node.starts_with("node ")),
        "{new_ones:?}"
    );
    assert!(
        said.contains(&format!("skep swarm rejoin {address}:2377")),
        "{said}"
    );
    assert!(
        said.contains(&lab.name(1)) && said.contains(&lab.name(4)),
        "{said}"
    );
    for host in [1, 2, 3] {
        lab.until_node(new, host, "Status", "Down");
    }
    // The period is longer than the silence after which a node is marked down otherwise.
    throughout(Duration::from_secs(6), "workers are waited for", || {
        let nodes = lab.nodes(new, "Status")?;
        match nodes.get(&lab.name(4)) {
            Some(status) if status == "Unknown" => is_untouched(),
            status => Err(format!("{status:?}")),
        }
    });
    lab.skep(new, &[&restore[..], &[identity.as_str()]].concat())
        .expect_refusal(1, &["already part of a swarm"]);

    // One worker comes by itself once the name leads to the new host; the other knows none.
    lab.lead(NAME, &address);
    lab.until_node(new, 4, "Status", "Ready");
    lab.skep(5, &["swarm", "rejoin", &lab.ip(1)])
        .expect_refusal(1, &[&lab.ip(1), "nothing was changed"]);
    lab.ok(5, &["swarm", "rejoin", &address]);
    lab.until_node(new, 5, "Status", "Ready");
    lab.until_running(new, "web", 4);
    // Nodes describe themselves again, and tasks that are newer than the backup are adopted.
    expected.retain(|key, _| !key.starts_with("node ") && !key.starts_with("task "));
    further(&back_up(new, &again), &expected);

    // The service created after the backup is unknown now, but its container keeps running.
    for host in workers {
        lab.run(&["stop-daemon", &host.to_string()]);
        lab.run(&["start-daemon", &host.to_string()]);
        lab.until_node(new, host, "Status", "Ready");
    }
    eventually(CONVERGE, "nothing else runs", is_untouched);
    throughout(
        Duration::from_secs(3),
        "no container was touched",
        is_untouched,
    );
    eventually(CONVERGE, "a worker warns of it", || {
        let warned = workers.map(|host| lab.skep(host, &["info"]).err).concat();
        let is_told = warned.contains("newer than the backup");
        is_told.then_some(()).ok_or(warned)
    });

    // The restored swarm accepts changes.
    lab.ok(new, &["service", "scale", "web=5"]);
    lab.until_containers(&[4, 5], "web", 5);
}
