//! The simulator's side of `skep_proto::host`: sockets, and the time that blocking work takes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use skep_proto::host::{SimulatedListener, SimulatedStream, Simulation, SimulationFuture, Stream};
use skep_proto::transport::DEFAULT_PORT;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use turmoil_net::shim::tokio::net::{TcpListener, TcpStream};

use super::network::{host_at, ip};
use super::{Millis, current_host, now};
use crate::dice::Dice;

/// First of the ports that listeners really have.
const PORT_MIN: u16 = 10_000;
/// Port that every host forwards to its manager's, so that a manager can be given another address.
pub const FORWARDED_PORT: u16 = 2378;

thread_local! {
    /// Hosts that have sent something to themselves, which no wire sees.
    static LOOPED: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

type Waiters = Vec<oneshot::Sender<()>>;

/// Network and threads of all hosts.
pub struct Platform {
    /// Port of the newest listener for each address. Each gets another, as turmoil has no
    /// `SO_REUSEADDR`.
    ports: RefCell<(BTreeMap<SocketAddr, u16>, u16)>,
    /// Work in progress, by the time at which it is done and its host.
    working: RefCell<BTreeMap<(Millis, usize), Waiters>>,
    /// Longest duration of blocking work on hosts with a slow disk.
    pub slow: RefCell<BTreeMap<usize, Millis>>,
    dice: RefCell<Dice>,
    /// Factor by which thresholds are lowered.
    divisor: u64,
}

impl Platform {
    pub fn new(mut dice: Dice) -> Self {
        Self {
            ports: RefCell::new((BTreeMap::new(), PORT_MIN)),
            working: RefCell::default(),
            slow: RefCell::default(),
            divisor: dice.choose([1, 50, 200, 500]),
            dice: RefCell::new(dice),
        }
    }

    /// Completes the work that is due, and calls `wake` for each host that has something to do.
    pub fn complete_due_work(&self, mut wake: impl FnMut(usize)) {
        LOOPED.take().into_iter().for_each(&mut wake);
        let mut working = self.working.borrow_mut();
        while let Some(due) = working.first_entry().filter(|first| first.key().0 <= now()) {
            wake(due.key().1);
            for done in due.remove() {
                let _ = done.send(());
            }
        }
    }

    /// Returns when [`Self::complete_due_work`] next has something to do.
    pub fn next_due(&self) -> Option<Millis> {
        if LOOPED.with_borrow(|looped| !looped.is_empty()) {
            return Some(now() + 1);
        }
        self.working.borrow().keys().next().map(|key| key.0)
    }

    /// Ends a period in which a host's disk was slow, and the delays that it has caused.
    pub fn end_slow_disk(&self, host: usize) {
        self.slow.borrow_mut().remove(&host);
        let mut working = self.working.borrow_mut();
        let delayed = working.extract_if(.., |key, _| key.1 == host);
        let delayed = delayed.flat_map(|(_, all)| all).collect();
        working.insert((now() + 1, host), delayed);
    }
}

impl Simulation for Platform {
    fn connect(&self, addr: &str) -> SimulationFuture<io::Result<Box<dyn SimulatedStream>>> {
        let addr = addr.parse::<SocketAddr>().map(|mut addr| {
            if addr.port() == FORWARDED_PORT {
                addr.set_port(DEFAULT_PORT);
            }
            let port = self.ports.borrow().0.get(&addr).copied();
            SocketAddr::new(addr.ip(), port.unwrap_or(addr.port()))
        });
        Box::pin(async move {
            let addr = addr.map_err(|_| io::Error::other("the simulated network has no DNS"))?;
            record_loopback(addr);
            let socket = Socket(TcpStream::connect(addr).await?, addr);
            Ok(Box::new(socket) as Box<dyn SimulatedStream>)
        })
    }

    fn listen(&self, addr: SocketAddr) -> io::Result<Box<dyn SimulatedListener>> {
        let own = ip(current_host().ok_or(io::ErrorKind::AddrNotAvailable)?);
        let (ports, newest) = &mut *self.ports.borrow_mut();
        *newest += 1;
        ports.insert(SocketAddr::new(own, addr.port()), *newest);
        let bound = TcpListener::bind(SocketAddr::new(own, *newest)).now_or_never();
        Ok(Box::new(Listener(bound.ok_or(io::ErrorKind::WouldBlock)??)))
    }

    fn blocking_delay(&self) -> SimulationFuture<()> {
        let host = current_host().unwrap_or_default();
        let mut dice = self.dice.borrow_mut();
        let delay = match self.slow.borrow().get(&host) {
            Some(longest) => longest / 4 + dice.roll(longest - longest / 4),
            None if dice.percent(2) => dice.roll(40),
            None => dice.roll(3),
        };
        let (done, waiting) = oneshot::channel();
        let mut working = self.working.borrow_mut();
        let due = working.entry((now() + 1 + delay, host));
        due.or_default().push(done);
        Box::pin(waiting.map(drop))
    }

    fn scale_threshold(&self, usual: u64) -> u64 {
        (usual / self.divisor).max(1)
    }
}

fn record_loopback(peer: SocketAddr) {
    let own = current_host().filter(|host| *host == host_at(peer.ip()));
    LOOPED.with_borrow_mut(|looped| looped.extend(own));
}

#[derive(Debug)]
struct Listener(TcpListener);

impl SimulatedListener for Listener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>> {
        let accepted = self.0.poll_accept(cx);
        accepted.map_ok(|(tcp, peer)| (Stream::Simulated(Box::new(Socket(tcp, peer))), peer))
    }
}

/// A connection, and the address of its other side.
#[derive(Debug)]
struct Socket(TcpStream, SocketAddr);

impl SimulatedStream for Socket {
    fn poll_peek(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<usize>> {
        self.0.poll_peek(cx, buf)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        record_loopback(self.1);
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
