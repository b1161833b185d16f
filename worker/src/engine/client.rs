//! Connection to a Docker Engine: opened on demand, reopened after the engine went away, and
//! with a timeout on every call.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, ContainerSummary, SystemInfo};
use bollard::query_parameters::ListContainersOptions;
use bollard::{API_DEFAULT_VERSION, Docker};
use skep_proto::engine_socket::resolve_engine_socket;
use skep_proto::error::root_cause;
use tokio::sync::Mutex;

use super::ASK_TIMEOUT;
use super::settings::Settings;
use crate::runtime::{Result, RuntimeError};

/// Bollard's own timeout for response headers, in seconds. Ours are shorter, except for stops
/// with a long grace period.
const HEAD_TIMEOUT_S: u64 = 24 * 3600;
/// Timeout for connecting and negotiating the API version.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for responses to requests that do not go through bollard: for all of a short one, and for the
/// head of others.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Address of an engine, with the cached client while it is reachable.
#[derive(Debug)]
pub struct Client {
    socket: String,
    settings: Mutex<Option<Arc<Settings>>>,
    /// The client, and the path that it connects to.
    docker: Mutex<Option<(PathBuf, Docker)>>,
    connect_timeout: Duration,
    pub(super) answer_timeout: Duration,
}

impl Client {
    /// Creates a client for `socket`: `unix:///run/docker.sock`, or a path.
    pub fn new(socket: &str) -> Self {
        let socket = if socket.contains("://") {
            socket.to_owned()
        } else {
            format!("unix://{socket}")
        };
        Self {
            socket,
            docker: Mutex::new(None),
            settings: Mutex::new(None),
            connect_timeout: CONNECT_TIMEOUT,
            answer_timeout: ANSWER_TIMEOUT,
        }
    }

    /// Creates a client that gives up after a moment.
    #[cfg(test)]
    pub(super) fn with_short_timeouts(socket: &Path) -> Self {
        Self {
            connect_timeout: Duration::from_millis(300),
            answer_timeout: Duration::from_millis(300),
            ..Self::new(&socket.to_string_lossy())
        }
    }

    /// Returns the engine's name for messages: `Docker Engine on unix:///run/docker.sock`.
    pub fn name(&self) -> String {
        format!("Docker Engine on {}", self.socket)
    }

    /// Returns the configured path of the engine's socket.
    pub fn socket_path(&self) -> &Path {
        Path::new(self.socket.trim_start_matches("unix://"))
    }

    /// Returns the client, which uses the engine's API version.
    pub async fn docker(&self) -> Result<Docker> {
        // The timeout includes the lock: while the engine is silent, callers would otherwise wait for
        // the timeouts of all those before them.
        self.with_timeout(self.connect_timeout, async {
            let mut kept = self.docker.lock().await;
            let path = resolve_engine_socket(self.socket_path());
            if let Some((_, docker)) = kept.as_ref().filter(|(known, _)| *known == path) {
                return Ok(docker.clone());
            }
            let socket = path.to_string_lossy().into_owned();
            let docker = Docker::connect_with_unix(&socket, HEAD_TIMEOUT_S, API_DEFAULT_VERSION)
                .map_err(|e| self.convert_error(e))?;
            let docker = docker.negotiate_version().await;
            let docker = docker.map_err(|e| self.convert_error(e))?;
            *kept = Some((path, docker.clone()));
            Ok(docker)
        })
        .await
    }

    /// Returns the engine's settings, which are read once per connection.
    pub(crate) async fn settings(&self) -> Result<Arc<Settings>> {
        self.with_timeout(ASK_TIMEOUT, async {
            let mut kept = self.settings.lock().await;
            if let Some(settings) = kept.as_ref() {
                return Ok(settings.clone());
            }
            let info = self.docker().await?.info().await;
            let settings = Settings::from(info.map_err(|e| self.convert_error(e))?);
            Ok(kept.insert(Arc::new(settings)).clone())
        })
        .await
    }

    /// Waits for an answer of the engine, for `deadline` at most.
    pub(super) async fn with_timeout<T>(
        &self,
        deadline: Duration,
        answer: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let answer = tokio::time::timeout(deadline, answer).await;
        answer.unwrap_or_else(|_| {
            let (name, waited) = (self.name(), deadline.as_secs());
            Err(RuntimeError::Unavailable(format!(
                "the {name} is not responding (waited {waited} s)"
            )))
        })
    }

    /// Drops the cached client, because the engine may come back with another version or other
    /// settings.
    pub async fn reset_connection(&self) {
        *self.docker.lock().await = None;
        *self.settings.lock().await = None;
    }

    /// Makes one call to the engine, with `deadline` as its timeout.
    pub async fn call_with_timeout<T, F, Fut>(&self, deadline: Duration, call: F) -> Result<T>
    where
        F: FnOnce(Docker) -> Fut,
        Fut: Future<Output = Result<T, bollard::errors::Error>>,
    {
        let docker = self.docker().await?;
        self.with_timeout(deadline, async {
            call(docker).await.map_err(|e| self.convert_error(e))
        })
        .await
    }

