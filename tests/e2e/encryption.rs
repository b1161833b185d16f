//! Encrypted overlay networks: traffic between hosts is unreadable on the wire, clear text is
//! rejected, and faults do not leak any.
//!
//! Regression tests for CVE-2023-28840, -28841 and -28842: Docker Swarm's encrypted networks
//! accepted or sent clear text if a kernel module or a second task was missing.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::sync::mpsc;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;

use crate::lab::Lab;
use crate::view::{CONVERGE, Container};
use crate::wait::eventually;

/// VXLAN network identifiers of the plain and the encrypted tunnel.
const OPEN_ID: u32 = 0x73_6b65;
const SEALED_ID: u32 = OPEN_ID + 1;

impl Lab {
    /// Returns the number of frames between hosts that contain `word` while `act` runs.
    /// Traffic of clients on this machine is not counted.
    fn overheard(&self, word: &str, act: impl FnOnce()) -> usize {
        let wire = File::open(self.wire()).unwrap();
        let (word, end) = (word.to_owned(), format!("this was all of {word}"));
        let client: Ipv4Addr = self.gateway().parse().unwrap();
        let (ready, is_ready) = mpsc::channel();
        let last = end.clone();
        let listener = std::thread::spawn(move || {
            setns(wire, CloneFlags::CLONE_NEWNET).unwrap();
            let (family, protocol) = (AddressFamily::Packet, SockProtocol::EthAll);
            let all = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol).unwrap();
            setsockopt(&all, sockopt::RcvBufForce, &(64 << 20)).unwrap();
            setsockopt(&all, sockopt::ReceiveTimeout, &TimeVal::new(120, 0)).unwrap();
            ready.send(()).unwrap();
            let mut frame = vec![0; 70_000];
            let mut heard = 0;
            loop {
                let length = recv(all.as_raw_fd(), &mut frame, MsgFlags::empty()).unwrap();
                let has = |text: &str| {
                    let mut parts = frame[..length].windows(text.len());
                    parts.any(|part| part == text.as_bytes())
                };
                if has(&last) {
                    return heard;
                }
                let ends = frame[..length].get(26..34).unwrap_or_default();
                let is_clients = ends.chunks(4).any(|end| end == client.octets());
                heard += usize::from(!is_clients && has(&word));
            }
        });
        is_ready.recv().unwrap();
        act();
        // Sends an end marker, so that the listener knows when it has captured everything. On a busy
        // machine it may miss one.
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        eventually(CONVERGE, "the end marker is heard", || {
            socket.send_to(end.as_bytes(), (self.ip(1), 9)).unwrap();
            let is_heard = listener.is_finished();
            is_heard.then_some(()).ok_or("it was sent")
        });
        listener.join().unwrap()
    }

    /// Sends `word` to a web server from within a container. Fails if it does not answer.
    fn say(&self, from: &Container, server: &str, word: &str) -> Result<(), String> {
        let page = "/cgi-bin/index.cgi";
        let ask = format!(
            "printf 'GET {page}?{word} HTTP/1.0\\r\\n\\r\\n' | nc -w 2 {server} 80 2>&1; true"
        );
        let said = self.docker(from.host, &["exec", &from.id, "sh", "-c", &ask]);
        let is_answer = said.contains("Hello from ");
        is_answer.then_some(()).ok_or(format!("{server}: {said}"))
    }

    /// Creates one task per host, each attached to all of `networks`.
    fn create_on(&self, networks: &[&str]) -> Vec<Container> {
        let mut flags = vec!["--replicas-max-per-node", "1"];
        flags.extend(networks.iter().flat_map(|n| ["--network", n]));
        let hosts: Vec<usize> = self.hosts().collect();
        self.create("web", hosts.len(), &flags);
        let mut all = self.until_containers(&hosts, "web", hosts.len());
        all.sort_by_key(|container| container.host);
        all
    }

    /// Returns the number of datagrams that reached a container's closed UDP ports.
    fn unheard(&self, container: &Container) -> u64 {
        let read = |file| self.docker(container.host, &["exec", &container.id, "cat", file]);
        let all = read("/proc/net/snmp");
        let mut lines = all.lines().filter(|line| line.starts_with("Udp:"));
        let (names, values) = (lines.next().unwrap(), lines.next().unwrap());
        let mut both = names.split(' ').zip(values.split(' '));
        let (_, count) = both.find(|(name, _)| *name == "NoPorts").unwrap();
        let all = read("/proc/net/snmp6");
        let ipv6 = all
            .lines()
            .find_map(|line| line.strip_prefix("Udp6NoPorts"));
        let of_ipv6: u64 = ipv6.unwrap().trim().parse().unwrap();
        count.parse::<u64>().unwrap() + of_ipv6
    }

    /// Sends a datagram from the network namespace of `host`, bypassing Skep.
    fn send_from(&self, host: usize, to: SocketAddr, datagram: Vec<u8>) {
        let space = File::open(format!("/var/run/netns/{}", self.name(host))).unwrap();
        let send = move || {
            setns(space, CloneFlags::CLONE_NEWNET).unwrap();
            let any = if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            let socket = UdpSocket::bind(any).unwrap();
            socket.send_to(&datagram, to).unwrap();
        };
        std::thread::spawn(send).join().unwrap();
    }

    fn public_key(&self, host: usize) -> String {
        let said = self.inside(host, &["wg", "show", "skepwg", "public-key"]);
        said.trim().to_owned()
    }

    fn peers_of(&self, host: usize) -> BTreeSet<String> {
        let said = self.inside(host, &["wg", "show", "skepwg", "peers"]);
        said.lines().map(str::to_owned).collect()
    }
}

