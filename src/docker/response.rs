//! HTTP responses in the Docker Engine's format.

use std::convert::Infallible;

use futures_util::{Stream, StreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde::Serialize;

use super::error::ApiError;
use super::version::NEWEST;

/// HTTP response, complete or streamed.
pub(super) type ApiResponse = Response<Body>;

/// Response body; see [`whole`] and [`stream`].
pub(crate) type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Returns a buffered body, as opposed to a stream.
pub(crate) fn whole(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).boxed_unsync()
}

/// Returns a streamed body with backpressure: a chunk is polled when the client has taken the last.
pub(crate) fn stream(pieces: impl Stream<Item = Bytes> + Send + 'static) -> Body {
    StreamBody::new(pieces.map(|piece| Ok(Frame::data(piece)))).boxed_unsync()
}

/// Response, or the error to answer with.
pub(super) type ApiResult = Result<ApiResponse, ApiError>;

/// Returns a JSON response that ends with a newline, as Go's encoder writes it.
pub(super) fn json<T: Serialize>(status: StatusCode, value: &T) -> ApiResult {
    let mut body = serde_json::to_vec(value).map_err(|e| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("cannot serialise the response as JSON: {e}"),
        )
    })?;
    body.push(b'\n');
    let mut response = Response::new(whole(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Returns a response without a body.
pub(super) fn empty(status: StatusCode) -> ApiResponse {
    let mut response = Response::new(whole(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// Returns the error response `{"message": …}`.
pub(super) fn error_response(error: &ApiError) -> ApiResponse {
    let body = serde_json::json!({ "message": error.message });
    json(error.status, &body).unwrap_or_else(|_| empty(error.status))
}

/// Returns the response to send, with the headers that Docker adds to every one.
pub(super) fn finish(result: ApiResult) -> ApiResponse {
    let mut response = result.unwrap_or_else(|error| error_response(&error));
    let headers = response.headers_mut();
    let mut add = |name: &'static str, value: &str| {
        if !headers.contains_key(name)
            && let Ok(value) = HeaderValue::from_str(value)
        {
            headers.insert(name, value);
        }
    };
    add("api-version", &NEWEST.to_string());
    add("docker-experimental", "false");
    add("ostype", "linux");
    add(
        "server",
        concat!("Skep/", env!("CARGO_PKG_VERSION"), " (linux)"),
    );
    response
}
