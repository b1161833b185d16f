//! Head of an HTTP request, as received and as forwarded to the engine.
//!
//! The head alone decides whether a request is for Skep or for the engine. For the engine, the
//! bytes that follow on the connection are not parsed, so any protocol between a Docker client and
//! the engine works.

use std::fmt;

use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;

use super::body::RequestBody;
use super::error::ApiError;

/// Maximum header fields of one request.
pub(super) const FIELDS_MAX: usize = 256;

/// A request line with its header fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequestHead {
    /// Method, such as `GET`.
    pub method: String,
    /// Path and query.
    pub target: String,
    fields: Vec<(String, Vec<u8>)>,
    /// Whether the request is HTTP/1.1, where connections are kept alive by default.
    is_http11: bool,
    /// Size of the head on the wire, bytes; the body follows it.
    pub length: usize,
}

/// Parser of a head that arrives in pieces. However small these are, it reads no byte more than a
/// few times.
#[derive(Debug, Default)]
pub(super) struct RequestHeadParser {
    /// Number of bytes that were searched for the end of the head.
    searched: usize,
    /// Number of bytes that were last parsed.
    parsed: usize,
    line: HeadScanState,
}

/// Line in which the searched bytes end.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum HeadScanState {
    /// Before the request line, where empty lines are skipped.
    #[default]
    Leading,
    /// Has text.
    Begun,
    /// Follows one with text. If it stays empty, it ends the head.
    New,
}

/// Error for bytes that are not an HTTP/1 request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct MalformedRequest;

impl RequestHeadParser {
    /// Parses the head at the start of `bytes`, to which more may have been added since the last
    /// call; `None` while it is incomplete.
    pub fn parse(&mut self, bytes: &[u8]) -> Result<Option<RequestHead>, MalformedRequest> {
        if self.should_parse(bytes) {
            RequestHead::parse(bytes)
        } else {
            Ok(None)
        }
    }

    /// Whether the new bytes complete the head, or are more than those parsed before: parsing an
    /// incomplete head shows early that it is malformed.
    fn should_parse(&mut self, bytes: &[u8]) -> bool {
        let mut new = bytes.get(self.searched..).unwrap_or_default().iter();
        let is_complete = new.any(|byte| {
            let (line, is_end) = match (self.line, byte) {
                (HeadScanState::New, b'\n') => (HeadScanState::New, true),
                (HeadScanState::Begun, b'\n') => (HeadScanState::New, false),
                (line, b'\r' | b'\n') => (line, false),
                _ => (HeadScanState::Begun, false),
            };
            self.line = line;
            is_end
        });
        self.searched = bytes.len();
        let is_due = is_complete || bytes.len() > self.parsed.saturating_mul(2);
        if is_due {
            self.parsed = bytes.len();
        }
        is_due
    }
}

impl RequestHead {
    /// Parses the head at the start of `bytes`; `None` while it is incomplete.
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, MalformedRequest> {
        let mut fields = [httparse::EMPTY_HEADER; FIELDS_MAX];
        let mut request = httparse::Request::new(&mut fields);
        let length = match request.parse(bytes) {
            Ok(httparse::Status::Complete(length)) => length,
            Ok(httparse::Status::Partial) => return Ok(None),
            Err(_) => return Err(MalformedRequest),
        };
        let (Some(method), Some(target)) = (request.method, request.path) else {
            return Err(MalformedRequest);
        };
        Ok(Some(Self {
            method: method.to_owned(),
            target: target.to_owned(),
            fields: request
                .headers
                .iter()
                .map(|field| (field.name.to_owned(), field.value.to_vec()))
                .collect(),
            is_http11: request.version == Some(1),
            length,
        }))
    }

    /// Returns the path, without the query.
    pub fn path(&self) -> &str {
        target_path(&self.target)
    }

    /// Returns the request with this head and a complete body.
    pub fn to_request(&self, body: Bytes) -> Result<Request<RequestBody>, ApiError> {
        let mut request = Request::builder().method(&*self.method).uri(&*self.target);
        for (name, value) in &self.fields {
            request = request.header(name.as_str(), value.as_slice());
        }
        let body = Full::new(body).map_err(|never| match never {});
        request
            .body(body.boxed_unsync())
            .map_err(|error| ApiError::bad_request(format!("malformed request: {error}")))
    }

