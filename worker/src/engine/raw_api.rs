//! Docker API without a client library, for responses that are forwarded unread and for
//! upgraded connections.

use std::io;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, HeaderValue, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Method, Request, Response, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use skep_proto::http1::send_request;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::net::UnixStream;

use super::Client;
use crate::runtime::reached::OutputChunk;
use crate::runtime::{Result, RuntimeError};

/// Body of an HTTP request to the engine.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Maximum size of a response that is read at once, in bytes.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Maximum size of a chunk of streamed data, in bytes.
const PIECE_BYTES_MAX: usize = 32 << 10;

fn json_body(json: &Value) -> Body {
    let body = Full::new(Bytes::from(json.to_string()));
    body.map_err(|never| match never {}).boxed_unsync()
}

/// Escapes a value for a URL query.
pub fn escape_query(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

impl Client {
    /// Sends a request without a body over a new connection; returns the response, or an error for a
    /// failure status.
    pub async fn request(&self, method: Method, target: &str) -> Result<Response<Incoming>> {
        let answer = self.send(build_request(method, target, Body::default())?);
        self.with_timeout(self.answer_timeout, answer).await
    }

    /// Sends data, for as long as it takes: the engine answers once it has everything.
    pub async fn upload(&self, target: &str, data: Body) -> Result<()> {
        let request = build_request(Method::PUT, target, data)?;
        self.send(request).await.map(drop)
    }

    /// Sends one request over a new connection; returns the JSON of the response, null if it is
    /// empty.
    pub async fn request_json(
        &self,
        method: Method,
        target: &str,
        json: Option<Value>,
    ) -> Result<Value> {
        let body = json.as_ref().map_or_else(Body::default, json_body);
        let request = build_request(method, target, body)?;
        let answer = async {
            let answer = self.send(request).await?;
            Ok(read_body(answer.into_body()).await)
        };
        let bytes = self.with_timeout(self.answer_timeout, answer).await?;
        if bytes.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&bytes).map_err(|error| {
            RuntimeError::Refused(format!(
                "the {} returned invalid JSON: {error}",
                self.name()
            ))
        })
    }

    /// Upgrades a new connection to a raw stream between the client and the container.
    pub async fn upgrade_connection(&self, target: &str, json: Value) -> Result<Upgraded> {
        let mut request = build_request(Method::POST, target, json_body(&json))?;
        let headers = request.headers_mut();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("tcp"));
        self.with_timeout(self.answer_timeout, async {
            let answer = self.send(request).await?;
            if answer.status() != StatusCode::SWITCHING_PROTOCOLS {
                let why = format!("the {} did not open the container's streams", self.name());
                return Err(RuntimeError::Refused(why));
            }
            let upgraded = hyper::upgrade::on(answer).await;
            upgraded.map_err(|e| self.transport_error(&e))
        })
        .await
    }

    /// Opens a new connection to the engine.
    pub async fn connect(&self) -> Result<UnixStream> {
        let path = skep_proto::engine_socket::resolve_engine_socket(self.socket_path());
        let stream = UnixStream::connect(path).await;
        stream.map_err(|e| self.transport_error(&e))
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Incoming>> {
        let answer = send_request(self.connect().await?, request).await;
        let answer = answer.map_err(|e| self.transport_error(&e))?;
        let status = answer.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok(answer);
        }
        let said = read_body(answer.into_body()).await;
        if said.is_empty() {
            return Err(self.status_error(status.as_u16(), status.to_string()));
        }
        let json = serde_json::from_slice::<Value>(&said).unwrap_or_default();
        let message = match json.get("message").and_then(Value::as_str) {
            Some(message) => message.trim().to_owned(),
            None => String::from_utf8_lossy(&said).into_owned(),
        };
        Err(self.status_error(status.as_u16(), message))
    }

    pub(super) fn transport_error(&self, error: &dyn std::fmt::Display) -> RuntimeError {
        RuntimeError::Unavailable(format!("request to the {} failed: {error}", self.name()))
    }
}

fn build_request(method: Method, target: &str, body: Body) -> Result<Request<Body>> {
    Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, "docker")
        .header(CONTENT_TYPE, "application/json")
        .body(body)
        .map_err(|error| {
            RuntimeError::Refused(format!("invalid engine API request for {target}: {error}"))
        })
}

/// Reads a whole response body; returns nothing if it exceeds the limit.
async fn read_body(body: Incoming) -> Bytes {
    let read = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    read.map(|read| read.to_bytes()).unwrap_or_default()
}

/// Streams the body of a response.
pub fn stream_body(body: Incoming) -> BoxStream<'static, Result<OutputChunk>> {
    let lost = |error: hyper::Error| {
        RuntimeError::Unavailable(format!("lost the connection to the engine: {error}"))
    };
    let convert = move |data: Result<Bytes, _>| data.map(OutputChunk::stdout).map_err(lost);
    body.into_data_stream().map(convert).boxed()
}

