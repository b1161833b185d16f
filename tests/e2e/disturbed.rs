//! Overlay networks while hosts, agents, engines and kernels are disturbed: tasks that are
//! not affected keep communicating, and the rest recovers soon.

use std::time::{Duration, Instant};

use crate::lab::Lab;
use crate::view::{CONVERGE, Container, PATIENT};
use crate::wait::eventually;

/// Maximum outage, in milliseconds. It tolerates one dropped packet, because the kernel retransmits
/// the first one of a connection after a second.
const OUTAGE_MS: u64 = 2_500;

/// Tasks that talk to each other on undisturbed hosts, one per host.
struct Calm<'a> {
    lab: &'a Lab,
    tasks: Vec<Container>,
}

impl<'a> Calm<'a> {
    fn on(lab: &'a Lab, hosts: [usize; 2]) -> Self {
        lab.ok(1, &["network", "create", "calm"]);
        for host in hosts {
            lab.ok(
                1,
                &["node", "update", "--label-add", "calm=yes", &lab.name(host)],
            );
        }
        let flags = [
            "--network",
            "calm",
            "--constraint",
            "node.labels.calm==yes",
            "--replicas-max-per-node",
            "1",
        ];
        let flags = [&flags[..], PATIENT].concat();
        // Requests go to each task directly, and to the service's virtual address.
        let asked = ["calm", "calm.1", "calm.2"];
        lab.create_talkers("calm", 2, &asked, &flags);
        let tasks = lab.until_containers(&hosts, "calm", 2);
        let calm = Self { lab, tasks };
        calm.go_on("it begins");
        calm
    }

    /// Asserts that the tasks keep communicating and have lost no request so far.
    #[track_caller]
    fn go_on(&self, after: &str) {
        for task in &self.tasks {
            let counts = self.lab.until_answers(task, 30);
            eprintln!("{after}: {} on host {}: {counts:?}", task.name, task.host);
            assert_eq!((counts.lost, counts.wrong), (0, 0), "{after}: {counts:?}");
            assert!(counts.gap_ms < OUTAGE_MS, "{after}: {counts:?}");
        }
    }
}

/// Waits until all nodes are ready, and then until their networks have converged.
#[track_caller]
fn recovered(lab: &Lab, host: usize, what: &str) {
    lab.until_ready(lab.hosts().count());
    let contact = Instant::now();
    lab.until_networks_are_well(host);
    eprintln!(
        "{what}: all networks are well {:?} after contact",
        contact.elapsed()
    );
}

#[test]
fn traffic_survives_node_flapping_and_leader_loss() {
    let Some(lab) = Lab::swarm(4, 3) else { return };
    // Host 1 is the leader, because it created the swarm.
    let calm = Calm::on(&lab, [2, 3]);
    lab.create_talkers("other", 4, &[], &["--network", "calm"]);
    for seconds in [1, 3, 1, 4, 2] {
        lab.run(&["cut", "4"]);
        // Outages of different lengths, with short recoveries between them, are the point of
        // this test.
        std::thread::sleep(Duration::from_secs(seconds));
        lab.run(&["heal", "4"]);
        std::thread::sleep(Duration::from_millis(700));
    }
    recovered(&lab, 1, "a node flapped");
    calm.go_on("a node flapped");

    let led = lab.leader(2);
    let other = if led == 2 { 3 } else { 2 };
    lab.run(&["kill-daemon", &led.to_string()]);
    calm.go_on("the leader died");
    lab.leader(other);
    lab.run(&["start-daemon", &led.to_string()]);
    recovered(&lab, other, "the leader died");
    calm.go_on("the leader is back");
}

