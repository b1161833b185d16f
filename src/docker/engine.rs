//! Client of this host's Docker Engine. Most requests are relayed to it unchanged; Skep sends a few
//! of its own and combines the responses with the swarm's state.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use skep_proto::{Error, Result};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, copy_buf, split};
use tokio::net::UnixStream;

use super::version::split_version;
use crate::daemon::docker_socket::direct_path;

/// Timeout for a request of Skep's own.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a request that creates or changes something; long, because the engine may be busy.
const ACT_TIMEOUT: Duration = Duration::from_mins(2);
/// Maximum size of a response to Skep's own requests, bytes.
const ANSWER_BYTES_MAX: usize = 64 << 20;
/// Size of the relay buffer for each direction of a connection, bytes.
const BUFFER_BYTES: usize = 64 << 10;
/// How long a client may go on sending after the engine has closed its side.
const LINGER: Duration = Duration::from_secs(10);

/// The engine, addressed by its Unix socket.
#[derive(Debug, Clone)]
pub(crate) struct Engine {
    socket: PathBuf,
    /// Only requests that read what everybody may know are sent.
    is_guarded: bool,
}

impl Engine {
    pub fn at(socket: &Path) -> Self {
        Self {
            socket: socket.to_owned(),
            is_guarded: false,
        }
    }

    /// Returns the engine for a client that may not control this host.
    pub fn guarded(mut self) -> Self {
        self.is_guarded = true;
        self
    }

    /// Opens a new connection, for one request of a client that may control this host.
    pub async fn connect(&self) -> Result<UnixStream> {
        match self.is_guarded {
            true => Err(guarded()),
            false => self.open_connection().await,
        }
    }

    async fn open_connection(&self) -> Result<UnixStream> {
        UnixStream::connect(direct_path(&self.socket))
            .await
            .map_err(|error| {
                Error::unavailable(format!(
                    "this host's Docker Engine cannot be reached at unix://{}: {error}",
                    self.socket.display()
                ))
                .hint(
                    "is it running? start it with systemctl start docker, or set its address with \
                     skep daemon --engine",
                )
            })
    }

    /// Sends a request without a body.
    pub async fn ask(&self, method: Method, target: &str) -> Result<Response<Bytes>> {
        self.send(method, target, Bytes::new()).await
    }

    /// Sends a request with a JSON body.
    pub async fn send(&self, method: Method, target: &str, body: Bytes) -> Result<Response<Bytes>> {
        in_time(ANSWER_TIMEOUT, self.whole(method, target, body)).await
    }

    /// Sends a request that may take long, such as creating a container.
    pub async fn act(&self, method: Method, target: &str, body: Bytes) -> Result<Response<Bytes>> {
        in_time(ACT_TIMEOUT, self.whole(method, target, body)).await
    }

    async fn whole(&self, method: Method, target: &str, body: Bytes) -> Result<Response<Bytes>> {
        let (parts, response) = self.begin(method, target, body).await?.into_parts();
        let response = Limited::new(response, ANSWER_BYTES_MAX).collect().await;
        let response = response.map_err(|e| broke(&e))?.to_bytes();
        Ok(Response::from_parts(parts, response))
    }

    /// Sends a GET whose response may be endless.
    pub async fn open(&self, target: &str) -> Result<Response<Incoming>> {
        in_time(
            ANSWER_TIMEOUT,
            self.begin(Method::GET, target, Bytes::new()),
        )
        .await
    }

    async fn begin(&self, method: Method, target: &str, body: Bytes) -> Result<Response<Incoming>> {
        if self.is_guarded && !is_harmless(&method, target) {
            return Err(guarded());
        }
        let io = TokioIo::new(self.open_connection().await?);
        let (mut sender, connection) = hyper::client::conn::http1::handshake(io)
            .await
            .map_err(|e| broke(&e))?;
        let request = Request::builder()
            .method(method)
            .uri(target)
            .header(hyper::header::HOST, "docker")
            .header(hyper::header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(|e| Error::internal(format!("invalid request target {target}: {e}")))?;
        // The Tokio task ends with the response, or when the response is dropped.
        tokio::spawn(connection);
        sender.send_request(request).await.map_err(|e| broke(&e))
    }
}

fn guarded() -> Error {
    Error::permission(
        "only administrators can access this host's own containers, images, volumes and networks: \
         access to the engine gives full control of the host",
    )
    .hint("use the docker service, node, stack, secret and config commands to work with the swarm")
}

/// Whether the request only reads the engine's version, settings, events or networks.
fn is_harmless(method: &Method, target: &str) -> bool {
    let path = target.split('?').next().unwrap_or(target);
    let (_, path) = split_version(path);
    let first = path.split('/').next().unwrap_or(path);
    [Method::GET, Method::HEAD].contains(method)
        && !path.contains("..")
        && ["_ping", "version", "info", "events", "networks"].contains(&first)
}

async fn in_time<T>(limit: Duration, answer: impl Future<Output = Result<T>>) -> Result<T> {
    match tokio::time::timeout(limit, answer).await {
        Ok(answer) => answer,
        Err(_) => Err(Error::unavailable(format!(
            "this host's Docker Engine did not respond within {limit:?}"
        ))),
    }
}

fn broke(error: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!(
        "lost the connection to this host's Docker Engine: {error}"
    ))
}

