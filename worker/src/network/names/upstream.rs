//! Forwards queries to this host's resolvers if no network here has the name. Messages are
//! forwarded unchanged, except for their transaction id.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;

use super::nameservers::parse_server;

/// Maximum concurrent forwarded queries; further ones fail immediately.
const IN_FLIGHT_MAX: usize = 1024;
/// Delay until the next resolver is queried as well.
const NEXT_AFTER: Duration = Duration::from_millis(800);
/// Total timeout of a forwarded query; containers retry after 5 s and need an answer before.
const GIVE_UP_AFTER: Duration = Duration::from_secs(4);
const UDP_BYTES_MAX: usize = 65_535;
/// Response codes after which another resolver is tried.
const SERVFAIL: u8 = 2;
const REFUSED: u8 = 5;

/// This host's resolvers, reloaded when their file changes.
#[derive(Debug)]
pub struct UpstreamResolvers {
    path: PathBuf,
    read: Mutex<(Option<SystemTime>, Vec<SocketAddr>)>,
    permits: Semaphore,
}

impl UpstreamResolvers {
    /// Uses the resolvers in `path`, a file in the format of resolv.conf.
    pub fn new(path: PathBuf) -> Self {
        Self {
            path,
            read: Mutex::default(),
            permits: Semaphore::new(IN_FLIGHT_MAX),
        }
    }

    /// Forwards `question` over the protocol by which it came; `None` if no resolver answered. Uses
    /// only the client's own resolvers (`theirs`) if it has any, and the host's otherwise.
    pub async fn forward(
        &self,
        question: &[u8],
        is_udp: bool,
        theirs: Vec<SocketAddr>,
    ) -> Option<Vec<u8>> {
        let _permit = self.permits.try_acquire().ok()?;
        let servers = if theirs.is_empty() {
            self.servers()
        } else {
            theirs
        };
        let asked = async {
            let mut answers = FuturesUnordered::new();
            // Cycles through the resolvers, because a packet may be lost.
            for (n, server) in (0..).zip(servers.iter().cycle()) {
                let after = NEXT_AFTER * n;
                if after >= GIVE_UP_AFTER {
                    break;
                }
                answers.push(async move {
                    tokio::time::sleep(after).await;
                    if is_udp {
                        query_udp(*server, question).await
                    } else {
                        query_tcp(*server, question).await
                    }
                });
            }
            let mut useless = None;
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(answer) if is_usable_response(&answer) => return Some(answer),
                    Ok(answer) => useless = Some(answer),
                    Err(error) => tracing::debug!(%error, "upstream DNS query failed"),
                }
            }
            useless
        };
        tokio::time::timeout(GIVE_UP_AFTER, asked).await.ok()?
    }

    /// Returns the resolvers; reloads resolv.conf if it has changed.
    fn servers(&self) -> Vec<SocketAddr> {
        let metadata = std::fs::metadata(&self.path);
        let changed = metadata.and_then(|metadata| metadata.modified()).ok();
        let mut read = self.read.lock();
        if read.1.is_empty() || read.0 != changed {
            *read = (changed, read_nameservers(&self.path));
        }
        read.1.clone()
    }
}

/// Parses the file's `nameserver` lines; defaults to localhost, as libc does.
fn read_nameservers(path: &Path) -> Vec<SocketAddr> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let servers = text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let is_server = words.next() == Some("nameserver");
        let word = words.next().filter(|_| is_server)?;
        parse_server(word)
    });
    let mut servers: Vec<SocketAddr> = servers.collect();
    if servers.is_empty() {
        servers.push((Ipv4Addr::LOCALHOST, 53).into());
    }
    servers
}

fn is_usable_response(answer: &[u8]) -> bool {
    let code = answer.get(3).map(|flags| flags & 0x0f);
    ![None, Some(SERVFAIL), Some(REFUSED)].contains(&code)
}

/// Replaces the transaction id, which tells a real answer from a forged one.
fn with_transaction_id(message: &[u8], number: [u8; 2]) -> Vec<u8> {
    let rest = message.get(2..).unwrap_or_default();
    [&number, rest].concat()
}

fn transaction_id(message: &[u8]) -> [u8; 2] {
    message.first_chunk().copied().unwrap_or_default()
}

async fn query_udp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let any: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (std::net::Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    exchange_udp(&UdpSocket::bind(any).await?, server, question).await
}

/// Sends a query from `socket`, and waits for its answer.
pub async fn exchange_udp(
    socket: &UdpSocket,
    server: SocketAddr,
    question: &[u8],
) -> std::io::Result<Vec<u8>> {
    socket.connect(server).await?;
    let number: [u8; 2] = rand::random();
    socket.send(&with_transaction_id(question, number)).await?;
    let mut buffer = vec![0; UDP_BYTES_MAX];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let answer = buffer.get(..length).unwrap_or_default();
        if length > 2 && transaction_id(answer) == number {
            return Ok(with_transaction_id(answer, transaction_id(question)));
        }
    }
}

async fn query_tcp(server: SocketAddr, question: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    write_message(&mut stream, question).await?;
    read_message(&mut stream).await
}

/// Reads a DNS message over TCP: a 2-byte length, then the message.
pub async fn read_message(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let length = stream.read_u16().await?;
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes a DNS message over TCP: a 2-byte length, then the message.
pub async fn write_message(stream: &mut TcpStream, message: &[u8]) -> std::io::Result<()> {
    let length = u16::try_from(message.len())
        .map_err(|_| std::io::Error::other("a DNS message over TCP must not exceed 65535 bytes"))?;
    // Length and message are written together, because some clients refuse a length alone.
    let whole = [&length.to_be_bytes(), message].concat();
    stream.write_all(&whole).await
}