/// Returns a clear-text datagram from one task to another, encapsulated in VXLAN.
fn carried(id: u32, host: &str, (from, to): (IpAddr, IpAddr)) -> Vec<u8> {
    let text = b"in clear text!";
    let length = |more: usize| u16::try_from(more + text.len()).unwrap().to_be_bytes();
    let mut udp = [[0x30, 0x39], [0x30, 0x39], length(8), [0, 0]].concat();
    udp.extend(text);
    let (kind, ip) = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let mut ip = vec![0x45, 0];
            ip.extend(length(28));
            ip.extend([0, 1, 0, 0, 64, 17, 0, 0]);
            ip.extend([from.octets(), to.octets()].concat());
            let sum = checksum(&ip);
            ip[10..12].copy_from_slice(&sum);
            ([0x08, 0x00], ip)
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let ends = [from.octets(), to.octets()].concat();
            let covered = [&ends[..], &length(8), &[0, 17], &udp].concat();
            udp[6..8].copy_from_slice(&checksum(&covered));
            let [high, low] = length(8);
            let start = [0x60, 0, 0, 0, high, low, 17, 64];
            ([0x86, 0xdd], [&start[..], &ends].concat())
        }
        ends => panic!("{ends:?} are of two families"),
    };
    let host: Ipv4Addr = host.parse().unwrap();
    let mut whole = vec![8, 0, 0, 0];
    whole.extend((id << 8).to_be_bytes());
    whole.extend([0x02, 0x5e]);
    whole.extend(host.octets());
    whole.extend([0x02, 0x5e, 1, 2, 3, 4]);
    whole.extend(kind);
    [whole, ip, udp].concat()
}

/// Returns the Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let words = bytes
        .chunks(2)
        .map(|w| u32::from(w[0]) << 8 | u32::from(w[1]));
    let sum: u32 = words.sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    (!u16::try_from((sum & 0xffff) + (sum >> 16)).unwrap()).to_be_bytes()
}

#[test]
fn encrypted_traffic_cannot_be_read_or_forged() {
    let Some(lab) = Lab::swarm(2, 1) else { return };
    let create = ["network", "create", "--ipv6"];
    lab.ok(1, &[&create[..], &["open"]].concat());
    lab.ok(
        1,
        &[&create[..], &["--opt", "encrypted", "secret"]].concat(),
    );
    let removed = || {
        lab.ok(1, &["service", "rm", "web"]);
        lab.until_containers(&[1, 2], "web", 0);
    };
    what_came_in_clear_text_is_not_taken(&lab);
    removed();
    nothing_can_be_read_on_the_wire_whatever_breaks(&lab);
    removed();
    published_ports_are_encrypted_between_hosts_where_their_network_is(&lab);
}

