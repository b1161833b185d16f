//! Volumes of all nodes: listed, removed, and moved.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

/// Maximum time of a command while a node does not answer, on a busy machine.
const NOT_HELD_UP: Duration = Duration::from_secs(40);
/// A volume for each slot.
pub const SLOT: &str = "type=volume,source=data-{{.Task.Slot}},target=/data";

/// Returns the nodes that have a volume of this name, as soon as all nodes tell theirs.
#[track_caller]
pub fn nodes_with(lab: &Lab, volume: &str) -> BTreeSet<String> {
    let filter = format!("name={volume}");
    let format = "{{.Name}} {{.Node}}";
    let list = ["volume", "ls", "--filter", &filter, "--format", format];
    let said = eventually(CONVERGE, "all nodes tell their volumes", || {
        let said = lab.skep(1, &list);
        // Warnings name the nodes that do not answer.
        let is_whole = said.code == 0 && said.err.is_empty();
        if is_whole { Ok(said) } else { Err(said) }
    });
    let nodes = said.out.lines().filter_map(|line| line.split_once(' '));
    let these = nodes.filter(|(name, _)| *name == volume);
    these.map(|(_, node)| node.to_owned()).collect()
}

#[test]
fn volumes_of_all_nodes_are_listed_inspected_and_removed() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    lab.create("web", 3, &["--mount", SLOT, "--replicas-max-per-node", "1"]);
    for host in lab.hosts() {
        lab.docker(
            host,
            &["volume", "create", "--label", "tier=back", "shared"],
        );
    }
    lab.docker(2, &["volume", "create"]);
    let line = "{{.Driver}} {{.Name}} {{.Node}} {{.UsedBy}}";
    let all = lab.ok(1, &["volume", "ls", "--format", line]);
    let slots: BTreeSet<&str> = all
        .lines()
        .filter(|line| line.starts_with("local data-"))
        .collect();
    assert_eq!(slots.len(), 3, "{all}");
    for slot in 1..=3 {
        let its = |line: &&str| {
            line.contains(&format!(" data-{slot} ")) && line.ends_with(&format!(" web.{slot}"))
        };
        assert!(slots.iter().any(its), "{all}");
    }
    let table = lab.ok(
        1,
        &["volume", "ls", "--size", "--filter", "label=tier=back"],
    );
    let header: Vec<&str> = table.lines().next().unwrap().split_whitespace().collect();
    assert_eq!(header.join(" "), "DRIVER VOLUME NAME NODE USED BY SIZE");
    assert_eq!(table.lines().count(), 4, "{table}");

    // A name that several nodes have needs the node.
    let shared = format!("{}/shared", lab.name(2));
    let quiet = lab.ok(1, &["volume", "ls", "-q", "--filter", "name=shared"]);
    assert!(quiet.lines().any(|line| line == shared), "{quiet}");
    let ambiguous = lab.skep(1, &["volume", "inspect", "shared"]);
    ambiguous.expect_refusal(1, &["3 nodes have a volume named shared", &shared]);
    let format = "{{.Name}} {{.Node.Hostname}} {{.Labels.tier}}";
    let inspect = ["volume", "inspect", "--format", format, &shared];
    assert_eq!(
        lab.ok(1, &inspect),
        format!("shared {} back\n", lab.name(2))
    );

    // What a slot or a container uses stays.
    let used = lab.skep(1, &["volume", "rm", "data-1"]);
    used.expect_refusal(1, &["data-1", "web.1"]);
    assert_eq!(lab.ok(1, &["volume", "rm", &shared]), format!("{shared}\n"));
    let gone = lab.skep(1, &["volume", "rm", &shared]);
    gone.expect_refusal(1, &["no such volume"]);
    lab.ok(1, &["volume", "rm", "--force", &shared]);

    // Without an answer nothing is removed; what is removed is told first.
    let asked = lab.skep(1, &["volume", "prune"]);
    asked.expect_ok("prune without an answer");
    assert!(
        asked.err.contains("[y/N]") && asked.out.is_empty(),
        "{asked}"
    );
    let pruned = lab.skep(1, &["volume", "prune", "--force"]);
    pruned.expect_ok("prune");
    assert_eq!(
        pruned.out.trim().len(),
        64,
        "only the anonymous one: {pruned}"
    );
    assert!(pruned.err.contains("Total reclaimed space"), "{pruned}");
    let pruned = lab.ok(1, &["volume", "prune", "--all", "--force"]);
    assert_eq!(pruned.lines().count(), 2, "{pruned}");
    assert_eq!(nodes_with(&lab, "data-1").len(), 1);
    moves_from_node_to_node(&lab);
    goes_back_from_where_it_does_not_start(&lab);
    let volume = stays_while_no_node_has_room(&lab);
    outlives_its_tasks(&lab, &volume);

    // A node that does not answer is named, and holds up nobody.
    lab.run(&["cut", "3"]);
    let start = Instant::now();
    let said = lab.skep(1, &["volume", "ls", "--format", line]);
    said.expect_ok("volumes without a node");
    assert!(said.err.contains(&lab.name(3)), "{said}");
    assert!(said.out.contains("data-"), "{said}");
    assert!(start.elapsed() < NOT_HELD_UP, "{:?}", start.elapsed());

    // Its copy can be given up and removed meanwhile, and is deleted when it returns.
    let copy = format!("{}/{volume}", lab.name(3));
    let state = || {
        lab.ok(
            1,
            &[
                "volume",
                "inspect",
                "-f",
                "{{.State}} {{.Unreachable}}",
                &copy,
            ],
        )
    };
    lab.until_node(1, 3, "Status", "Down");
    assert_eq!(state(), "current true\n");
    let unanswered = lab.skep(1, &["volume", "abandon", &volume]);
    unanswered.expect_refusal(1, &["abandons the data", "was not abandoned"]);
    lab.ok(1, &["volume", "abandon", "--force", &volume]);
    assert_eq!(state(), "outdated true\n");
    let said = lab.skep(1, &["volume", "rm", &copy]);
    said.expect_ok("rm on a node that is down");
    assert!(said.err.contains("as soon as that node"), "{said}");
    lab.run(&["heal", "3"]);
    eventually(CONVERGE, "the copy is deleted", || {
        let nodes = nodes_with(&lab, &volume);
        nodes.is_empty().then_some(()).ok_or(format!("{nodes:?}"))
    });
}

