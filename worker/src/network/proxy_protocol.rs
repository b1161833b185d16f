//! TCP proxy for published ports whose tasks expect the PROXY protocol, which names the client to
//! them, as behind a load balancer.
//!
//! Other ports are handled by the kernel alone. Connections to these are redirected to this
//! process, which sends the client's address to a task and copies data both ways. They end with
//! the daemon, unlike connections through the kernel.
//!
//! The protocol is HAProxy's: <https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt>.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::socket::{SockaddrIn, SockaddrIn6, getsockopt, sockopt};
use parking_lot::RwLock;
use skep_proto::ports::PROXY_PORT;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::network::Networks;
use crate::network::hold::packet::octets;
use crate::network::kernel::ipv6;
use crate::network::plan::balance::sticky_task_index;
use crate::network::plan::diff_maps;
use crate::network::plan::items::{ProxyBackend, ServiceOnNetwork};
use crate::network::tables::{Key, Tables};

/// Maximum proxied connections. Further ones wait in the kernel, which refuses them in the end.
const CONNECTIONS_MAX: usize = 16_384;
/// Maximum proxied connections that wait to be accepted.
const BACKLOG: i32 = 1024;
/// Timeout of connecting to a task; then the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Idle time of a proxied connection before TCP keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// Retry interval after a failure to listen.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Pause after a failure to accept a connection.
const PAUSE: Duration = Duration::from_millis(50);

/// State that all proxied connections share.
struct ProxyState {
    /// Published ports with the PROXY protocol, by service.
    ways: RwLock<BTreeMap<Key, BTreeMap<u16, Arc<PortBackends>>>>,
    turn: AtomicUsize,
    permits: Arc<Semaphore>,
}

/// Whether the clients of a published port are sticky, and the tasks behind it.
type PortBackends = (bool, Vec<ProxyBackend>);

/// Serves published ports with the PROXY protocol until it is aborted; listens from the first one
/// on.
pub async fn run(networks: Arc<Networks>) {
    let mut tables = networks.tables();
    let shared = Arc::new(ProxyState {
        ways: RwLock::default(),
        turn: AtomicUsize::new(0),
        permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
    });
    let mut listeners = JoinSet::new();
    let mut known = Tables::default();
    loop {
        let now = tables.borrow_and_update().clone();
        let is_wanted = {
            let mut ways = shared.ways.write();
            for (key, ..) in diff_maps(&known.backends, &now.backends) {
                let served = ServiceOnNetwork::from_tables(&now, key);
                let ports = served.map(|served| served.proxied_ports(&networks.node_id));
                match ports.filter(|ports| !ports.is_empty()) {
                    Some(ports) => {
                        let ports = ports.into_iter().map(|(port, to)| (port, Arc::new(to)));
                        ways.insert(key.clone(), ports.collect());
                    }
                    None => drop(ways.remove(key)),
                }
            }
            !ways.is_empty()
        };
        known = now;
        if is_wanted && listeners.is_empty() {
            listeners.spawn(listen(Ipv4Addr::UNSPECIFIED.into(), shared.clone()));
            if ipv6::has_ipv6() {
                listeners.spawn(listen(Ipv6Addr::UNSPECIFIED.into(), shared.clone()));
            }
        }
        if tables.changed().await.is_err() {
            return;
        }
    }
}