    /// Returns the value of `User-Agent`; empty if there is none.
    pub fn user_agent(&self) -> &[u8] {
        self.header_values("user-agent").next().unwrap_or_default()
    }

    /// Returns the body's length for a plain request: one with a known length, without an upgrade,
    /// that keeps the connection alive.
    pub fn fixed_body_length(&self) -> Option<usize> {
        let mut length = None;
        for (name, value) in &self.fields {
            let is = |other: &str| name.eq_ignore_ascii_case(other);
            if is("content-length") {
                let value = std::str::from_utf8(value).ok()?.trim();
                let digits = value.bytes().all(|byte| byte.is_ascii_digit());
                if length.is_some() || !digits {
                    return None;
                }
                length = Some(value.parse().ok()?);
            } else if is("connection") {
                if !value.eq_ignore_ascii_case(b"keep-alive") {
                    return None;
                }
            } else if is("transfer-encoding") || is("upgrade") || is("expect") {
                return None;
            }
        }
        self.is_http11.then_some(length.unwrap_or(0))
    }

    /// Serializes the head with `Connection: close`, since the client's next request may be for
    /// Skep. All but hop-by-hop fields stay as received.
    pub fn encode_for_engine(&self) -> Vec<u8> {
        let (method, target, minor) = (&self.method, &self.target, u8::from(self.is_http11));
        let mut head = format!("{method} {target} HTTP/1.{minor}\r\n").into_bytes();
        for (name, value) in &self.fields {
            if HOP_BY_HOP.iter().any(|hop| name.eq_ignore_ascii_case(hop)) {
                continue;
            }
            head.extend_from_slice(name.as_bytes());
            head.extend_from_slice(b": ");
            head.extend_from_slice(value);
            head.extend_from_slice(b"\r\n");
        }
        head.extend_from_slice(if self.is_upgrade() {
            b"Connection: Upgrade, close\r\n\r\n"
        } else {
            b"Connection: close\r\n\r\n"
        });
        head
    }

    fn header_values(&self, name: &'static str) -> impl Iterator<Item = &[u8]> {
        let fields = self.fields.iter();
        fields.filter_map(move |(key, value)| key.eq_ignore_ascii_case(name).then_some(&**value))
    }

    fn is_upgrade(&self) -> bool {
        self.header_values("connection")
            .flat_map(|value| value.split(|byte| *byte == b','))
            .any(|token| token.trim_ascii().eq_ignore_ascii_case(b"upgrade"))
    }
}

/// Hop-by-hop header fields.
const HOP_BY_HOP: &[&str] = &["connection", "keep-alive", "proxy-connection"];

/// Returns the path of a request target, which may be an absolute URL.
fn target_path(target: &str) -> &str {
    let target = match target.split_once("://") {
        Some((_, rest)) if !target.starts_with('/') => {
            rest.find('/').and_then(|at| rest.get(at..)).unwrap_or("/")
        }
        _ => target,
    };
    target.split('?').next().unwrap_or(target)
}

