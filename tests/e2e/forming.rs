//! Creating, joining and leaving a swarm.

use crate::lab::{IMAGE, Lab};
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn hosts_form_a_swarm_and_change_roles() {
    let Some(lab) = Lab::without_swarm(3) else {
        return;
    };
    hosts_form_a_swarm_with_two_commands(&lab);
    lab.ok(1, &["node", "demote", &lab.name(3)]);
    workers_are_promoted_and_managers_demoted(&lab);
}

#[test]
fn hosts_join_and_leave() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    a_join_that_cannot_be_says_what_is_wrong_and_changes_nothing(&lab);
    a_worker_leaves_and_joins_again_as_a_new_node(&lab);
}

fn hosts_form_a_swarm_with_two_commands(lab: &Lab) {
    lab.skep(1, &["node", "ls"])
        .expect_refusal(1, &["swarm", "init"]);

    let printed = lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    let line = printed
        .lines()
        .map(str::trim)
        .find(|line| line.starts_with("skep swarm join --token SWMTKN-1-"))
        .unwrap_or_else(|| panic!("init prints the line for the others: {printed}"));
    lab.skep(1, &["swarm", "init"])
        .expect_refusal(1, &["already"]);

    // Runs the printed join command unchanged on the second host.
    let words: Vec<&str> = line.split_whitespace().skip(1).collect();
    lab.skep(2, &words).expect_ok("the printed line");
    let manager = lab.token("manager");
    assert_ne!(manager, lab.token("worker"));
    lab.join(3, &manager).expect_ok("join as a manager");
    lab.join(3, &manager).expect_refusal(1, &["already"]);

    lab.until_ready(3);
    for host in [1, 3] {
        lab.until_node(host, 2, "ManagerStatus", "");
        lab.until_manager(host, 1);
        lab.until_manager(host, 3);
        lab.leader(host);
    }
    lab.skep(2, &["node", "ls"])
        .expect_refusal(1, &["not a swarm manager"]);
    let info = lab.ok(2, &["info"]);
    assert!(info.contains("active"), "{info}");
}

fn a_join_that_cannot_be_says_what_is_wrong_and_changes_nothing(lab: &Lab) {
    lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    let token = lab.token("worker");

    lab.join(2, "SWMTKN-1-nonsense")
        .expect_refusal(1, &["token"]);
    // With a wrong digest, the host does not trust the swarm's root certificate.
    let parts: Vec<&str> = token.split('-').collect();
    let digest: String = parts[2].chars().rev().collect();
    let foreign = [parts[0], parts[1], &digest, parts[3]].join("-");
    lab.join(2, &foreign).expect_refusal(1, &["token"]);
    // With the right digest but a wrong secret, the manager refuses the host.
    let secret: String = parts[3].chars().rev().collect();
    let guessed = [parts[0], parts[1], parts[2], &secret].join("-");
    lab.join(2, &guessed).expect_refusal(1, &["token"]);
    // No manager listens at this address.
    let nobody = format!("{}:2399", lab.ip(1));
    lab.skep(2, &["swarm", "join", "--token", &token, &nobody])
        .expect_refusal(1, &[&nobody]);
    lab.skep(2, &["swarm", "join", "--token", &token, "no such address"])
        .expect_refusal(1, &["no such address"]);

    assert!(lab.ok(2, &["info"]).to_lowercase().contains("inactive"));
    assert_eq!(lab.nodes(1, "Status").unwrap().len(), 1);
    lab.join(2, &token).expect_ok("join after all that");
    lab.until_ready(2);
}

