//! Minimal HTTP/1.1 client for Docker's API on a unix socket, so that the benchmark measures
//! the server, not the client.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Read timeout.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Size of the read buffer, bytes.
const BUFFER_BYTES: usize = 128 << 10;

/// Client with one connection, kept open as long as the server allows.
pub struct Client {
    socket: PathBuf,
    stream: Option<BufReader<UnixStream>>,
}

/// Framing of a response body.
enum Body {
    Sized(u64),
    Chunked,
    ToTheEnd,
}

impl Client {
    pub fn new(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            stream: None,
        }
    }

    /// Sends a request, and replaces `into` with the response body. Returns the status.
    pub fn call(&mut self, request: &[u8], into: &mut Vec<u8>) -> io::Result<u16> {
        into.clear();
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let stream = UnixStream::connect(&self.socket)?;
                stream.set_read_timeout(Some(TIMEOUT))?;
                stream.set_write_timeout(Some(TIMEOUT))?;
                BufReader::with_capacity(BUFFER_BYTES, stream)
            }
        };
        stream.get_mut().write_all(request)?;
        let (status, body, is_kept) = head(&mut stream)?;
        match body {
            Body::Sized(bytes) => take(&mut stream, bytes, into)?,
            Body::Chunked => {
                let mut line = String::new();
                loop {
                    line.clear();
                    stream.read_line(&mut line)?;
                    let bytes = u64::from_str_radix(line.trim(), 16).map_err(io::Error::other)?;
                    take(&mut stream, bytes, into)?;
                    line.clear();
                    stream.read_line(&mut line)?;
                    if bytes == 0 {
                        break;
                    }
                }
            }
            Body::ToTheEnd => {
                stream.read_to_end(into)?;
            }
        }
        self.stream = is_kept.then_some(stream);
        Ok(status)
    }
}

/// Serializes a request.
pub fn request(method: &str, path: &str, body: &str) -> Vec<u8> {
    format!(
        "{method} /v1.41{path} HTTP/1.1\r\nHost: docker\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .into_bytes()
}

fn take(stream: &mut impl BufRead, bytes: u64, into: &mut Vec<u8>) -> io::Result<()> {
    let taken = stream.take(bytes).read_to_end(into)?;
    if u64::try_from(taken) == Ok(bytes) {
        Ok(())
    } else {
        Err(io::ErrorKind::UnexpectedEof.into())
    }
}

/// Reads the response's head: status, body framing, and whether the connection is kept.
fn head(stream: &mut impl BufRead) -> io::Result<(u16, Body, bool)> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let status = line
        .split(' ')
        .nth(1)
        .and_then(|word| word.parse().ok())
        .ok_or_else(|| io::Error::other(format!("no answer in HTTP: {line:?}")))?;
    let (mut body, mut is_kept) = (Body::ToTheEnd, true);
    loop {
        line.clear();
        stream.read_line(&mut line)?;
        let Some((name, value)) = line.trim_end().split_once(':') else {
            break;
        };
        let value = value.trim();
        if name.eq_ignore_ascii_case("content-length") {
            body = Body::Sized(value.parse().map_err(io::Error::other)?);
        } else if name.eq_ignore_ascii_case("transfer-encoding") {
            body = Body::Chunked;
        } else if name.eq_ignore_ascii_case("connection") {
            is_kept = !value.eq_ignore_ascii_case("close");
        }
    }
    if status == 204 {
        body = Body::Sized(0);
    }
    is_kept &= !matches!(body, Body::ToTheEnd);
    Ok((status, body, is_kept))
}