/// Relays bytes in both directions until both are closed. Closing one direction is passed on as a
/// half-close and leaves the other one open. Backpressure applies: nothing is read that the other
/// side has no room for.
pub(super) async fn relay(
    client: impl AsyncRead + AsyncWrite,
    engine: UnixStream,
) -> io::Result<()> {
    let (from_client, mut to_client) = split(client);
    let (from_engine, mut to_engine) = engine.into_split();
    let up = async {
        let mut from = BufReader::with_capacity(BUFFER_BYTES, from_client);
        let copied = copy_buf(&mut from, &mut to_engine).await;
        let _ = to_engine.shutdown().await;
        copied
    };
    let down = async {
        let mut from = BufReader::with_capacity(BUFFER_BYTES, from_engine);
        let copied = copy_buf(&mut from, &mut to_client).await;
        let _ = to_client.shutdown().await;
        copied
    };
    let (mut up, mut down) = (pin!(up), pin!(down));
    tokio::select! {
        // An engine that refuses an upload halfway still sends its error.
        _ = &mut up => { down.await?; }
        response = &mut down => {
            response?;
            let _ = tokio::time::timeout(LINGER, up).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use skep_proto::Code;

    use super::*;

    #[tokio::test]
    async fn a_guarded_engine_only_reads_what_everybody_may_know() {
        let engine = Engine::at(Path::new("/nowhere.sock")).guarded();
        let code = async |method: Method, target: &str| {
            engine.ask(method, target).await.unwrap_err().code()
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
    use tokio::io::AsyncReadExt;

    fn relayed() -> (UnixStream, UnixStream) {
        let (client, near) = UnixStream::pair().unwrap();
        let (engine, far) = UnixStream::pair().unwrap();
        tokio::spawn(relay(near, far));
        (client, engine)
    }

    #[tokio::test]
    async fn the_end_of_one_direction_leaves_the_other_open() {
        let (mut client, mut engine) = relayed();
        client.write_all(b"all of stdin").await.unwrap();
        client.shutdown().await.unwrap();
        let mut got = String::new();
        engine.read_to_string(&mut got).await.unwrap();
        assert_eq!(got, "all of stdin");
        engine.write_all(b"answer to all of it").await.unwrap();
        drop(engine);
        got.clear();
        client.read_to_string(&mut got).await.unwrap();
        assert_eq!(got, "answer to all of it");
    }

    #[tokio::test]
    async fn an_engine_that_refuses_half_an_upload_is_heard() {
        let (mut client, mut engine) = relayed();
        client.write_all(b"the first half").await.unwrap();
        let mut half = [0; 14];
        engine.read_exact(&mut half).await.unwrap();
        engine.write_all(b"no").await.unwrap();
        engine.shutdown().await.unwrap();
        let mut got = String::new();
        client.read_to_string(&mut got).await.unwrap();
        assert_eq!(got, "no");
    }

    #[tokio::test]
    async fn nothing_is_taken_from_a_client_that_the_engine_does_not_take() {
        let (client, _engine) = relayed();
        let block = vec![0; 64 << 10];
        let mut sent = 0;
        // Fills the kernel's socket buffers and one of the relay's; then backpressure stops it.
        loop {
            client.writable().await.unwrap();
            match client.try_write(&block) {
                Ok(bytes) => sent += bytes,
                Err(_) => {
                    let more = client.writable();
                    if tokio::time::timeout(Duration::from_millis(200), more)
                        .await
                        .is_err()
                    {
                        break;
                    }
                }
            }
            assert!(
                sent < 16 << 20,
                "{sent} bytes were taken, and nobody reads them"
            );
        }
    }

    #[tokio::test]
    async fn an_engine_that_is_not_there_is_said() {
        let engine = Engine::at(Path::new("/nonexistent/docker.sock"));
        let error = engine.ask(Method::GET, "/version").await.unwrap_err();
        assert!(
            error.message.contains("/nonexistent/docker.sock"),
            "{error}"
        );
    }
}
