//! Tests of the decisions of `skep swarm setup`.

use std::path::PathBuf;

use skep_proto::Result;
use skep_proto::v1::Role;

use super::facts::{HostFacts, Info, LocalNodeState, Membership, SwarmMembers};
use super::parse_network;
use super::plan::{self, SavedContext};
use super::software::{InstallSource, check_debian_package, choose_install_source};

/// Returns the info of a manager of this swarm, or of a host without one if it is empty.
fn info(cluster_id: &str) -> Info {
    let is_member = !cluster_id.is_empty();
    Info {
        server_version: "0.1.0".into(),
        engine_error: String::new(),
        swarm: Membership {
            state: [LocalNodeState::Inactive, LocalNodeState::Active][usize::from(is_member)],
            node_id: "n1".into(),
            cluster_id: cluster_id.into(),
            is_manager: is_member,
            error: String::new(),
        },
    }
}

/// Chooses the swarm for hosts that are words: a swarm's id, `-` for a fresh host, `?` for one that
/// did not answer. Contexts are `NAME=SWARM`, with `!` for one that is not an administrator's.
fn choose(hosts: &str, contexts: &str, name: Option<&str>) -> String {
    let words = || hosts.split(' ');
    let answered = words().enumerate().filter(|(_, word)| *word != "?");
    let answered = answered.map(|(host, word)| (host, info(word.trim_matches('-'))));
    let contexts = contexts.split(' ').filter_map(|word| word.split_once('='));
    let contexts = Vec::from_iter(contexts.map(|(name, swarm)| SavedContext {
        name: name.into(),
        cluster_id: swarm.trim_matches('!').into(),
        is_administrator: !swarm.ends_with('!'),
    }));
    match plan::choose_swarm(&answered.collect(), words().count(), &contexts, name) {
        Ok(goal) => {
            let swarm = goal.cluster_id.unwrap_or("new".into());
            format!("{swarm} as {}", goal.context)
        }
        Err(error) => error.message,
    }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    let error = result.unwrap_err();
    assert!(error.message.contains(words), "{error}");
}

#[test]
fn hosts_join_the_swarm_that_one_of_them_is_in() {
    assert_eq!(choose("- - -", "prod=b", None), "new as swarm");
    assert_eq!(choose("- a -", "", None), "a as swarm");
    assert_eq!(choose("? a a -", "swarm=a", None), "a as swarm");
    assert_eq!(choose("b a", "swarm=a", None), "a as swarm");
    assert_eq!(choose("a b", "swarm=a x=b", Some("x")), "b as x");
    assert!(choose("a b -", "", None).contains("different swarms: a, b"));
}

#[test]
fn no_second_swarm_is_created_by_accident() {
    assert!(choose("? - -", "swarm=a", None).contains("none of the hosts"));
    assert!(choose("-", "swarm=a", None).contains("none of the hosts"));
    assert!(choose("? -", "", None).contains("may already be in one"));
    assert_eq!(choose("? - -", "", None), "new as swarm");
    assert_eq!(choose("- ? ?", "", None), "new as swarm");
    assert_eq!(choose("-", "swarm=a", Some("test")), "new as test");
}

#[test]
fn only_an_administrators_context_of_the_swarm_is_reused() {
    assert_eq!(choose("a", "swarm=b ci=a! prod=a", None), "a as prod");
    assert_eq!(choose("a", "ci=a!", None), "a as swarm");
    assert_eq!(choose("a", "prod=a", Some("me")), "a as me");
    assert!(choose("a", "ci=a!", Some("ci")).contains("administrator role"));
    assert!(choose("a", "swarm=b", None).contains("none of the hosts"));
}

#[test]
fn the_first_hosts_become_managers_until_there_are_enough() {
    let roles = |newcomers: &[usize], listed, managers, wanted| -> String {
        let roles = plan::assign_roles(newcomers, listed, managers, wanted);
        let letter = |(_, role)| if role == Role::Manager { 'm' } else { 'w' };
        roles.into_iter().map(letter).collect()
    };
    assert_eq!(roles(&[1, 2, 3, 4], 5, 1, None), "mmww");
    assert_eq!(roles(&[1], 2, 1, None), "w");
    assert_eq!(roles(&[1, 2], 3, 1, Some(1)), "ww");
    // The third host has failed, and gets its seat when it is back.
    assert_eq!(roles(&[1, 3], 4, 1, None), "mw");
    assert_eq!(roles(&[2], 4, 2, None), "m");
    assert_eq!(roles(&[1], 2, 2, None), "m");
    // Hosts are added later.
    assert_eq!(roles(&[1, 2], 3, 3, None), "ww");
    assert_eq!(roles(&[3], 4, 1, None), "w");
    assert_eq!(roles(&[1, 2, 3], 4, 3, Some(5)), "mmw");
}