/// Streams the output of a terminal or a port.
pub fn stream_raw_output(
    from: impl AsyncRead + Send + Unpin + 'static,
) -> BoxStream<'static, Result<OutputChunk>> {
    stream_output(from, false)
}

/// Streams output; with `frames`, multiplexed standard output and standard error. Each frame has a
/// header: the stream, three zero bytes and the length in four bytes.
pub fn stream_output<R: AsyncRead + Send + Unpin + 'static>(
    from: R,
    frames: bool,
) -> BoxStream<'static, Result<OutputChunk>> {
    let from = BufReader::with_capacity(PIECE_BYTES_MAX, from);
    let left = if frames { 0 } else { usize::MAX };
    stream::unfold((from, left, false), move |state| async move {
        let (mut from, mut left, mut stderr) = state;
        // An error also counts as the end of output, because the connection is closed either way.
        while frames && left == 0 {
            let mut head = [0; 8];
            from.read_exact(&mut head).await.ok()?;
            let [stream, _, _, _, length @ ..] = head;
            stderr = stream == STDERR;
            left = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        }
        let there = from.fill_buf().await.ok()?;
        let data = Bytes::copy_from_slice(there.get(..left.min(there.len())).unwrap_or(there));
        if data.is_empty() {
            return None;
        }
        from.consume(data.len());
        if frames {
            left = left.saturating_sub(data.len());
        }
        Some((Ok(OutputChunk { stderr, data }), (from, left, stderr)))
    })
    .boxed()
}

const STDERR: u8 = 2;

/// Returns a request body that streams what is written to the other end of a pipe.
pub fn body_from_reader(from: impl AsyncRead + Send + Unpin + 'static) -> Body {
    let frames = stream_raw_output(from).map(|piece| match piece {
        Ok(piece) => Ok(Frame::data(piece.data)),
        Err(error) => Err(io::Error::other(error)),
    });
    StreamBody::new(frames).boxed_unsync()
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn collect_output(mut from: BoxStream<'static, Result<OutputChunk>>) -> (String, String) {
        let (mut out, mut err) = (Vec::new(), Vec::new());
        while let Some(piece) = from.next().await {
            let piece = piece.unwrap();
            if piece.stderr { &mut err } else { &mut out }.extend_from_slice(&piece.data);
        }
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (text(out), text(err))
    }

    #[tokio::test]
    async fn unresponsive_engine_request_times_out() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("silent.sock");
        // The kernel accepts connections, and nobody answers them.
        let _silent = tokio::net::UnixListener::bind(&path).unwrap();
        let client = Client::with_short_timeouts(&path);
        let is_silent = |error: Option<RuntimeError>| {
            let why = error.expect("nobody has answered").to_string();
            assert!(why.contains("is not responding"), "{why}");
        };
        let asked = async {
            is_silent(
                client
                    .request_json(Method::GET, "/exec/1/json", None)
                    .await
                    .err(),
            );
            is_silent(client.request(Method::HEAD, "/containers/1").await.err());
            is_silent(
                client
                    .upgrade_connection("/exec/1/start", Value::Null)
                    .await
                    .err(),
            );
        };
        let limit = std::time::Duration::from_secs(20);
        tokio::time::timeout(limit, asked)
            .await
            .expect("it gives up");
    }

    #[tokio::test]
    async fn frames_are_parsed_with_any_chunking() {
        let mut bytes = Vec::new();
        for (stream, text) in [(1, "out "), (2, "err"), (1, ""), (1, "more")] {
            bytes.extend_from_slice(&[stream, 0, 0, 0]);
            bytes.extend_from_slice(&u32::try_from(text.len()).unwrap().to_be_bytes());
            bytes.extend_from_slice(text.as_bytes());
        }
        for cut in 0..bytes.len() {
            let (mut near, far) = tokio::io::duplex(64);
            let (first, second) = bytes.split_at(cut);
            let (first, second) = (first.to_vec(), second.to_vec());
            tokio::spawn(async move {
                near.write_all(&first).await.unwrap();
                tokio::task::yield_now().await;
                near.write_all(&second).await.unwrap();
            });
            let heard = collect_output(stream_output(far, true)).await;
            assert_eq!(heard, ("out more".to_owned(), "err".to_owned()), "{cut}");
        }
    }

    #[tokio::test]
    async fn tty_output_is_not_parsed_as_frames() {
        let (mut near, far) = tokio::io::duplex(64);
        near.write_all(b"\x01\0\0\0\0\0\0\x09rest").await.unwrap();
        drop(near);
        assert_eq!(
            collect_output(stream_raw_output(far)).await.0,
            "\x01\0\0\0\0\0\0\x09rest"
        );
    }
}
