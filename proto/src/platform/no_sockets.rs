//! Unix sockets on Windows, where Tokio has none: opening one fails, so these types have no values.

use std::io;
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, Empty, ReadBuf, Sink};

/// Connection over a Unix socket.
#[derive(Debug)]
pub enum UnixStream {}

/// Listener on a Unix socket.
#[derive(Debug)]
pub enum UnixListener {}

fn unsupported_error() -> io::Error {
    io::Error::new(
        io::ErrorKind::Unsupported,
        "skep cannot use Unix sockets on Windows",
    )
}

impl UnixStream {
    /// Always fails.
    pub async fn connect(_path: impl AsRef<Path>) -> io::Result<Self> {
        Err(unsupported_error())
    }

    /// Splits the connection into its reading and writing halves.
    pub fn into_split(self) -> (Empty, Sink) {
        match self {}
    }
}

impl UnixListener {
    /// Always fails.
    pub fn bind(_path: impl AsRef<Path>) -> io::Result<Self> {
        Err(unsupported_error())
    }

    /// Accepts a connection.
    pub async fn accept(&self) -> io::Result<(UnixStream, ())> {
        match *self {}
    }
}

impl AsyncRead for UnixStream {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context, _: &mut ReadBuf) -> Poll<io::Result<()>> {
        match *self {}
    }
}

impl AsyncWrite for UnixStream {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context, _: &[u8]) -> Poll<io::Result<usize>> {
        match *self {}
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        match *self {}
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        match *self {}
    }
}