async fn listen(addr: IpAddr, shared: Arc<ProxyState>) {
    let listener = loop {
        match bind(addr) {
            Ok(listener) => break listener,
            Err(error) => {
                tracing::warn!(
                    %error, port = PROXY_PORT,
                    "cannot serve published ports that use the PROXY protocol"
                );
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    };
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok(permit) = shared.permits.clone().acquire_owned().await else {
            return;
        };
        match listener.accept().await {
            Ok((client, from)) => {
                let shared = shared.clone();
                connections.spawn(async move {
                    let _permit = permit;
                    let ended = async {
                        let asked = original_destination(&client)?;
                        proxy_connection(client, from, asked, &shared).await
                    };
                    if let Err(error) = ended.await {
                        tracing::debug!(%error, %from, "a PROXY protocol connection failed");
                    }
                });
            }
            // The client has gone, or file descriptors have run out.
            Err(_) => tokio::time::sleep(PAUSE).await,
        }
    }
}

fn bind(addr: IpAddr) -> io::Result<TcpListener> {
    let at = SocketAddr::new(addr, PROXY_PORT);
    let socket = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&at.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

async fn proxy_connection(
    mut client: TcpStream,
    from: SocketAddr,
    asked: SocketAddr,
    shared: &ProxyState,
) -> io::Result<()> {
    let (mut task, version) = connect_to_backend(from.ip(), asked.port(), shared).await?;
    for side in [&client, &task] {
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE);
        SockRef::from(side).set_tcp_keepalive(&keepalive)?;
        side.set_nodelay(true)?;
    }
    task.write_all(&encode_header(version, from, asked)).await?;
    tokio::io::copy_bidirectional(&mut client, &mut task).await?;
    Ok(())
}

/// Connects to a task behind a published port. Returns the version of the PROXY protocol that it
/// expects, too. The list of tasks is released on return, because a connection may stay open for
/// days after it has changed.
async fn connect_to_backend(
    client: IpAddr,
    port: u16,
    shared: &ProxyState,
) -> io::Result<(TcpStream, u32)> {
    let ways = {
        let all = shared.ways.read();
        all.values().find_map(|ports| ports.get(&port).cloned())
    };
    // Refuses connections to the proxy's own port, which is not a published one.
    let ways = ways.ok_or(io::ErrorKind::ConnectionRefused)?;
    let (sticky, ways) = &*ways;
    let first = if *sticky {
        let tasks: Vec<&str> = ways.iter().map(|w| w.target.task_id.as_str()).collect();
        sticky_task_index(client_hash(client), &tasks).unwrap_or(0)
    } else {
        shared.turn.fetch_add(1, Ordering::Relaxed) % ways.len().max(1)
    };
    let mut error = io::ErrorKind::ConnectionRefused.into();
    for way in ways.iter().cycle().skip(first).take(ways.len()) {
        let to = SocketAddr::new(way.target.addr, way.target.port.unwrap_or(0));
        let connect = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(to));
        match connect.await.unwrap_or_else(|e| Err(e.into())) {
            Ok(task) => return Ok((task, way.version)),
            Err(why) => error = why,
        }
    }
    Err(error)
}

/// Returns the address that a client connected to, before the kernel redirected it.
fn original_destination(client: &TcpStream) -> io::Result<SocketAddr> {
    if client.local_addr()?.is_ipv4() {
        let addr = SockaddrIn::from(getsockopt(client, sockopt::OriginalDst)?);
        return Ok((addr.ip(), addr.port()).into());
    }
    let addr = SockaddrIn6::from(getsockopt(client, sockopt::Ip6tOriginalDst)?);
    Ok((addr.ip(), addr.port()).into())
}

/// Returns a hash of the client's address, which decides the task of a sticky client.
fn client_hash(client: IpAddr) -> u32 {
    match client {
        IpAddr::V4(addr) => addr.to_bits(),
        IpAddr::V6(addr) => {
            let words = addr.segments().map(u32::from);
            words.iter().fold(0, |sum, word| sum.rotate_left(7) ^ word)
        }
    }
}

