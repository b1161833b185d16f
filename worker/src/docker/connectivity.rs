//! Connectivity checks from a container's network, as its processes would make them: DNS
//! lookups, pings and TCP connections.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns};
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, TYPE};
use skep_proto::clock::to_nanos;
use skep_proto::v1::{Way, WayTried, WaysTried};
use socket2::{Domain, Protocol, Socket, Type};

use crate::network::internet_checksum;
use crate::network::namespace::run_on_new_thread;
use crate::runtime::{Result, RuntimeError};

/// Timeout for one response. DNS queries and pings are sent twice.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);
/// Maximum concurrent network checks, and maximum checks per request.
const CONCURRENCY: usize = 32;
const CHECKS_MAX: usize = 512;
/// Size of a ping's IPv4 and ICMP headers, in bytes.
const ECHO_HEADERS: usize = 20 + 8;

/// Runs all network checks, each from the network of the process `pid` or from this host's.
pub async fn run_connectivity_checks(pid: i64, ways: Vec<Way>) -> Result<WaysTried> {
    if ways.len() > CHECKS_MAX {
        return Err(RuntimeError::Refused(format!(
            "cannot run {} connectivity checks at once: the limit is {CHECKS_MAX}",
            ways.len()
        )));
    }
    let tried = run_on_new_thread(move || run_checks_in_namespace(pid, &ways)).await;
    tried.map_err(|e| {
        RuntimeError::Refused(format!(
            "cannot run connectivity checks in the container: {e}"
        ))
    })
}

fn run_checks_in_namespace(pid: i64, ways: &[Way]) -> io::Result<WaysTried> {
    let process = Path::new("/proc").join(pid.to_string());
    let network = File::open(process.join("ns/net"))?;
    let resolvers = std::fs::read_to_string(process.join("root").join("etc/resolv.conf"));
    let resolver = resolvers.unwrap_or_default().lines().find_map(|line| {
        let server = line.trim().strip_prefix("nameserver")?.trim();
        server.parse::<IpAddr>().ok()
    });
    let mut tried = vec![WayTried::default(); ways.len()];
    for from_host in [true, false] {
        if !from_host {
            setns(&network, CloneFlags::CLONE_NEWNET)?;
        }
        let these = ways.iter().zip(&mut tried);
        let mut these: Vec<_> = these.filter(|(way, _)| way.host == from_host).collect();
        for some in these.chunks_mut(CONCURRENCY) {
            std::thread::scope(|scope| {
                for (way, tried) in some {
                    scope.spawn(move || **tried = run_check(way, resolver));
                }
            });
        }
    }
    Ok(WaysTried { ways: tried })
}

fn run_check(way: &Way, resolver: Option<IpAddr>) -> WayTried {
    let start = Instant::now();
    let text = &way.addr;
    let found = match text.parse::<IpAddr>() {
        _ if !way.name.is_empty() => resolve_name(&way.name, resolver),
        Err(_) => Err(io::Error::other(format!("{text:?} is not an IP address"))),
        Ok(addr) => match u16::try_from(way.port) {
            Ok(0) => ping(addr, usize::try_from(way.bytes).unwrap_or(0)),
            Ok(port) => TcpStream::connect_timeout(&(addr, port).into(), REPLY_TIMEOUT).map(drop),
            Err(_) => Err(io::Error::other(format!("invalid port {}", way.port))),
        }
        .map(|()| Vec::new()),
    };
    let mut tried = WayTried {
        took_ns: to_nanos(start.elapsed()),
        ..WayTried::default()
    };
    match found {
        Ok(addrs) => tried.addrs = addrs,
        Err(error) => {
            tried.refused = error.kind() == ErrorKind::ConnectionRefused;
            tried.error = match error.kind() {
                ErrorKind::TimedOut | ErrorKind::WouldBlock => "no response".to_owned(),
                ErrorKind::ConnectionRefused => "refused".to_owned(),
                ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => {
                    "no route to host".into()
                }
                _ => error.to_string(),
            };
        }
    }
    tried
}