fn nothing_can_be_read_on_the_wire_whatever_breaks(lab: &Lab) {
    let web = lab.create_on(&["open", "secret"]);
    let [open, secret] = ["open", "secret"].map(|network| lab.addr_on(&web[1], network));
    let [open6, secret6] = ["open", "secret"].map(|network| lab.addr6_on(&web[1], network));
    let say = |server: &str, word: &str| {
        eventually(CONVERGE, "they reach each other", || {
            lab.say(&web[0], server, word)
        });
    };
    for (open, secret) in [(&open, &secret), (&open6, &secret6)] {
        let heard = lab.overheard("readable", || say(open, "readable"));
        assert!(heard > 0, "the wire is heard where nothing is encrypted");
        let heard = lab.overheard("unreadable", || say(secret, "unreadable"));
        assert_eq!(heard, 0, "{secret}");
    }

    // The requests include payloads that fill the MTU.
    let mtu = |network: &str| {
        let addr = lab.addr_on(&web[0], network);
        let find = format!("busybox ip addr | busybox grep -B2 {addr}/");
        let said = lab.docker(web[0].host, &["exec", &web[0].id, "sh", "-c", &find]);
        let mut words = said.split_whitespace().skip_while(|word| *word != "mtu");
        words.nth(1).unwrap().to_owned()
    };
    assert_eq!((mtu("open"), mtu("secret")), ("1450".into(), "1370".into()));
    let take = ["nc", "-l", "-p", "7000", "-e", "sh", "-c"];
    let count = ["busybox wc -c >/tmp/got"];
    let take = [&["exec", "-d", &web[1].id][..], &take, &count].concat();
    let give = format!("busybox head -c 3000000 /dev/zero | nc -w 5 {secret} 7000");
    eventually(CONVERGE, "three megabytes arrive", || {
        // It takes one connection only, and an attempt may have failed in the middle.
        lab.docker(web[1].host, &take);
        lab.try_docker(web[0].host, &["exec", &web[0].id, "sh", "-c", &give]);
        let got = lab.try_docker(web[1].host, &["exec", &web[1].id, "cat", "/tmp/got"]);
        (got.out.trim() == "3000000").then_some(()).ok_or(got.out)
    });

    let tables = "for t in ip ip6 bridge; do nft delete table $t skep; done";
    let routes = "ip route flush table all proto 94; ip -6 route flush table all proto 94";
    let process = "kill $(pidof wireguard-go) || ip link del skepwg";
    let all = [tables, routes, process].join("; ");
    for (n, broken) in ["ip link del skep1", tables, routes, process, &all]
        .into_iter()
        .enumerate()
    {
        let word = format!("broken{n}");
        let heard = lab.overheard(&word, || {
            lab.inside(web[0].host, &["sh", "-c", &format!("{broken}; true")]);
            for _ in 0..3 {
                for server in [&secret, &secret6] {
                    let _ = lab.say(&web[0], server, &word);
                }
            }
            say(&secret, &word);
            say(&secret6, &word);
        });
        assert_eq!(heard, 0, "{broken}");
    }
}