/// Returns the PROXY protocol's header for a connection; empty for version 0.
fn encode_header(version: u32, client: SocketAddr, asked: SocketAddr) -> Vec<u8> {
    let (from, to) = (client.ip(), asked.ip());
    match version {
        0 => Vec::new(),
        1 => {
            let family = if from.is_ipv4() { "TCP4" } else { "TCP6" };
            let (port, asked) = (client.port(), asked.port());
            format!("PROXY {family} {from} {to} {port} {asked}\r\n").into_bytes()
        }
        _ => {
            // Both addresses of a connection always have the same family.
            let family = if from.is_ipv4() { 0x11 } else { 0x21 };
            let ports = [client.port().to_be_bytes(), asked.port().to_be_bytes()].concat();
            let body = [octets(from), octets(to), ports].concat();
            let mut header = b"\r\n\r\n\0\r\nQUIT\n\x21".to_vec();
            header.push(family);
            header.extend(u16::try_from(body.len()).unwrap_or(0).to_be_bytes());
            header.extend(body);
            header
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::network::plan::balance::BackendTarget;

    #[tokio::test]
    async fn an_open_connection_keeps_no_list_of_tasks() {
        let [service, door] = [
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
        ];
        let at = service.local_addr().unwrap();
        let target = BackendTarget {
            task_id: "t1".to_owned(),
            addr: at.ip(),
            port: Some(at.port()),
        };
        let ways = Arc::new((false, vec![ProxyBackend { target, version: 1 }]));
        let ports = BTreeMap::from([(80, ways.clone())]);
        let shared = ProxyState {
            ways: RwLock::new(BTreeMap::from([(Key::default(), ports)])),
            turn: AtomicUsize::new(0),
            permits: Arc::new(Semaphore::new(1)),
        };
        let mut user = TcpStream::connect(door.local_addr().unwrap())
            .await
            .unwrap();
        let (client, from) = door.accept().await.unwrap();
        let asked = SocketAddr::new(at.ip(), 80);
        let exchange = async {
            let (mut task, _) = service.accept().await.unwrap();
            user.write_all(b"hello").await.unwrap();
            let expected = [encode_header(1, from, asked), b"hello".to_vec()].concat();
            let mut got = vec![0; expected.len()];
            task.read_exact(&mut got).await.unwrap();
            assert_eq!(got, expected);
            assert_eq!(Arc::strong_count(&ways), 2, "this test's and the table's");
            drop((user, task));
        };
        let both = async { tokio::join!(proxy_connection(client, from, asked, &shared), exchange) };
        let (passed, ()) = tokio::time::timeout(Duration::from_secs(10), both)
            .await
            .unwrap();
        passed.unwrap();
    }

    #[test]
    fn header_carries_client_address_in_each_version() {
        let client: SocketAddr = "192.0.2.7:50000".parse().unwrap();
        let asked: SocketAddr = "192.0.2.1:443".parse().unwrap();
        assert_eq!(encode_header(0, client, asked), b"");
        assert_eq!(
            encode_header(1, client, asked),
            b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 443\r\n"
        );
        let binary = encode_header(2, client, asked);
        assert_eq!(binary[..14], *b"\r\n\r\n\0\r\nQUIT\n\x21\x11");
        assert_eq!(binary[14..16], [0, 12]);
        assert_eq!(binary[16..24], [192, 0, 2, 7, 192, 0, 2, 1]);
        assert_eq!(binary[24..], [0xc3, 0x50, 0x01, 0xbb]);
        let [client, asked] = ["[2001:db8::7]:1", "[2001:db8::1]:2"].map(|a| a.parse().unwrap());
        let six = encode_header(2, client, asked);
        assert_eq!((six.len(), six[13], six[15]), (52, 0x21, 36));
    }

    /// Reads both addresses from a PROXY protocol header, as a server does.
    fn read(header: &[u8]) -> (SocketAddr, SocketAddr) {
        if let Some(text) = header.strip_prefix(b"PROXY ") {
            assert!(header.len() <= 107, "the protocol's maximum");
            let text = std::str::from_utf8(text).unwrap();
            let words: Vec<&str> = text.strip_suffix("\r\n").unwrap().split(' ').collect();
            let [family, from, to, from_port, to_port] = words[..] else {
                panic!("{words:?}");
            };
            let addr = |ip: &str, port: &str| {
                let ip: IpAddr = ip.parse().unwrap();
                assert_eq!(family, if ip.is_ipv4() { "TCP4" } else { "TCP6" });
                SocketAddr::new(ip, port.parse().unwrap())
            };
            return (addr(from, from_port), addr(to, to_port));
        }
        let rest = header.strip_prefix(b"\r\n\r\n\0\r\nQUIT\n\x21").unwrap();
        let (family, length, rest) = (rest[0], [rest[1], rest[2]], &rest[3..]);
        assert_eq!(usize::from(u16::from_be_bytes(length)), rest.len());
        let size = if family == 0x11 { 4 } else { 16 };
        let addr = |at: usize| -> SocketAddr {
            let ip = &rest[at * size..][..size];
            let port = &rest[2 * size + 2 * at..];
            let ip = match <[u8; 4]>::try_from(ip) {
                Ok(ip) => IpAddr::from(ip),
                Err(_) => IpAddr::from(<[u8; 16]>::try_from(ip).unwrap()),
            };
            SocketAddr::new(ip, u16::from_be_bytes([port[0], port[1]]))
        };
        (addr(0), addr(1))
    }

    proptest! {
        #[test]
        fn a_server_reads_the_addresses_back(
            version in 1_u32..3,
            is_four in any::<bool>(),
            ips in any::<([u8; 16], [u8; 16])>(),
            ports in any::<(u16, u16)>(),
        ) {
            let ip = |bytes: [u8; 16]| match bytes {
                [a, b, c, d, ..] if is_four => IpAddr::from([a, b, c, d]),
                _ => IpAddr::from(bytes),
            };
            let client = SocketAddr::new(ip(ips.0), ports.0);
            let asked = SocketAddr::new(ip(ips.1), ports.1);
            prop_assert_eq!(read(&encode_header(version, client, asked)), (client, asked));
        }
    }
}
