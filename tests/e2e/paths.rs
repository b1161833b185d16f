//! Diagnosis of broken paths between tasks, with remedies.

use crate::lab::{Lab, Said};
use crate::view::CONVERGE;
use crate::wait::eventually;

impl Lab {
    /// Waits until the diagnosis of the path from `web` to `asked` has these words.
    #[track_caller]
    fn until_broken(&self, asked: &str, words: &[&str]) {
        eventually(CONVERGE, &format!("{asked}: {words:?}"), || {
            let said = self.skep(2, &["network", "path", "web", asked]);
            let all = words.iter().all(|word| said.err.contains(word));
            (said.code == 1 && all)
                .then_some(())
                .ok_or(said.to_string())
        });
    }

    #[track_caller]
    fn until_open(&self, asked: &str) -> Said {
        eventually(CONVERGE, &format!("the way to {asked} is open"), || {
            let said = self.skep(2, &["network", "path", "web", asked]);
            match said.code {
                0 => Ok(said),
                _ => Err(said.to_string()),
            }
        })
    }
}

#[test]
fn path_trace_finds_where_connectivity_breaks() {
    let Some(lab) = Lab::swarm(2, 2) else { return };
    let [first, second] = [1, 2].map(|host| format!("node.hostname=={}", lab.name(host)));
    for network in ["back", "other"] {
        lab.ok(1, &["network", "create", network]);
    }
    // Blocks the tunnel between the hosts before their first contact.
    let closed = ["-p", "udp", "--dport", "4789", "-j", "DROP"];
    lab.inside(2, &[&["iptables", "-I", "INPUT"][..], &closed].concat());
    let on = |network, place| ["--network", network, "--constraint", place];
    lab.create("web", 1, &on("back", &first));
    lab.create("db", 1, &on("back", &second));
    lab.create("far", 1, &on("other", &second));
    eventually(CONVERGE, "every node is told of it", || {
        let said = lab.skep(1, &["network", "check"]);
        let is_said = said.code == 1 && said.out.matches("4789").count() == 2;
        is_said.then_some(()).ok_or(said.to_string())
    });
    lab.until_broken("db", &["overlay traffic", "4789"]);
    lab.inside(2, &[&["iptables", "-D", "INPUT"][..], &closed].concat());
    lab.until_networks_are_well(1);

    let open = lab.until_open("db:80");
    for step in [
        "name db",
        "service address",
        "db.1 on",
        "1450 bytes",
        "port 80",
    ] {
        assert!(open.out.contains(step), "{step}: {open}");
    }
    lab.until_broken("db:81", &["port 81", "nothing is listening"]);
    lab.until_broken("far", &["do not share a network", "--network-add"]);
    lab.until_broken("nobody", &["no such service"]);

    a_published_port_is_reached_at_the_own_hosts_address(&lab, &first);

    // Drops large packets, as on a path with a smaller MTU.
    let small = "add table ip small
        add chain ip small in { type filter hook input priority -10; }
        add rule ip small in udp dport 4789 udp length > 1000 drop";
    lab.inside(2, &["nft", small]);
    lab.until_broken("db", &["1450 bytes are dropped"]);
}

/// `place` is the constraint of the first host.
fn a_published_port_is_reached_at_the_own_hosts_address(lab: &Lab, place: &str) {
    lab.create("front", 1, &["--constraint", place, "--publish", "8133:80"]);
    // Without networks, a task is on the engine's default bridge.
    lab.create("plain", 1, &["--constraint", place]);
    let port = format!("{}:8133", lab.ip(1));
    let until = |code: i32, words: &str| {
        eventually(CONVERGE, words, || {
            let said = lab.skep(1, &["network", "path", "plain", &port]);
            let is_said = said.code == code && said.to_string().contains(words);
            is_said.then_some(()).ok_or(said.to_string())
        });
    };
    until(0, "published by front");
    let closed = ["FORWARD", "-o", "docker0", "-j", "DROP"];
    lab.inside(1, &[&["iptables", "-I"][..], &closed].concat());
    // Makes the daemon compare everything at once.
    lab.inside(1, &["nft", "flush chain ip skep forget"]);
    until(1, "-A FORWARD -o docker0 -j DROP");
    let check = lab.skep(1, &["network", "check"]);
    assert!(check.out.contains("containers on docker0"), "{check}");
    lab.inside(1, &[&["iptables", "-D"][..], &closed].concat());
    lab.inside(1, &["nft", "flush chain ip skep forget"]);
    lab.until_networks_are_well(1);
}