fn what_came_in_clear_text_is_not_taken(lab: &Lab) {
    // Creates a single task, so that its host has no peers on the network.
    let there = format!("node.hostname=={}", lab.name(2));
    let on = ["--network", "open", "--network", "secret"];
    lab.create("web", 1, &[&on[..], &["--constraint", &there]].concat());
    let web = lab.until_containers(&[2], "web", 1).remove(0);
    // Returns source and destination per address family: a forged address on the network, and
    // the task.
    let ends = |network: &str| -> [(IpAddr, IpAddr); 2] {
        let (to, to6) = (lab.addr_on(&web, network), lab.addr6_on(&web, network));
        let (subnet, _) = to.rsplit_once('.').unwrap();
        let (subnet6, _) = to6.rsplit_once(':').unwrap();
        let from = [format!("{subnet}.200"), format!("{subnet6}:200")];
        [(&from[0], &to), (&from[1], &to6)]
            .map(|(from, to)| (from.parse().unwrap(), to.parse().unwrap()))
    };
    let host = lab.ip(2);
    let port: SocketAddr = format!("{host}:4789").parse().unwrap();
    let send = || {
        for ends in ends("open") {
            lab.send_from(1, port, carried(OPEN_ID, &host, ends));
        }
    };
    let control = || {
        let before = lab.unheard(&web);
        send();
        eventually(CONVERGE, "what is for an open network arrives", || {
            let arrived = lab.unheard(&web) - before;
            (arrived >= 2).then_some(arrived).ok_or(arrived)
        })
    };
    eventually(CONVERGE, "the host knows the other one", || {
        let peers = lab.peers_of(2).len();
        (peers == 1).then_some(()).ok_or(format!("{peers} peers"))
    });
    eventually(CONVERGE, "there is a way to the task", || {
        let before = lab.unheard(&web);
        send();
        let arrived = lab.unheard(&web) - before;
        (arrived >= 2).then_some(()).ok_or(arrived)
    });
    assert_eq!(control(), 2);

    let links = lab.inside(
        2,
        &["ip", "-6", "addr", "show", "dev", "eth0", "scope", "link"],
    );
    let link = links.split_whitespace().find(|w| w.starts_with("fe80"));
    let link = link.unwrap().split('/').next().unwrap().to_owned();
    let index = lab.inside(1, &["cat", "/proc/net/if_inet6"]);
    let index = index.lines().find(|line| line.ends_with("eth0")).unwrap();
    let index = u32::from_str_radix(index.split(' ').nth(1).unwrap(), 16).unwrap();
    let by_link = SocketAddrV6::new(link.parse().unwrap(), 4789, 0, index).into();
    for broken in [
        "true",
        "for t in ip ip6 bridge; do nft delete table $t skep; done",
        "ip rule del pref 23999; ip -6 rule del pref 23999",
    ] {
        lab.inside(2, &["sh", "-c", &format!("{broken}; true")]);
        let before = lab.unheard(&web);
        for (addr, id) in [(port, OPEN_ID), (port, SEALED_ID), (by_link, SEALED_ID)] {
            for _ in 0..5 {
                for ends in ends("secret") {
                    lab.send_from(1, addr, carried(id, &host, ends));
                }
            }
        }
        control();
        assert_eq!(lab.unheard(&web) - before, 2, "after {broken}");
        // Firewall rules and routes protect the traffic independently, so one of them is removed at
        // a time.
        let whole = "for t in ip ip6 bridge; do nft list table $t skep || exit 0; done
            ip rule | grep 23999 && ip -6 rule | grep 23999 | sed s/^/six/";
        eventually(CONVERGE, "the host is as it should be", || {
            let said = lab.inside(2, &["sh", "-c", &format!("{whole}; true")]);
            said.contains("six23999").then_some(()).ok_or(said)
        });
    }
}

#[test]
fn keys_rotate_under_traffic_and_are_removed_with_node() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    lab.ok(1, &["network", "create", "--opt", "encrypted", "secret"]);
    let web = lab.create_on(&["secret"]);
    let addrs: Vec<String> = web.iter().map(|c| lab.addr_on(c, "secret")).collect();
    let ask_all = || -> Result<(), String> {
        for from in &web {
            addrs.iter().try_for_each(|to| lab.say(from, to, "hello"))?;
        }
        Ok(())
    };
    eventually(CONVERGE, "they reach each other", ask_all);
    // A packet for a key that was just replaced is lost. WireGuard repeats its handshake
    // after 5 s.
    let still_reached = || {
        for (from, to) in [(0, 1), (1, 2), (2, 0)] {
            eventually(Duration::from_secs(60), "they still do", || {
                lab.say(&web[from], &addrs[to], "hello")
            });
        }
        // New keys are used after 15 s. Asking all the time would take the processor from the hosts.
        std::thread::sleep(Duration::from_secs(1));
    };
    let keys = || -> Vec<String> { lab.hosts().map(|host| lab.public_key(host)).collect() };
    let before = keys();
    lab.ok(1, &["swarm", "ca", "--rotate"]);
    eventually(2 * CONVERGE, "every host has a new key", || {
        still_reached();
        let now = keys();
        let is_new = now.iter().all(|key| !before.contains(key));
        is_new.then_some(()).ok_or(format!("{now:?}"))
    });
    let now = keys();
    eventually(CONVERGE, "the old keys are gone", || {
        still_reached();
        let others = BTreeSet::from([now[1].clone(), now[2].clone()]);
        let peers = lab.peers_of(1);
        (peers == others).then_some(()).ok_or(format!("{peers:?}"))
    });

    for host in lab.hosts() {
        let file = lab.data(host).join("worker/wireguard.key");
        let mode = std::fs::metadata(&file).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let text = std::fs::read_to_string(&file).unwrap();
        let private = text.split(' ').next().unwrap();
        assert_eq!(private.len(), 44);
        let log = lab.run(&["log", &host.to_string(), "daemon"]);
        let log = std::fs::read_to_string(log).unwrap();
        assert!(!log.contains(private), "host {host} has its key in its log");
    }

    // The host is partitioned, so that it does not learn of its removal.
    lab.run(&["cut", "3"]);
    lab.ok(1, &["node", "rm", "--force", &lab.name(3)]);
    for host in [1, 2] {
        eventually(CONVERGE, "its key is good for nothing", || {
            let peers = lab.peers_of(host);
            let is_gone = !peers.contains(&now[2]);
            is_gone.then_some(()).ok_or(format!("{peers:?}"))
        });
    }
}

