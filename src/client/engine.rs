//! Client of this host's Docker Engine, for the few requests that Skep sends itself.

use std::path::{Path, PathBuf};
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response};
use skep_proto::engine_socket::resolve_engine_socket;
use skep_proto::http1::send_request;
use skep_proto::platform::UnixStream;
use skep_proto::{Error, Result};

/// Timeout for a request of Skep's own.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a request that creates or changes something; long, because the engine may be busy.
const ACT_TIMEOUT: Duration = Duration::from_mins(2);
/// Maximum size of a response to Skep's own requests, bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The engine, addressed by its Unix socket.
#[derive(Debug, Clone)]
pub struct Engine {
    socket: PathBuf,
    /// Only requests that read what everybody may know are sent.
    is_guarded: bool,
}

impl Engine {
    pub fn from_socket(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            is_guarded: false,
        }
    }

    /// Returns the engine for a client that may not control this host.
    pub fn for_unprivileged_client(mut self) -> Self {
        self.is_guarded = true;
        self
    }

    /// Opens a new connection, for one request of a client that may control this host.
    pub async fn connect(&self) -> Result<UnixStream> {
        if self.is_guarded {
            Err(admin_only_error())
        } else {
            self.open_connection().await
        }
    }

    async fn open_connection(&self) -> Result<UnixStream> {
        UnixStream::connect(resolve_engine_socket(&self.socket))
            .await
            .map_err(|error| {
                Error::unavailable(format!(
                    "this host's Docker Engine cannot be reached at unix://{}: {error}",
                    self.socket.display()
                ))
                .hint(
                    "is Docker running? start it with systemctl start docker, or set its address \
                     with skep daemon --engine",
                )
            })
    }

    /// Sends a request without a body.
    pub async fn send_without_body(&self, method: Method, target: &str) -> Result<Response<Bytes>> {
        self.send_json(method, target, Bytes::new()).await
    }

    /// Sends a request with a JSON body.
    pub async fn send_json(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        with_timeout(ANSWER_TIMEOUT, self.send_buffered(method, target, body)).await
    }

    /// Sends a request that may take long, such as creating a container.
    pub async fn send_long_running(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        with_timeout(ACT_TIMEOUT, self.send_buffered(method, target, body)).await
    }

    async fn send_buffered(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>> {
        let (parts, response) = self.start_request(method, target, body).await?.into_parts();
        let response = Limited::new(response, ANSWER_BYTES_MAX).collect().await;
        let response = response.map_err(|e| connection_error(&e))?.to_bytes();
        Ok(Response::from_parts(parts, response))
    }

    /// Sends a GET whose response may be endless.
    pub async fn get_streaming(&self, target: &str) -> Result<Response<Incoming>> {
        with_timeout(
            ANSWER_TIMEOUT,
            self.start_request(Method::GET, target, Bytes::new()),
        )
        .await
    }

    async fn start_request(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>> {
        if self.is_guarded && !is_unprivileged_request(&method, target) {
            return Err(admin_only_error());
        }
        let stream = self.open_connection().await?;
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header(hyper::header::HOST, "docker")
            .header(hyper::header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|e| Error::internal(format!("invalid request target {target}: {e}")))?;
        send_request(stream, request)
            .await
            .map_err(|e| connection_error(&e))
    }
}

fn admin_only_error() -> Error {
    Error::permission(
        "only administrators can access this host's own containers, images, volumes and networks: \
         access to the engine gives full control of the host",
    )
    .hint("use the docker service, node, stack, secret and config commands to work with the swarm")
}

/// Whether the request only reads the engine's version, settings, events or networks.
fn is_unprivileged_request(method: &Method, target: &str) -> bool {
    let path = target.split('?').next().unwrap_or(target);
    let (_, path) = split_api_version(path);
    let first = path.split('/').next().unwrap_or(path);
    [Method::GET, Method::HEAD].contains(method)
        && !path.contains("..")
        && ["_ping", "version", "info", "events", "networks"].contains(&first)
}

async fn with_timeout<T>(limit: Duration, answer: impl Future<Output = Result<T>>) -> Result<T> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => answer,
        Err(_) => Err(Error::unavailable(format!(
            "this host's Docker Engine did not respond within {limit:?}"
        ))),
    }
}

fn connection_error(error: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!(
        "lost the connection to this host's Docker Engine: {error}"
    ))
}

/// Splits the API version off a path; the rest has no leading slash.
pub fn split_api_version(path: &str) -> (Option<&str>, &str) {
    let path = path.strip_prefix('/').unwrap_or(path);
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    match first.strip_prefix('v') {
        Some(version)
            if !version.is_empty() && version.chars().all(|c| c.is_ascii_digit() || c == '.') =>
        {
            (Some(version), rest)
        }
        _ => (None, path),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::Code;

    use super::*;

    #[tokio::test]
    async fn guarded_engine_allows_only_public_reads() {
        let engine = Engine::from_socket(Path::new("/nowhere.sock")).for_unprivileged_client();
        let code = async |method: Method, target: &str| {
            engine
                .send_without_body(method, target)
                .await
                .unwrap_err()
                .code()
        };
        for target in ["/_ping", "/v1.44/info?x=1", "/networks/host", "/events"] {
            assert_eq!(
                code(Method::GET, target).await,
                Code::Unavailable,
                "{target}"
            );
            assert_eq!(
                code(Method::POST, target).await,
                Code::Permission,
                "{target}"
            );
        }
        for target in [
            "/containers/json",
            "/v1.44/images/x/json",
            "/volumes",
            "/info/../x",
        ] {
            assert_eq!(
                code(Method::GET, target).await,
                Code::Permission,
                "{target}"
            );
        }
        assert_eq!(engine.connect().await.unwrap_err().code(), Code::Permission);
    }

    #[tokio::test]
    async fn missing_engine_is_reported() {
        let engine = Engine::from_socket(Path::new("/nonexistent/docker.sock"));
        let error = engine
            .send_without_body(Method::GET, "/version")
            .await
            .unwrap_err();
        assert!(
            error.message.contains("/nonexistent/docker.sock"),
            "{error}"
        );
    }
}