#[test]
fn traffic_survives_restarts_and_address_swaps() {
    let Some(lab) = Lab::swarm(4, 1) else { return };
    let calm = Calm::on(&lab, [1, 2]);
    let flags = ["--network", "calm", "--constraint", "node.labels.calm!=yes"];
    let flags = [&flags[..], &["--replicas-max-per-node", "1"]].concat();
    lab.create_talkers("other", 2, &["other.1", "other.2"], &flags);

    // Also disturbs a host with observed tasks.
    lab.run(&["kill-daemon", "2"]);
    calm.go_on("an agent is away");
    lab.run(&["start-daemon", "2"]);
    recovered(&lab, 1, "an agent restarted");
    calm.go_on("an agent restarted");

    lab.run(&["stop-engine", "3"]);
    lab.run(&["start-engine", "3"]);
    lab.until_running(1, "other", 2);
    recovered(&lab, 1, "an engine restarted");
    calm.go_on("an engine restarted");
    for task in lab.until_containers(&[3, 4], "other", 2) {
        lab.until_answers(&task, 30);
    }

    let (third, fourth) = (lab.ip(3), lab.ip(4));
    for host in [3, 4] {
        let script = "echo 1 >/proc/sys/net/ipv4/conf/eth0/arp_notify; ip addr flush dev eth0";
        lab.inside(host, &["sh", "-c", script]);
    }
    for (host, addr) in [(3, &fourth), (4, &third)] {
        let router = format!("{}.254", addr.rsplit_once('.').unwrap().0);
        let script = format!("ip addr add {addr}/24 dev eth0; ip route add default via {router}");
        lab.inside(host, &["sh", "-c", &script]);
    }
    eventually(
        CONVERGE,
        "the swarm knows them at their new addresses",
        || {
            for (host, addr) in [(3, &fourth), (4, &third)] {
                let args = [
                    "node",
                    "inspect",
                    "--format",
                    "{{.Status.Addr}}",
                    &lab.name(host),
                ];
                let said = lab.ok(1, &args);
                if said.trim() != addr {
                    return Err(format!("host {host}: {said}"));
                }
            }
            Ok(())
        },
    );
    recovered(&lab, 1, "two nodes swapped addresses");
    calm.go_on("two nodes swapped addresses");
    for task in lab.until_containers(&[3, 4], "other", 2) {
        lab.until_answers(&task, 30);
    }
    lab.ok(1, &["service", "rm", "other"]);
    what_others_do_to_the_kernel_is_undone_at_once(&lab, &calm);
}

fn what_others_do_to_the_kernel_is_undone_at_once(lab: &Lab, calm: &Calm<'_>) {
    let repaired = || {
        let format = "{{.Node}} {{.Repaired}}";
        let said = lab.skep(1, &["network", "check", "--format", format]);
        let own = said
            .out
            .lines()
            .find_map(|line| line.strip_prefix(&lab.name(2)));
        own.and_then(|count| count.trim().parse::<u64>().ok())
            .ok_or(said.to_string())
    };
    let dropped = [
        "nft delete table ip skep",
        "nft delete table bridge skep",
        "nft flush ruleset",
        "ip route flush table all proto 94",
        "ip neigh flush dev skep0 nud permanent",
        "bridge fdb show dev skep0 | while read mac rest; do bridge fdb del $mac dev skep0; done",
        "ip rule flush; ip rule add lookup main pref 32766; ip rule add lookup default pref 32767",
        "ip link del skep0",
        "ip link set skep0 down",
    ];
    for what in dropped {
        let before = eventually(CONVERGE, "how much was repaired", repaired);
        lab.inside(2, &["sh", "-c", what]);
        let start = Instant::now();
        // Kernel notifications trigger the repair. Polling alone could take 30 s.
        eventually(Duration::from_secs(15), &format!("undone: {what}"), || {
            let now = repaired()?;
            (now > before).then_some(()).ok_or(format!("{now}"))
        });
        eprintln!("{what}: undone after {:?}", start.elapsed());
        lab.until_networks_are_well(1);
        for task in &calm.tasks {
            lab.until_answers(task, 30);
        }
    }
    for task in &calm.tasks {
        let counts = lab.counts(task).unwrap();
        eprintln!("{}: {counts:?}", task.name);
        assert_eq!(counts.wrong, 0, "nobody else answered: {counts:?}");
    }
}