#[test]
fn host_without_encryption_gets_no_task_and_reports_why() {
    let Some(lab) = Lab::without_swarm(2) else {
        return;
    };
    lab.inside(2, &["mount", "--bind", "/dev/null", "/usr/bin/wg"]);
    lab.ok(1, &["swarm", "init", "--advertise-addr", &lab.ip(1)]);
    lab.join(2, &lab.token("worker")).expect_ok("join");
    lab.until_ready(2);
    lab.ok(1, &["network", "create", "--opt", "encrypted", "secret"]);
    let one_each = ["--replicas-max-per-node", "1", "--network", "secret"];
    lab.create("web", 2, &[&one_each[..], &["--detach"]].concat());
    lab.until_running(1, "web", 1);
    eventually(CONVERGE, "it is said why", || {
        let said = lab.skep(1, &["explain", "web"]).out;
        let words = ["without WireGuard", "secret", "install wireguard-tools"];
        let is_all = words.iter().all(|word| said.contains(word));
        is_all.then_some(()).ok_or(said)
    });
    // It may be in use at this moment.
    lab.inside(2, &["umount", "--lazy", "/usr/bin/wg"]);
    lab.until_running(1, "web", 2);
    let web = lab.until_containers(&[1, 2], "web", 2);
    eventually(CONVERGE, "they reach each other", || {
        lab.say(&web[0], &lab.addr_on(&web[1], "secret"), "hello")
    });
}

fn published_ports_are_encrypted_between_hosts_where_their_network_is(lab: &Lab) {
    let ask = |word: &str| {
        let server: SocketAddr = format!("{}:8080", lab.ip(1)).parse().unwrap();
        let page = || -> std::io::Result<String> {
            let timeout = Duration::from_secs(2);
            let mut stream = TcpStream::connect_timeout(&server, timeout)?;
            stream.set_read_timeout(Some(timeout))?;
            write!(stream, "GET /cgi-bin/index.cgi?{word} HTTP/1.0\r\n\r\n")?;
            let mut page = String::new();
            stream.read_to_string(&mut page)?;
            Ok(page)
        };
        eventually(CONVERGE, "the port is served", || {
            let said = page().map_err(|error| error.to_string())?;
            let is_right = said.contains(&format!(" to {}", lab.gateway()));
            is_right.then_some(()).ok_or(said)
        });
    };
    let there = format!("node.hostname=={}", lab.name(2));
    let flags = ["--publish", "8080:80", "--constraint", &there];
    lab.create("web", 1, &flags);
    assert!(lab.overheard("readable", || ask("readable")) > 0);
    lab.ok(1, &["service", "rm", "web"]);
    eventually(CONVERGE, "the old network goes", || {
        let said = lab.skep(1, &["network", "rm", "ingress"]);
        (said.code == 0).then_some(()).ok_or(said.to_string())
    });
    let create = [
        "network",
        "create",
        "--ingress",
        "--opt",
        "encrypted",
        "front",
    ];
    lab.ok(1, &create);
    lab.create("web", 1, &flags);
    assert_eq!(lab.overheard("unreadable", || ask("unreadable")), 0);
}