fn a_worker_leaves_and_joins_again_as_a_new_node(lab: &Lab) {
    let token = lab.token("worker");
    lab.ok(2, &["swarm", "leave"]);
    lab.until_node(1, 2, "Status", "Down");
    assert!(lab.ok(2, &["info"]).to_lowercase().contains("inactive"));

    lab.join(2, &token).expect_ok("join again");
    eventually(CONVERGE, "old and new are listed", || {
        let said = lab.ok(1, &["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
        let mut mine: Vec<&str> = said
            .lines()
            .filter(|l| l.starts_with(&lab.name(2)))
            .collect();
        mine.sort_unstable();
        let expected = [
            format!("{} Down", lab.name(2)),
            format!("{} Ready", lab.name(2)),
        ];
        if mine == expected { Ok(()) } else { Err(said) }
    });
    lab.skep(1, &["swarm", "leave"])
        .expect_refusal(1, &["--force"]);
}

/// Expects three hosts, the first of which is the only manager.
fn workers_are_promoted_and_managers_demoted(lab: &Lab) {
    let [second, third] = [2, 3].map(|host| lab.name(host));
    let promoted = || {
        lab.ok(1, &["node", "promote", &second, &third]);
        lab.until_manager(1, 2);
        lab.until_manager(1, 3);
    };
    promoted();
    // Roles also change back before the nodes have applied them.
    for _ in 0..3 {
        lab.ok(1, &["node", "demote", &second, &third]);
        promoted();
    }

    let first = lab.leader(1);
    let [one, two] = lab.hosts().filter(|h| *h != first).collect::<Vec<_>>()[..] else {
        panic!("not three hosts");
    };
    // A manager demotes another only if it reaches enough of the others itself.
    lab.until_manager(one, two);
    lab.until_manager(two, one);
    lab.ok(one, &["node", "demote", &lab.name(first)]);
    lab.until_node(one, first, "ManagerStatus", "");
    let leader = lab.leader(one);
    assert_ne!(leader, first, "a demoted leader hands over");
    let create = ["service", "create", "--name", "after", "--replicas", "0"];
    lab.ok(leader, &[&create[..], &[IMAGE]].concat());

    // `node demote` returns only when the demotion is complete, so that the node can be removed at
    // once.
    let other = lab.name(if leader == one { two } else { one });
    lab.ok(leader, &["node", "demote", &other]);
    lab.ok(leader, &["node", "rm", "--force", &other]);
    assert_eq!(lab.nodes(leader, "Status").unwrap().len(), 2);
}

#[test]
fn manager_rejoins_after_disk_loss_and_reports_old_node() {
    let Some(lab) = Lab::swarm(3, 3) else { return };
    let id = ["node", "inspect", &lab.name(3), "--format", "{{.ID}}"];
    let old = lab.ok(1, &id).trim().to_owned();
    let token = lab.token("manager");
    lab.run(&["kill-daemon", "3"]);
    std::fs::remove_dir_all(lab.data(3)).unwrap();
    std::fs::create_dir(lab.data(3)).unwrap();
    lab.run(&["start-daemon", "3"]);

    let said = lab.join(3, &token);
    said.expect_ok("join again");
    let remedy = format!("skep node demote {old}, then skep node rm --force {old}");
    assert!(said.err.contains(&remedy), "{said}");
    lab.until_ready(3);
    eventually(CONVERGE, "the other managers say so, too", || {
        let info = lab.skep(1, &["info"]);
        let says = info.err.contains(&remedy);
        says.then_some(()).ok_or(info.to_string())
    });

    lab.ok(1, &["node", "demote", &old]);
    eventually(CONVERGE, "the old one is out", || {
        let removed = lab.skep(1, &["node", "rm", "--force", &old]);
        (removed.code == 0).then_some(()).ok_or(removed.to_string())
    });
    let info = lab.skep(1, &["info"]);
    assert!(!info.err.contains(&old), "{info}");
    assert_eq!(lab.nodes(1, "Status").unwrap().len(), 3);
    // Three managers tolerate the loss of one. Had the former manager remained as a fourth,
    // dead member, the quorum would be lost.
    lab.run(&["kill", "2"]);
    let create = ["service", "create", "--name", "web", "--replicas", "0"];
    lab.ok(1, &[&create[..], &[IMAGE]].concat());
}
