//! Reads and parses JSON request bodies.

use std::time::Duration;

use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::StatusCode;
use hyper::body::Bytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use skep_compose::import::read::strip_nulls;

use super::case_insensitive::CaseInsensitive;
use super::error::ApiError;
use super::field_versions;
use super::version::Version;
use crate::json::ServiceSpec;

/// Maximum body size, bytes: a config of Swarm's maximum size in base64, with a margin.
const BYTES_MAX: usize = 4 << 20;

/// Maximum bytes read and discarded of an oversized body, so that its sender gets the error.
const DROPPED_BYTES_MAX: usize = 64 << 20;

/// Timeout for the next chunk of a request's body.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

/// Body of a request, buffered or still arriving.
pub(super) type RequestBody = UnsyncBoxBody<Bytes, hyper::Error>;

/// Parses a request's body.
pub(super) async fn read_json<T: DeserializeOwned>(body: RequestBody) -> Result<T, ApiError> {
    parse(&read_to_end(body).await?)
}

/// Parses a service spec, without the fields that API `version` does not have.
pub(super) async fn read_service_spec(
    body: RequestBody,
    version: Version,
) -> Result<ServiceSpec, ApiError> {
    let mut value = parse_object(&read_to_end(body).await?)?;
    field_versions::strip_newer_fields(&mut value, version);
    ServiceSpec::deserialize(CaseInsensitive(value)).map_err(|e| invalid_json_error(&e))
}

/// Reads the complete body.
pub(super) async fn read_to_end(mut body: RequestBody) -> Result<Vec<u8>, ApiError> {
    let mut bytes = Vec::new();
    let mut length = 0_usize;
    loop {
        let frame = tokio::time::timeout(CHUNK_TIMEOUT, body.frame()).await;
        let frame = frame.map_err(|_| {
            let text = format!("timed out reading the request body: no data for {CHUNK_TIMEOUT:?}");
            ApiError::new(StatusCode::REQUEST_TIMEOUT, text)
        })?;
        let Some(frame) = frame else { break };
        let frame = frame
            .map_err(|e| ApiError::bad_request(format!("the request body ended early: {e}")))?;
        let data = frame.into_data().unwrap_or_default();
        length = length.saturating_add(data.len());
        if length <= BYTES_MAX {
            bytes.extend_from_slice(&data);
        } else if length > DROPPED_BYTES_MAX {
            break;
        }
    }
    if length > BYTES_MAX {
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            format!("the request is larger than {BYTES_MAX} bytes"),
        ));
    }
    Ok(bytes)
}

/// Parses a JSON object as Go does, and so Docker: null means absent, and field names are
/// case-insensitive.
pub(super) fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ApiError> {
    T::deserialize(CaseInsensitive(parse_object(bytes)?)).map_err(|e| invalid_json_error(&e))
}

fn invalid_json_error(error: &serde_json::Error) -> ApiError {
    ApiError::bad_request(format!("invalid JSON: {error}"))
}

fn parse_object(bytes: &[u8]) -> Result<Value, ApiError> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(ApiError::bad_request("got EOF while reading request body"));
    }
    let mut value: Value = serde_json::from_slice(bytes).map_err(|e| invalid_json_error(&e))?;
    if !value.is_object() {
        return Err(ApiError::bad_request(
            "invalid JSON: the body is not an object",
        ));
    }
    strip_nulls(&mut value);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_is_treated_as_absent() {
        let with = br#"{"Name":"a","Labels":null,"Mode":{"Replicated":null},"TaskTemplate":
            {"ContainerSpec":{"Image":"i","Env":null},"Networks":null}}"#;
        let without = br#"{"Name":"a","TaskTemplate":{"ContainerSpec":{"Image":"i"}}}"#;
        let read = |bytes: &[u8]| parse::<ServiceSpec>(bytes).unwrap();
        assert_eq!(read(with), read(without));
    }

    #[test]
    fn invalid_json_is_rejected() {
        let refused = |bytes: &[u8]| parse::<ServiceSpec>(bytes).unwrap_err();
        let empty = refused(b"");
        assert_eq!(empty.message, "got EOF while reading request body");
        for bad in ["{", "{\"Name\":1}", "[]"] {
            assert_eq!(refused(bad.as_bytes()).status.as_u16(), 400, "{bad}");
        }
    }
}