#[test]
fn hosts_that_cannot_be_nodes_are_refused() {
    let mut host = info("a");
    assert!(plan::check_active_or_unjoined(&host, Some("a")).is_ok());
    assert_refused(
        plan::check_active_or_unjoined(&host, Some("b")),
        "another swarm",
    );
    host.swarm.state = LocalNodeState::Locked;
    assert_refused(plan::check_active_or_unjoined(&host, Some("a")), "locked");
    assert!(plan::check_host_can_join(&host, "0.1.0").is_ok());
    assert_refused(plan::check_host_can_join(&host, "0.2.0"), "Skep 0.1.0");
    host.engine_error = "no socket".into();
    assert_refused(plan::check_host_can_join(&host, "0.1.0"), "no socket");
}

#[test]
fn a_node_is_ready_when_the_managers_say_so() {
    let find = |id: &str, status: &str, manager: &str| {
        let text = format!(
            "a:2377 \n{{\"ID\":\"{id}\",\"Hostname\":\"a\",\"Status\":\"{status}\",\
             \"ManagerStatus\":\"{manager}\"}}\n"
        );
        plan::find_ready_node(&SwarmMembers::parse(&text).unwrap(), &info("a")).map(|_| ())
    };
    assert!(find("n1", "Ready", "Leader").is_ok());
    assert_refused(find("n1", "Down", "Reachable"), "is down");
    assert_refused(find("n1", "Ready", "Unreachable"), "not reachable");
    assert_refused(find("n1", "Ready", ""), "not reachable");
    assert_refused(find("n2", "Ready", "Leader"), "removed");
}

#[test]
fn software_fits_the_host() {
    const OWN: (&str, &str) = ("linux", "x86_64");
    const ALL: &str = "systemd apt-get dockerd ip nft iptables";
    let host = |programs: &str| {
        let programs = programs.replace(' ', "\nhas=");
        let text = format!("machine=x86_64\narchitecture=amd64\ninfo=\nhas={programs}");
        HostFacts::parse(&text).unwrap()
    };
    let packages = ["a_arm64.deb", "a_amd64.deb", "a_i386.deb"].map(PathBuf::from);
    let binary = choose_install_source(&host(ALL), &[], OWN);
    assert_eq!(binary.unwrap(), Some(InstallSource::OwnBinary));
    let package = choose_install_source(&host("systemd apt-get"), &packages, ("macos", "aarch64"));
    assert_eq!(package.unwrap(), Some(InstallSource::Package(&packages[1])));
    assert_eq!(
        choose_install_source(&host("skep"), &[], OWN).unwrap(),
        None
    );
    let mut member = host(ALL);
    member.info = info("a");
    assert_eq!(
        choose_install_source(&member, &packages, OWN).unwrap(),
        None
    );

    for own in [("macos", "x86_64"), ("linux", "aarch64")] {
        assert_refused(choose_install_source(&host(ALL), &[], own), "cannot run on");
    }
    let refused = |facts: &HostFacts, packages: &[PathBuf], words| {
        assert_refused(choose_install_source(facts, packages, OWN), words);
    };
    refused(&host("systemd ip iptables"), &[], "missing dockerd, nft");
    refused(&host("apt-get"), &packages, "systemd");
    refused(&host("systemd"), &packages, "no apt-get");
    let others = [packages[0].clone(), packages[2].clone()];
    refused(&host(ALL), &others, "no package matches architecture amd64");
    let docker = HostFacts::parse("docker-swarm=active").unwrap();
    refused(&docker, &[], "Docker Swarm");
}

#[test]
fn bad_arguments_are_refused() {
    assert!(parse_network("eth1").is_ok() && parse_network("fd00::/64").is_ok());
    for text in ["", "10.0.0.1", "fd00::1", "-x", "a/24", "10.0.0.0/x"] {
        assert!(parse_network(text).is_err(), "{text}");
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    assert_refused(check_debian_package(file.path()), "not a Debian package");
}
