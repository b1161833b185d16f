//! TCP between nodes: the kernel's, or a simulation's.

use std::fmt::Debug;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use super::{current_simulation, socket};

/// Connection in a simulated network.
pub trait SimulatedStream: AsyncRead + AsyncWrite + Debug + Send + Sync + Unpin {
    /// Reads without consuming.
    fn poll_peek(&self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<usize>>;
}

/// Listener in a simulated network.
pub trait SimulatedListener: Debug + Send + Sync {
    /// Returns the next connection and the address of its client.
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, SocketAddr)>>;
}

/// TCP connection.
#[derive(Debug)]
pub enum Stream {
    /// A socket of the kernel.
    Real(TcpStream),
    /// A socket of the simulation.
    Simulated(Box<dyn SimulatedStream>),
}

/// TCP listener.
#[derive(Debug)]
pub enum Listener {
    /// A socket of the kernel.
    Real(TcpListener),
    /// A socket of the simulation.
    Simulated(Box<dyn SimulatedListener>),
}

/// Connects to `host:port`.
pub async fn connect(addr: &str) -> io::Result<Stream> {
    let simulated = current_simulation().map(|simulation| simulation.connect(addr));
    match simulated {
        Some(connecting) => connecting.await.map(Stream::Simulated),
        None => TcpStream::connect(addr).await.map(Stream::Real),
    }
}

/// Listens at `addr`, as [`crate::transport::listen`] does.
pub fn listen(addr: SocketAddr) -> io::Result<Listener> {
    match current_simulation() {
        Some(simulation) => simulation.listen(addr).map(Listener::Simulated),
        None => socket::listen(addr).map(Listener::Real),
    }
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Real(listener)
    }
}

impl Listener {
    pub(crate) async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Real(listener) => {
                let (tcp, remote) = listener.accept().await?;
                Ok((Stream::Real(tcp), remote))
            }
            Self::Simulated(listener) => poll_fn(|cx| listener.poll_accept(cx)).await,
        }
    }
}

impl Stream {
    /// Sets the options of [`socket::configure_tcp_socket`].
    pub(crate) fn set_socket_options(&self, user_timeout: Duration) -> io::Result<()> {
        match self {
            Self::Real(tcp) => socket::configure_tcp_socket(tcp, user_timeout),
            Self::Simulated(_) => Ok(()),
        }
    }

    /// Waits for data, and reads it without consuming it.
    pub(crate) async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Real(tcp) => tcp.peek(buffer).await,
            Self::Simulated(stream) => {
                poll_fn(|cx| stream.poll_peek(cx, &mut ReadBuf::new(buffer))).await
            }
        }
    }

    /// Whether the other side has closed a connection that has unread data.
    pub(crate) async fn is_closed_by_peer(&self) -> bool {
        match self {
            Self::Real(tcp) => {
                let ready = tcp.ready(Interest::READABLE).await;
                ready.map_or(true, |ready| ready.is_read_closed())
            }
            Self::Simulated(_) => false,
        }
    }
}

/// Calls a method of the socket, whichever kind it is.
macro_rules! forward {
    ($stream:ident.$method:ident($($argument:expr),*)) => {
        match $stream.get_mut() {
            Self::Real(tcp) => Pin::new(tcp).$method($($argument),*),
            Self::Simulated(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        forward!(self.poll_read(cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        forward!(self.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        forward!(self.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        matches!(self, Self::Real(_))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        forward!(self.poll_shutdown(cx))
    }
}