/// Drains the third host while each node has as many tasks of `web` as it may. Returns the volume of
/// the one that keeps running there.
fn stays_while_no_node_has_room(lab: &Lab) -> String {
    lab.ok(1, &["service", "rm", "picky"]);
    let node = lab.name(3);
    let filter = format!("node={node}");
    let volume = lab.ok(
        1,
        &["volume", "ls", "-q", "-f", "name=data-", "-f", &filter],
    );
    let volume = volume.trim();
    let drain = |flag| lab.skep(1, &["node", "update", "--availability=drain", flag, &node]);
    let plan = drain("--dry-run");
    assert!(
        plan.out.contains(&format!("volume {volume} (web.")),
        "{plan}"
    );
    drain("--wait").expect_refusal(4, &[&format!("volume {volume} cannot move")]);
    assert_eq!(lab.containers(&[3], "web").len(), 1);
    lab.ok(1, &["node", "update", "--availability=active", &node]);
    volume.to_owned()
}

/// Stops `web`, whose volume is then neither in use nor pruned.
fn outlives_its_tasks(lab: &Lab, volume: &str) {
    lab.ok(1, &["service", "stop", "web"]);
    assert_eq!(lab.all_containers("web").len(), 0);
    let pruned = lab.skep(1, &["volume", "prune", "--all", "--force"]);
    pruned.expect_ok("prune");
    let kept = format!("{volume}, which belongs to the stopped service web.");
    assert!(
        pruned.out.is_empty() && pruned.err.contains(&kept),
        "{pruned}"
    );
}

/// Moves a volume between two workers: past the leader, and through it if a firewall is in the way.
fn moves_from_node_to_node(lab: &Lab) {
    const BYTES: u64 = 16_000_000;
    let run = |host: usize, line: &str| {
        let run = ["run", "--rm", "--network", "none", "-v", "noise:/data"];
        lab.docker(host, &[&run[..], &[IMAGE, "sh", "-c", line]].concat())
    };
    let make = format!("head -c {BYTES} /dev/urandom >/data/noise; md5sum /data/noise");
    let sum = run(2, &make);
    let count = "sed -n 's/^ *eth0: *\\([0-9]*\\).*/\\1/p' /proc/net/dev";
    let received = || {
        let bytes = lab.inside(1, &["sh", "-c", count]);
        bytes.parse::<u64>().unwrap()
    };
    let leader_got = |target: usize| {
        let before = received();
        lab.ok(1, &["volume", "move", "noise", &lab.name(target)]);
        received() - before
    };
    // If a busy node is too slow for the direct way, the data takes the other one.
    eventually(CONVERGE, "the volume goes past the leader", || {
        let bytes = leader_got(3);
        if bytes < BYTES / 4 {
            return Ok(());
        }
        leader_got(2);
        Err(format!("{bytes} bytes went through the leader"))
    });
    assert_eq!(run(3, "md5sum /data/noise"), sum);
    let firewall = |flag: &str| {
        let rule = format!("iptables {flag} INPUT -p tcp --dport 7946 -j DROP");
        lab.inside(3, &rule.split(' ').collect::<Vec<_>>());
    };
    firewall("-I");
    let bytes = leader_got(2);
    assert!(bytes > BYTES, "only {bytes} bytes went through the leader");
    assert_eq!(run(2, "md5sum /data/noise"), sum);
    assert_eq!(nodes_with(lab, "noise"), BTreeSet::from([lab.name(2)]));
    firewall("-D");
}