impl fmt::Display for RequestHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(text: &str) -> RequestHead {
        RequestHead::parse(text.as_bytes()).unwrap().unwrap()
    }

    #[test]
    fn all_but_hop_by_hop_headers_are_forwarded_unchanged() {
        let head = head(
            "POST /v1.41/build?t=a%20b HTTP/1.1\r\nHost: docker\r\nX-REGISTRY-Config: e30=\r\n\
             connection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n4\r\nbody",
        );
        let sent = String::from_utf8(head.encode_for_engine()).unwrap();
        assert_eq!(
            sent,
            "POST /v1.41/build?t=a%20b HTTP/1.1\r\nHost: docker\r\nX-REGISTRY-Config: e30=\r\n\
             Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n"
        );
        assert_eq!(head.path(), "/v1.41/build");
        assert_eq!(head.method, "POST");
    }

    #[test]
    fn http_1_0_client_keeps_its_version() {
        let sent = head("GET /images/json HTTP/1.0\r\n\r\n").encode_for_engine();
        assert!(sent.starts_with(b"GET /images/json HTTP/1.0\r\n"));
    }

    #[test]
    fn upgrade_headers_are_preserved() {
        let head = head(
            "POST /exec/1/start HTTP/1.1\r\nConnection: keep-alive, Upgrade\r\nUpgrade: tcp\r\n\r\n",
        );
        let sent = String::from_utf8(head.encode_for_engine()).unwrap();
        assert!(sent.ends_with("Upgrade: tcp\r\nConnection: Upgrade, close\r\n\r\n"));
    }

    #[test]
    fn connection_is_reused_only_after_a_plain_request() {
        let plain = |fields: &str| head(&format!("GET /info {fields}\r\n\r\n")).fixed_body_length();
        assert_eq!(plain("HTTP/1.1"), Some(0));
        assert_eq!(plain("HTTP/1.1\r\nContent-Length: 12"), Some(12));
        assert_eq!(plain("HTTP/1.1\r\nconnection: Keep-Alive"), Some(0));
        for other in [
            "HTTP/1.0",
            "HTTP/1.1\r\nConnection: close",
            "HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: tcp",
            "HTTP/1.1\r\nTransfer-Encoding: chunked",
            "HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 1",
            "HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2",
            "HTTP/1.1\r\nContent-Length: +1",
            "HTTP/1.1\r\nContent-Length: 99999999999999999999999",
        ] {
            assert_eq!(plain(other), None, "{other}");
        }
    }

    #[test]
    fn head_may_be_fragmented_but_must_be_valid() {
        let whole = b"GET /info HTTP/1.1\r\nHost: d\r\n\r\n";
        for end in 0..whole.len() {
            assert_eq!(RequestHead::parse(&whole[..end]), Ok(None), "{end}");
        }
        assert_eq!(
            RequestHead::parse(whole).unwrap().unwrap().length,
            whole.len()
        );
        for bad in [
            "GET\0/ HTTP/1.1\r\n\r\n",
            "PRI * HTTP/2.0\r\n\r\n",
            "{}\r\n\r\n",
        ] {
            assert_eq!(
                RequestHead::parse(bad.as_bytes()),
                Err(MalformedRequest),
                "{bad:?}"
            );
        }
    }

    #[test]
    fn fragmented_head_is_parsed_only_a_few_times() {
        let long = format!("GET / HTTP/1.1\r\nA: {}\r\n\r\n", "x".repeat(1_000));
        for text in [long, "\r\n".repeat(500), "a: b\r\n".repeat(150)] {
            let mut partial = RequestHeadParser::default();
            let ends = 1..=text.len();
            let parsed = ends.filter(|end| partial.should_parse(&text.as_bytes()[..*end]));
            assert!(parsed.count() <= 12, "{text:?}");
        }
    }

    #[test]
    fn fragmented_head_ends_at_the_right_byte() {
        for text in [
            "GET /info HTTP/1.1\r\nHost: d\r\n\r\n",
            "\r\n\n\r\nGET /info HTTP/1.1\nHost: d\n\r\n",
            "GET /info HTTP/1.0\n\n",
        ] {
            let whole = RequestHead::parse(text.as_bytes()).unwrap().unwrap();
            let next = format!("{text}GET / HTTP/1.1\r\n\r\n");
            for size in 1..next.len() {
                let mut partial = RequestHeadParser::default();
                let mut ends = (size..next.len() + size).step_by(size);
                let found = ends.find_map(|end| {
                    let bytes = &next.as_bytes()[..end.min(next.len())];
                    partial.parse(bytes).unwrap()
                });
                assert_eq!(found.as_ref(), Some(&whole), "{size}: {text:?}");
            }
        }
        let malformed = RequestHeadParser::default().parse(b"\x16\x03\x01");
        assert_eq!(
            malformed,
            Err(MalformedRequest),
            "no empty line is waited for"
        );
    }

    #[test]
    fn request_target_may_be_in_absolute_form() {
        assert_eq!(target_path("http://docker/v1.41/nodes?x=1"), "/v1.41/nodes");
        assert_eq!(target_path("http://docker"), "/");
        assert_eq!(
            target_path("/images/http://x/json"),
            "/images/http://x/json"
        );
    }
}
