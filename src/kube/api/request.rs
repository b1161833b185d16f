//! Requests with their parameters and body.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::header::{ACCEPT, CONTENT_TYPE, EXPECT, HeaderMap};
use hyper::{Method, Request};
use serde_json::Value;
use tokio::time::timeout;

use crate::failure::StatusError;
use crate::json::items_at;
use crate::kinds::Kind;
use crate::{DEPTH_MAX, is_within_depth, wire};

/// Maximum size of a body, bytes, as in Kubernetes.
pub(super) const BODY_BYTES_MAX: usize = 3 << 20;
/// Timeout for a whole body, as in Kubernetes for a whole request.
const BODY_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum parts of a YAML body that its aliases repeat: aliases of aliases would make a small one huge.
const ALIASED_MAX: usize = 20_000;
/// Of a body that is refused, how much is read nevertheless, and for how long: most clients read the
/// answer only when they have sent everything.
const REFUSED_BYTES_MAX: usize = 16 << 20;
const REFUSED_TIMEOUT: Duration = Duration::from_secs(5);

/// Object or collection that a request is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequestTarget {
    pub kind: &'static Kind,
    /// Empty: all namespaces, or a kind without namespaces.
    pub space: String,
    /// Empty: the whole collection.
    pub name: String,
}

impl RequestTarget {
    pub fn not_found_error(&self) -> StatusError {
        StatusError::not_found(self.kind, &self.name)
    }

    pub fn conflict_error(&self) -> StatusError {
        StatusError::conflict(self.kind, &self.name)
    }

    /// Returns the error about a field.
    pub fn invalid_field_error(&self, field: &str, why: &str) -> StatusError {
        StatusError::invalid(self.kind, &self.name, field, why)
    }
}

/// A complete request.
#[derive(Debug, Clone)]
pub(super) struct ApiRequest {
    pub method: Method,
    pub path: String,
    query: Vec<(String, String)>,
    headers: HeaderMap,
    body: Vec<u8>,
}

impl ApiRequest {
    /// Reads the request with its body.
    pub async fn read(request: Request<Incoming>) -> Result<Self, StatusError> {
        let (head, body) = request.into_parts();
        // Such a client sends the body only if it is asked for it.
        let expects_continue = head.headers.contains_key(EXPECT);
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let call = Self {
            method: head.method,
            path: head.uri.path().to_owned(),
            query: query.into_owned().collect(),
            headers: head.headers,
            body: read_body(body, expects_continue).await?,
        };
        call.check_write_options()?;
        Ok(call)
    }

    /// Refuses options that nobody knows: with a misspelt dry run, a client would write.
    fn check_write_options(&self) -> Result<(), StatusError> {
        for (name, known) in [
            ("dryRun", &["All"][..]),
            ("fieldValidation", &["Ignore", "Strict", "Warn"]),
        ] {
            let given = self.query.iter().filter(|(key, _)| key == name);
            check_option_values(name, given.map(|(_, value)| value.as_str()), known)?;
        }
        Ok(())
    }