/// Moves a slot to a node on which its task fails. It goes back by itself, unless the task has run there
/// and may have newer data. A copy that a container has used is kept.
fn goes_back_from_where_it_does_not_start(lab: &Lab) {
    // Each host has a folder of its own name.
    let folder = tempfile::tempdir().unwrap();
    for host in lab.hosts() {
        std::fs::create_dir(folder.path().join(lab.name(host))).unwrap();
    }
    let own = format!(
        "type=bind,source={}/{{{{.Node.Hostname}}}},target=/own",
        folder.path().display()
    );
    let create = [
        "service",
        "create",
        "--name",
        "picky",
        "--restart-delay",
        "0s",
        "--mount",
        "type=volume,source=picky-{{.Task.Slot}},target=/data",
        "--mount",
        &own,
        "--env",
        "NODE={{.Node.Hostname}}",
        "--health-tcp",
        "80",
        IMAGE,
        "sh",
        "-c",
        // A task is taken for healthy after five seconds, and a busy engine tells late that one has ended.
        "test ! -e /data/not-on-$NODE || { sleep 1; exit 3; }; exec web",
    ];
    lab.ok(1, &create);
    let exec = |line: &str| lab.ok(1, &["service", "exec", "picky", "sh", "-c", line]);
    let from = lab.until_running(1, "picky", 1).remove(0).node;
    let mut others = lab.hosts().map(|host| lab.name(host));
    let to = others.find(|name| *name != from).unwrap();
    exec(&format!(
        "echo precious >/data/text; touch /data/not-on-{to}"
    ));
    let is_on = |node: &str| {
        assert_eq!(lab.until_running(1, "picky", 1)[0].node, *node);
        assert_eq!(exec("cat /data/text"), "precious\n");
        assert_eq!(
            nodes_with(lab, "picky-1"),
            BTreeSet::from([node.to_owned()])
        );
    };
    let moves = || lab.skep(1, &["volume", "move", "picky-1", &to]);
    let back = format!("picky.1 failed to start on {to}, and is back on {from}");

    // No container can be made there, so nobody has used the new copy.
    std::fs::remove_dir(folder.path().join(&to)).unwrap();
    moves().expect_refusal(1, &[&back, "source path does not exist"]);
    is_on(&from);
    std::fs::create_dir(folder.path().join(&to)).unwrap();

    // It may have written something before its health check passed.
    let new = format!("{to}/picky-1");
    let remove_new = format!("skep volume rm {new}");
    let said = moves();
    said.expect_refusal(1, &[&back, "non-zero exit (3)", &remove_new]);
    assert_eq!(nodes_with(lab, "picky-1").len(), 2, "{said}");
    // The container of the last task there may still have it.
    let until_removed = |copy: &str| {
        eventually(CONVERGE, "the copy is free", || {
            let said = lab.skep(1, &["volume", "rm", copy]);
            if said.code == 0 { Ok(()) } else { Err(said) }
        });
    };
    until_removed(&new);
    is_on(&from);

    // Without a health check, nobody knows whether clients have written to it.
    lab.ok(1, &["service", "update", "--no-healthcheck", "picky"]);
    let said = moves();
    let kept = format!("the old copy is still on {from}");
    said.expect_refusal(1, &["picky.1 has moved", "failed there", &kept]);
    let old = format!("{from}/picky-1");
    assert!(
        said.err.contains(&format!("skep volume rm {old}")),
        "{said}"
    );
    until_removed(&old);
    lab.ok(1, &["volume", "move", "picky-1", &from]);
    is_on(&from);
}