/// Returns the IPv4 addresses of a name; none if it does not exist.
fn resolve_name(name: &str, resolver: Option<IpAddr>) -> io::Result<Vec<String>> {
    let resolver = resolver.ok_or_else(|| io::Error::other("the container has no DNS resolver"))?;
    let question = build_dns_query(name).map_err(io::Error::other)?;
    let socket = UdpSocket::bind(match resolver {
        IpAddr::V4(_) => "0.0.0.0:0",
        IpAddr::V6(_) => "[::]:0",
    })?;
    socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
    socket.connect((resolver, 53))?;
    let mut answer = vec![0; 4096];
    let mut length = Err(ErrorKind::TimedOut.into());
    for _ in 0..2 {
        socket.send(&question)?;
        length = socket.recv(&mut answer);
        if length.is_ok() {
            break;
        }
    }
    let answer = answer.get(..length?).unwrap_or_default();
    let records = Packet::parse(answer).map_err(io::Error::other)?.answers;
    let addrs = records.iter().filter_map(|record| match &record.rdata {
        RData::A(a) => Some(Ipv4Addr::from(a.address).to_string()),
        _ => None,
    });
    Ok(addrs.collect())
}

fn build_dns_query(name: &str) -> std::result::Result<Vec<u8>, simple_dns::SimpleDnsError> {
    let mut packet = Packet::new_query(rand::random());
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let asked = Question::new(Name::new(name)?, TYPE::A.into(), CLASS::IN.into(), false);
    packet.questions.push(asked);
    packet.build_bytes_vec()
}

/// Pings an address. `bytes`: size of the packet with its headers; 0 for the smallest.
fn ping(addr: IpAddr, bytes: usize) -> io::Result<()> {
    // ICMP types of an echo request and its reply.
    let (domain, protocol, ask, answer) = match addr {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, 8, 0),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, 128, 129),
    };
    let socket = Socket::new(domain, Type::RAW, Some(protocol))?;
    socket.connect(&SocketAddr::new(addr, 0).into())?;
    let [high, low] = rand::random::<u16>().to_be_bytes();
    let mut packet = vec![0; bytes.saturating_sub(ECHO_HEADERS).min(65_000) + 8];
    let mut buffer = vec![0; 66_000];
    for number in [1, 2] {
        packet.splice(..8, [ask, 0, 0, 0, high, low, 0, number]);
        if addr.is_ipv4() {
            let sum = internet_checksum(&packet);
            packet.splice(2..4, sum.to_be_bytes());
        }
        (&socket).write_all(&packet)?;
        let until = Instant::now() + REPLY_TIMEOUT;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            socket.set_read_timeout(Some(left))?;
            let length = match (&socket).read(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            };
            let heard = buffer.get(..length).unwrap_or_default();
            // IPv4 packets are received with their IP header.
            let skipped = match (addr.is_ipv4(), heard.first()) {
                (true, Some(first)) => usize::from(first & 0xf) * 4,
                _ => 0,
            };
            let heard = heard.get(skipped..).unwrap_or_default();
            if heard.first() == Some(&answer) && heard.get(4..6) == Some(&[high, low][..]) {
                return Ok(());
            }
        }
    }
    Err(ErrorKind::TimedOut.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_path_probes_succeed_or_report_why() {
        assert_eq!(internet_checksum(&[8, 0, 0, 0, 0x12, 0x34, 0, 1]), !0x1a35);
        if !nix::unistd::geteuid().is_root() {
            eprintln!("NOT RUN: echoes need root");
            return;
        }
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let open = u32::from(listener.local_addr().unwrap().port());
        let way = |addr: &str, port, bytes| Way {
            addr: addr.to_owned(),
            port,
            bytes,
            ..Way::default()
        };
        let ways = [
            way("127.0.0.1", 0, 0),
            way("127.0.0.1", 0, 1450),
            way("127.0.0.1", open, 0),
            way("127.0.0.1", 1, 0),
            way("nobody", 0, 0),
        ];
        let tried = run_checks_in_namespace(i64::from(std::process::id()), &ways)
            .unwrap()
            .ways;
        let said: Vec<&str> = tried.iter().map(|way| way.error.as_str()).collect();
        assert_eq!(
            said,
            ["", "", "", "refused", "\"nobody\" is not an IP address"]
        );
        assert!(tried[3].refused);
    }
}
