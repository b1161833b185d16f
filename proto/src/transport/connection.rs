//! Accepted TLS connections, with limits for clients without a certificate.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep, sleep};
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::peer::PeerInfo;
use crate::host::Stream;

/// Idle timeout for a client without a certificate, which connects for a single request.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// TLS connection with the identity of its peer.
#[derive(Debug)]
pub struct TlsConnection {
    pub(super) stream: TlsStream<Stream>,
    pub(super) info: PeerInfo,
    pub(super) anonymous: Option<AnonymousTimeouts>,
    /// Semaphore permits that count the connection for as long as it is open.
    pub(super) _permits: Vec<OwnedSemaphorePermit>,
}

/// Time limits on the connection of a client without a certificate.
#[derive(Debug)]
pub(super) struct AnonymousTimeouts {
    /// Time at which the connection ends in any case; `end` comes earlier if the client is idle.
    until: Instant,
    end: Pin<Box<Sleep>>,
}

impl AnonymousTimeouts {
    /// Limits a connection to `duration`, and its idle time to `IDLE_MAX`.
    pub fn new(duration: Duration) -> Self {
        Self {
            until: Instant::now() + duration,
            end: Box::pin(sleep(duration.min(IDLE_MAX))),
        }
    }

    /// Whether the connection has to end. Wakes the Tokio task at that time.
    fn has_timed_out(&mut self, cx: &mut Context<'_>) -> bool {
        self.end.as_mut().poll(cx).is_ready()
    }

    fn record_activity(&mut self) {
        let end = self.until.min(Instant::now() + IDLE_MAX);
        self.end.as_mut().reset(end);
    }
}

impl Connected for TlsConnection {
    type ConnectInfo = PeerInfo;

    fn connect_info(&self) -> PeerInfo {
        self.info.clone()
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let Some(anonymous) = &mut this.anonymous else {
            return Pin::new(&mut this.stream).poll_read(cx, buf);
        };
        if anonymous.has_timed_out(cx) {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let read = Pin::new(&mut this.stream).poll_read(cx, buf);
        if read.is_ready() {
            anonymous.record_activity();
        }
        read
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