    /// Returns a request that creates the object in `body`.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn for_create(body: &[u8]) -> Self {
        let media = hyper::header::HeaderValue::from_static("application/yaml");
        Self {
            method: Method::POST,
            path: String::new(),
            query: Vec::new(),
            headers: HeaderMap::from_iter([(CONTENT_TYPE, media)]),
            body: body.to_vec(),
        }
    }

    /// Returns the request with another header field.
    #[cfg(test)]
    pub fn with(mut self, name: hyper::header::HeaderName, value: &'static str) -> Self {
        let value = hyper::header::HeaderValue::from_static(value);
        self.headers.insert(name, value);
        self
    }

    /// Returns a request that patches an object; its patch is of this media type.
    #[cfg(any(test, feature = "fuzzing"))]
    pub fn for_patch(media: &'static str) -> Self {
        let media = hyper::header::HeaderValue::from_static(media);
        Self {
            method: Method::PATCH,
            path: String::new(),
            query: vec![("fieldManager".to_owned(), "tests".to_owned())],
            headers: HeaderMap::from_iter([(CONTENT_TYPE, media)]),
            body: Vec::new(),
        }
    }

    /// Whether the body is in protobuf.
    pub fn is_protobuf(&self) -> bool {
        self.body.starts_with(wire::MAGIC)
    }

    /// Returns the first value of a parameter, or an empty text.
    pub fn query_param(&self, name: &str) -> &str {
        let found = self.query.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    /// Returns all values of a parameter.
    pub fn query_param_values(&self, name: &str) -> Vec<String> {
        let found = self.query.iter().filter(|(key, _)| key == name);
        found.map(|(_, value)| value.clone()).collect()
    }

    /// Whether a parameter is set and not false.
    pub fn bool_param(&self, name: &str) -> bool {
        !["", "0", "false"].contains(&self.query_param(name))
    }

    /// Parses a parameter that is a number; `None` if it is absent.
    pub fn integer_param(&self, name: &str) -> Result<Option<u64>, StatusError> {
        match self.query_param(name) {
            "" => Ok(None),
            text => text.parse().map(Some).map_err(|_| {
                StatusError::bad_request(format!(
                    "{name}: expected a non-negative integer, got {text:?}"
                ))
            }),
        }
    }

    /// Whether the write is a dry run.
    pub fn is_dry_run(&self) -> bool {
        self.query_param("dryRun") == "All"
    }

    /// Whether the write is a dry run by its parameters or by the `DeleteOptions` in its body.
    pub fn is_dry_run_in_query_or_body(&self, options: &Value) -> Result<bool, StatusError> {
        let given = items_at(options, "/dryRun").as_slice();
        let texts = given.iter().map(|value| value.as_str().unwrap_or_default());
        check_option_values("dryRun", texts, &["All"])?;
        Ok(self.is_dry_run() || !given.is_empty())
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    /// Returns the text of a header field; empty if there is none.
    pub fn header(&self, name: impl hyper::header::AsHeaderName) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// Returns the kubectl command that sends the request, such as `kubectl expose`.
    pub fn kubectl_command(&self) -> &str {
        self.header("kubectl-command")
    }

    /// Whether the client wants a table.
    pub fn wants_table(&self) -> bool {
        self.header(ACCEPT).contains("as=Table")
    }

    /// Returns the body's media type without its parameters.
    pub fn media_type(&self) -> &str {
        let media = self.header(CONTENT_TYPE);
        media.split(';').next().unwrap_or(media).trim()
    }

    /// Parses the body, which is JSON, protobuf or YAML. An empty one is null. It is refused if it is too
    /// deep, because what is stored of it could not be read again.
    pub fn body_object(&self) -> Result<Value, StatusError> {
        let object = self.parse_body()?;
        if is_within_depth(&object, DEPTH_MAX) {
            return Ok(object);
        }
        let message = format!("the request body is nested deeper than {DEPTH_MAX} levels");
        Err(StatusError::bad_request(message))
    }

    fn parse_body(&self) -> Result<Value, StatusError> {
        if self.body.is_empty() {
            return Ok(Value::Null);
        }
        let bad = |error: &dyn std::fmt::Display| {
            StatusError::bad_request(format!(
                "the body of the request was in an unknown format: {error}"
            ))
        };
        if self.is_protobuf() {
            return wire::decode(&self.body).map_err(|e| bad(&e));
        }
        if !self.media_type().contains("yaml") || self.body.starts_with(b"{") {
            return serde_json::from_slice(&self.body).map_err(|e| bad(&e));
        }
        let text = std::str::from_utf8(&self.body).map_err(|e| bad(&e))?;
        let options = serde_saphyr::options! {
            // Text that aliases repeat counts each time: a short body could fill the memory otherwise.
            budget: serde_saphyr::budget! {
                max_total_scalar_bytes: BODY_BYTES_MAX,
                max_recorded_anchor_bytes: BODY_BYTES_MAX,
            },
            alias_limits: serde_saphyr::alias_limits! {
                max_total_replayed_events: ALIASED_MAX,
            },
        };
        serde_saphyr::from_str_with_options(text, options).map_err(|e| bad(&e))
    }
}

/// Refuses an option if one of its values is none of `known`.
pub(super) fn check_option_values<'a>(
    option: &str,
    mut values: impl Iterator<Item = &'a str>,
    known: &[&str],
) -> Result<(), StatusError> {
    let Some(other) = values.find(|value| !known.contains(value)) else {
        return Ok(());
    };
    let known: Vec<String> = known.iter().map(|value| format!("{value:?}")).collect();
    let known = known.join(", ");
    let message = format!("{option}: Unsupported value: {other:?}: supported values: {known}");
    Err(StatusError::new(422, "Invalid", message))
}

async fn read_body(mut body: Incoming, expects_continue: bool) -> Result<Vec<u8>, StatusError> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut bytes = Vec::new();
    if announced <= BODY_BYTES_MAX {
        let read = async {
            while let Some(frame) = body.frame().await {
                let frame = frame.map_err(|e| {
                    StatusError::bad_request(format!("failed to read the request body: {e}"))
                })?;
                bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
                if bytes.len() > BODY_BYTES_MAX {
                    return Ok(false);
                }
            }
            Ok::<_, StatusError>(true)
        };
        let is_complete = timeout(BODY_TIMEOUT, read).await.map_err(|_| {
            let message =
                format!("Timeout: the request body was not received within {BODY_TIMEOUT:?}");
            StatusError::new(504, "Timeout", message)
        })??;
        if is_complete {
            return Ok(bytes);
        }
    }
    if !expects_continue {
        tokio::spawn(discard_body(body));
    }
    Err(StatusError::too_large(BODY_BYTES_MAX))
}

/// Reads the beginning of a refused body while its client is answered.
async fn discard_body(mut body: Incoming) {
    let mut length = 0;
    let read = async {
        while length <= REFUSED_BYTES_MAX
            && let Some(Ok(frame)) = body.frame().await
        {
            length += frame.data_ref().map_or(0, |data| data.len());
        }
    };
    // Whoever still sends then loses the connection.
    let _ = timeout(REFUSED_TIMEOUT, read).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_that_is_too_deep_is_refused() {
        let nested = |levels| {
            [
                "{\"a\": ".repeat(levels),
                "1".to_owned(),
                "}".repeat(levels),
            ]
        };
        let read =
            |levels| ApiRequest::for_create(nested(levels).concat().as_bytes()).body_object();
        assert!(read(DEPTH_MAX).is_ok());
        let refused = read(DEPTH_MAX + 1).unwrap_err().message;
        assert!(refused.contains("nested deeper"), "{refused}");
    }

    #[test]
    fn alias_expansion_is_limited_to_the_body_size_limit() {
        let read = |aliases: usize| {
            let (text, aliases) = ("x".repeat(64 << 10), "*a, ".repeat(aliases));
            ApiRequest::for_create(format!("a: &a {text}\nb: [{aliases}]\n").as_bytes())
                .body_object()
        };
        assert!(read(40).is_ok());
        assert!(read(50).is_err());
    }
}
