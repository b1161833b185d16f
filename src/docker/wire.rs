//! Whole responses as bytes. They are cached in this form, and the connection stays open after
//! them.

use std::io;
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::Bytes;
use hyper::header::HeaderName;
use hyper::{Method, StatusCode};
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;
use tokio::io::AsyncWriteExt;

use super::listener::ClientStream;
use super::response::ApiResponse;

/// Timeout for the next chunk of a request, and for the client to take more of a response.
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum body size that is sent in one write with its head, bytes.
const JOINED_BYTES_MAX: usize = 32 << 10;

/// Waits for one chunk of a transfer, with a timeout.
pub(super) async fn with_chunk_timeout<T>(
    piece: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    tokio::time::timeout(CHUNK_TIMEOUT, piece).await?
}

/// Serialized response without its `Date` header.
#[derive(Debug, Clone)]
pub(super) struct SerializedResponse {
    pub status: StatusCode,
    head: Bytes,
    body: Bytes,
}

impl SerializedResponse {
    /// Serializes the response to `method`. Its body must be finite, since it is read whole.
    pub async fn new(response: ApiResponse, method: &str) -> Self {
        let (parts, body) = response.into_parts();
        let Ok(body) = body.collect().await;
        let body = body.to_bytes();
        let status = parts.status;
        let mut head = format!("HTTP/1.1 {status}\r\n").into_bytes();
        for (name, value) in &parts.headers {
            write_title_case(name, &mut head);
            head.extend_from_slice(b": ");
            head.extend_from_slice(value.as_bytes());
            head.extend_from_slice(b"\r\n");
        }
        if status != StatusCode::NO_CONTENT {
            head.extend_from_slice(format!("Content-Length: {}\r\n", body.len()).as_bytes());
        }
        let has_body = method != Method::HEAD.as_str() && status != StatusCode::NO_CONTENT;
        Self {
            status,
            head: head.into(),
            body: if has_body { body } else { Bytes::new() },
        }
    }

    #[cfg(test)]
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns the size of head and body, bytes.
    pub fn size_bytes(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Sends the response with the present time.
    pub async fn write(&self, stream: &mut ClientStream) -> io::Result<()> {
        let mut first =
            Vec::with_capacity(self.head.len() + 64 + self.body.len().min(JOINED_BYTES_MAX));
        first.extend_from_slice(&self.head);
        if let Ok(date) = DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now()) {
            first.extend_from_slice(b"Date: ");
            first.extend_from_slice(date.as_bytes());
            first.extend_from_slice(b"\r\n");
        }
        first.extend_from_slice(b"\r\n");
        let is_joined = self.body.len() <= JOINED_BYTES_MAX;
        if is_joined {
            first.extend_from_slice(&self.body);
        }
        with_chunk_timeout(stream.write_all(&first)).await?;
        if !is_joined {
            for piece in self.body.chunks(JOINED_BYTES_MAX * 8) {
                with_chunk_timeout(stream.write_all(piece)).await?;
            }
        }
        with_chunk_timeout(stream.flush()).await
    }
}

/// Writes a header name in title case, as Docker does.
fn write_title_case(name: &HeaderName, into: &mut Vec<u8>) {
    let mut begins = true;
    for byte in name.as_str().bytes() {
        into.push(if begins {
            byte.to_ascii_uppercase()
        } else {
            byte
        });
        begins = byte == b'-';
    }
}
