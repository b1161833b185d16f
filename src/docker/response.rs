//! HTTP responses in the Docker Engine's format.

use hyper::body::Bytes;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HeaderValue, TRANSFER_ENCODING,
};
use hyper::{Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
pub(crate) use skep_client::body::{Body, full_body, streaming_body};

use super::error::ApiError;
use super::version::NEWEST;

/// HTTP response, complete or streamed.
pub(super) type ApiResponse = Response<Body>;

/// Response, or the error to answer with.
pub(super) type ApiResult = Result<ApiResponse, ApiError>;

/// Returns a JSON response that ends with a newline, as Go's encoder writes it.
pub(super) fn json_response<T: Serialize>(status: StatusCode, value: &T) -> ApiResult {
    let mut body = serde_json::to_vec(value)
        .map_err(|e| ApiError::internal(format!("cannot serialise the response as JSON: {e}")))?;
    body.push(b'\n');
    let mut response = Response::new(full_body(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Ok(response)
}

/// Returns a response without a body.
pub(super) fn empty_response(status: StatusCode) -> ApiResponse {
    let mut response = Response::new(full_body(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// Passes on the engine's response without its connection-specific headers.
pub(super) fn forward_response(response: Response<Bytes>) -> ApiResponse {
    let mut response = response.map(full_body);
    for name in [CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, DATE] {
        response.headers_mut().remove(name);
    }
    response
}

/// Parses the body of the engine's response.
pub(super) fn parse_engine_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|e| {
        let message = format!("this host's Docker Engine returned unexpected JSON: {e}");
        ApiError::new(StatusCode::BAD_GATEWAY, message)
    })
}

/// Returns the error response `{"message": …}`.
pub(super) fn error_response(error: &ApiError) -> ApiResponse {
    let body = serde_json::json!({ "message": error.message });
    json_response(error.status, &body).unwrap_or_else(|_| empty_response(error.status))
}

/// Returns the response to send, with the headers that Docker adds to every one.
pub(super) fn finalise_response(result: ApiResult) -> ApiResponse {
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