    /// Returns the negotiated version of the engine's API.
    pub(crate) async fn api_version(&self) -> Result<(usize, usize)> {
        let version = self.docker().await?.client_version();
        Ok((version.major_version, version.minor_version))
    }

    /// Returns the engine's description of itself.
    pub async fn info(&self, deadline: Duration) -> Result<SystemInfo> {
        let ask = |docker: Docker| async move { docker.info().await };
        self.call_with_timeout(deadline, ask).await
    }

    /// Lists the containers that `options` select.
    pub async fn list_containers(
        &self,
        deadline: Duration,
        options: ListContainersOptions,
    ) -> Result<Vec<ContainerSummary>> {
        let ask = |docker: Docker| async move { docker.list_containers(Some(options)).await };
        self.call_with_timeout(deadline, ask).await
    }

    /// Returns the engine's description of the container with this name or id.
    pub async fn inspect_container(&self, container: &str) -> Result<ContainerInspectResponse> {
        let ask = |docker: Docker| async move { docker.inspect_container(container, None).await };
        self.call_with_timeout(ASK_TIMEOUT, ask).await
    }

    /// Converts an engine's error to its meaning for a task.
    pub fn convert_error(&self, error: bollard::errors::Error) -> RuntimeError {
        use bollard::errors::Error;
        let name = self.name();
        match error {
            Error::DockerResponseServerError {
                status_code,
                message,
            } => self.status_error(status_code, message.trim().to_owned()),
            Error::SocketNotFoundError(_) => RuntimeError::Unavailable(format!(
                "cannot find the {name}: start it, or specify its socket"
            )),
            Error::DockerStreamError { error } => RuntimeError::Refused(error),
            // The response cannot be parsed, and a retry would return the same one.
            Error::JsonDataError { message, .. } => {
                RuntimeError::Refused(format!("the {name} sent an unexpected response: {message}"))
            }
            other => self.transport_error(&root_cause(&other)),
        }
    }

    pub(super) fn status_error(&self, status: u16, message: String) -> RuntimeError {
        let name = self.name();
        let is_shutdown = ["shutting down", "context canceled", "transport is closing"]
            .iter()
            .any(|sign| message.contains(sign));
        match status {
            404 if message.contains("No such image") || message.contains("no such image") => {
                RuntimeError::NoSuchImage(message)
            }
            404 if message.contains("container") => RuntimeError::NotFound(message),
            409 => RuntimeError::Conflict(message),
            503 => RuntimeError::Unavailable(format!("the {name} is not ready: {message}")),
            // The engine is shutting down or starting.
            500 if is_shutdown => {
                RuntimeError::Unavailable(format!("the {name} is shutting down: {message}"))
            }
            _ => RuntimeError::Refused(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_errors_are_classified_by_status_and_message() {
        let client = Client::new("/run/d.sock");
        let kinds = [
            (404, "No such image: nginx:1", "image"),
            (404, "No such container: web.1.t", "missing"),
            (
                409,
                "Conflict. The container name \"/x\" is already in use",
                "conflict",
            ),
            (503, "starting", "unavailable"),
            (
                500,
                "driver failed programming external connectivity",
                "refused",
            ),
            (400, "invalid mount config", "refused"),
        ];
        for (status, message, kind) in kinds {
            let got = match client.status_error(status, message.to_owned()) {
                RuntimeError::NoSuchImage(_) => "image",
                RuntimeError::NotFound(_) => "missing",
                RuntimeError::Conflict(_) => "conflict",
                RuntimeError::Unavailable(_) => "unavailable",
                RuntimeError::Refused(_) => "refused",
            };
            assert_eq!(got, kind, "{status} {message}");
        }
    }

    #[tokio::test]
    async fn missing_engine_is_reported_as_unavailable() {
        let folder = tempfile::tempdir().unwrap();
        let client = Client::new(folder.path().join("none.sock").to_str().unwrap());
        let error = client.docker().await.unwrap_err();
        assert!(
            matches!(&error, RuntimeError::Unavailable(m) if m.contains("none.sock")),
            "{error:?}"
        );
    }

    #[tokio::test]
    async fn callers_of_a_silent_engine_do_not_wait_for_each_other() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("silent.sock");
        // The kernel accepts connections, and nobody answers them.
        let _silent = tokio::net::UnixListener::bind(&path).unwrap();
        let client = Client::with_short_timeouts(&path);
        let callers = futures_util::future::join_all((0..100).map(|_| client.docker()));
        let answers = tokio::time::timeout(Duration::from_secs(15), callers).await;
        for answer in answers.expect("they give up together") {
            let error = answer.unwrap_err();
            assert!(
                matches!(&error, RuntimeError::Unavailable(m) if m.contains("is not responding")),
                "{error:?}"
            );
        }
    }
}
