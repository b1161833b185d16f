//! HTTP responses, each with the headers that keep other sites out of the page.

use futures_util::Stream;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;
use skep_client::body::{Body, full_body, streaming_body};
use skep_proto::{Code, Error};

use super::snapshot;

pub(super) type HttpResponse = Response<Body>;

/// Security headers: no external content, no inline scripts, no framing by other sites.
const HEADERS: &[(&str, &str)] = &[
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
];

fn build_response(status: StatusCode, kind: &'static str, body: Body) -> HttpResponse {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    for (name, value) in HEADERS {
        headers.insert(*name, HeaderValue::from_static(value));
    }
    response
}

/// Returns a complete response.
pub(super) fn bytes_response(kind: &'static str, body: impl Into<Bytes>) -> HttpResponse {
    build_response(StatusCode::OK, kind, full_body(body))
}

/// Returns a streamed response with backpressure: the browser's reading sets the pace.
pub(super) fn streaming_response(
    kind: &'static str,
    chunks: impl Stream<Item = Bytes> + Send + 'static,
) -> HttpResponse {
    build_response(StatusCode::OK, kind, streaming_body(chunks))
}

/// Returns a response of JSON values, one a line.
pub(super) fn json_lines_response(
    chunks: impl Stream<Item = Bytes> + Send + 'static,
) -> HttpResponse {
    streaming_response("application/x-ndjson", chunks)
}

/// Writes a JSON value and the end of its line.
pub(super) fn encode_json_line(value: &impl Serialize) -> Bytes {
    let mut text = snapshot::to_json(value);
    text.push('\n');
    text.into()
}

pub(super) fn json_response(value: &impl Serialize) -> HttpResponse {
    bytes_response("application/json", snapshot::to_json(value))
}

/// Returns the response for an error, with what to do next.
pub(super) fn error_response(error: &Error) -> HttpResponse {
    let status = match error.code() {
        Code::Permission => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::OutOfSequence | Code::Precondition | Code::Exists => StatusCode::CONFLICT,
        Code::Unavailable | Code::NotManager | Code::Exhausted => StatusCode::SERVICE_UNAVAILABLE,
        Code::Timeout => StatusCode::GATEWAY_TIMEOUT,
        Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        Code::Invalid | Code::Ambiguous | Code::Unsupported => StatusCode::BAD_REQUEST,
    };
    let mut response = json_response(&error_json(error));
    *response.status_mut() = status;
    response
}

/// Returns an error as JSON for the page.
pub(super) fn error_json(error: &Error) -> serde_json::Value {
    serde_json::json!({ "message": error.to_string(), "hint": error.hint })
}
