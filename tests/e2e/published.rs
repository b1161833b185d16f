//! Special features of published ports: PROXY protocol, local preference, SCTP.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::fd::AsRawFd;
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sendto, socket,
};

use crate::lab::{IMAGE, Lab};
use crate::networks::ask;
use crate::view::CONVERGE;
use crate::wait::eventually;

#[test]
fn published_ports_match_their_spec() {
    let Some(lab) = Lab::swarm(3, 1) else { return };
    a_task_is_told_who_the_client_is_where_it_asks_for_that(&lab);
    ports_of_sctp_lead_to_tasks_on_other_hosts(&lab);
    connections_stay_on_their_host_where_that_is_asked_for(&lab);
}

fn a_task_is_told_who_the_client_is_where_it_asks_for_that(lab: &Lab) {
    // The test server answers with the first line that it receives.
    let port = "published=8080,target=80,proxy-protocol=v1";
    let create = [
        "service",
        "create",
        "--name",
        "told",
        "--publish",
        port,
        IMAGE,
    ];
    let serve = [
        "nc",
        "-ll",
        "-p",
        "80",
        "-e",
        "sh",
        "-c",
        "read line; echo $line",
    ];
    lab.ok(1, &[&create[..], &serve].concat());
    for host in lab.hosts() {
        let server: SocketAddr = format!("{}:8080", lab.ip(host)).parse().unwrap();
        let ask = || -> std::io::Result<(String, SocketAddr)> {
            let timeout = Duration::from_secs(2);
            let mut stream = TcpStream::connect_timeout(&server, timeout)?;
            stream.set_read_timeout(Some(timeout))?;
            stream.write_all(b"hello\n")?;
            let mut said = String::new();
            stream.read_to_string(&mut said)?;
            Ok((said, stream.local_addr()?))
        };
        eventually(CONVERGE, &format!("{server} tells of its client"), || {
            let (said, client) = ask().map_err(|e| e.to_string())?;
            let (from, to) = (client.ip(), server.ip());
            let line = format!("PROXY TCP4 {from} {to} {} 8080", client.port());
            (said.trim() == line).then_some(()).ok_or(said)
        });
    }
}

fn connections_stay_on_their_host_where_that_is_asked_for(lab: &Lab) {
    let names = ["--hostname", "{{.Node.Hostname}}", "--mode", "global"];
    let flags = ["--publish", "8081:80", "--local-first"];
    let create = ["service", "create", "--name", "web"];
    lab.ok(1, &[&create[..], &names, &flags, &[IMAGE]].concat());
    let answers = |host: usize| -> Result<Vec<String>, String> {
        let server = format!("{}:8081", lab.ip(host));
        (0..6).map(|_| Ok(ask(&server)?.task)).collect()
    };
    for host in lab.hosts() {
        eventually(CONVERGE, "the host's own task answers alone", || {
            let tasks = answers(host)?;
            let own = lab.name(host);
            let is_own = tasks.iter().all(|task| *task == own);
            is_own.then_some(()).ok_or(format!("{tasks:?}"))
        });
    }
    // A host without a local task uses the tasks of other hosts.
    let gone = lab.name(3);
    lab.ok(1, &["node", "update", "--availability", "drain", &gone]);
    eventually(CONVERGE, "the others answer for it", || {
        let tasks = answers(3)?;
        let are_others = !tasks.contains(&gone);
        are_others.then_some(()).ok_or(format!("{tasks:?}"))
    });
}

/// Returns an SCTP INIT packet (RFC 9260) with its headers, from the port `from`. The kernel fills in
/// the source address.
fn association(from: u16, to: SocketAddrV4) -> Vec<u8> {
    let ports = [from.to_be_bytes(), to.port().to_be_bytes()].concat();
    let mut packet = [&ports[..], &[0; 8]].concat();
    // INIT chunk: type, flags and length, initiate tag, receiver window, outbound and inbound
    // streams, initial TSN.
    packet.extend([1, 0, 0, 20, 1, 2, 3, 4, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1]);
    let mut sum = u32::MAX;
    for byte in &packet {
        sum ^= u32::from(*byte);
        for _ in 0..8 {
            sum = (sum >> 1) ^ (0x82f6_3b78 * (sum & 1));
        }
    }
    packet[8..12].copy_from_slice(&(!sum).to_le_bytes());
    let start = [0x45, 0, 0, 0, 0, 0, 0, 0, 64, 132, 0, 0, 0, 0, 0, 0];
    [&start[..], &to.ip().octets(), &packet].concat()
}

fn ports_of_sctp_lead_to_tasks_on_other_hosts(lab: &Lab) {
    let port = "published=9000,target=7000,protocol=sctp";
    let there = format!("node.hostname=={}", lab.name(2));
    lab.create("sctp", 1, &["--publish", port, "--constraint", &there]);
    let web = lab.until_containers(&[2], "sctp", 1).remove(0);
    // Counts packets of unknown protocols in the task's network namespace, so that the kernel
    // needs no SCTP support.
    let arrived = || -> u64 {
        let all = lab.docker(2, &["exec", &web.id, "cat", "/proc/net/snmp"]);
        let mut lines = all.lines().filter(|line| line.starts_with("Ip:"));
        let (names, values) = (lines.next().unwrap(), lines.next().unwrap());
        let mut both = names.split(' ').zip(values.split(' '));
        let count = both.find(|(name, _)| *name == "InUnknownProtos");
        count.unwrap().1.parse().unwrap()
    };
    let flags = SockFlag::SOCK_CLOEXEC;
    let raw = socket(AddressFamily::Inet, SockType::Raw, flags, SockProtocol::Raw).unwrap();
    let send = |from: u16, host: usize| {
        let host: Ipv4Addr = lab.ip(host).parse().unwrap();
        let to = SocketAddrV4::new(host, 9000);
        let packet = association(from, to);
        sendto(
            raw.as_raw_fd(),
            &packet,
            &SockaddrIn::from(to),
            MsgFlags::empty(),
        )
        .unwrap();
    };
    // From a new port each time, as another client.
    let mut ports = 40_000..;
    for host in lab.hosts() {
        let before = arrived();
        eventually(CONVERGE, "it arrives", || {
            send(ports.next().unwrap(), host);
            let now = arrived();
            (now > before).then_some(()).ok_or(now)
        });
    }
}
