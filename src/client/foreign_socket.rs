//! Recognises a socket on which something other than Skep's daemon listens, usually Docker's API.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::StatusCode;
use skep_proto::platform::UnixStream;
use skep_proto::{Code, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tower::{ServiceExt, service_fn};

use super::{DEFAULT_SOCKET, Transport};

/// Timeout for the answer of an HTTP server.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum bytes read of that answer.
const ANSWER_BYTES_MAX: u64 = 4 << 10;

/// Returns a transport whose calls fail for good if an HTTP/1 server listens at `path`. Only a call
/// that has failed asks who listens.
pub(super) fn with_foreign_socket_check(transport: Transport, path: &Path) -> Transport {
    let path = path.to_owned();
    Transport::new(service_fn(move |request| {
        let (transport, path) = (transport.clone(), path.clone());
        async move {
            let answer = transport.oneshot(request).await;
            // Newer engines speak gRPC, but have none of Skep's methods.
            let is_served = answer.as_ref().is_ok_and(|response| {
                let status = response.headers().get("grpc-status");
                let status = status.map(|code| tonic::Code::from_bytes(code.as_bytes()));
                response.status() == StatusCode::OK && status != Some(tonic::Code::Unimplemented)
            });
            if !is_served
                && let Ok(Some(error)) =
                    tokio::time::timeout(PING_TIMEOUT, detect_http1_server(path)).await
            {
                return Err(error.into());
            }
            answer
        }
    }))
}

/// Sends Docker's ping. Returns the error to report if it is answered in HTTP/1.
async fn detect_http1_server(path: PathBuf) -> Option<Error> {
    let mut stream = UnixStream::connect(&path).await.ok()?;
    let ping = b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n";
    stream.write_all(ping).await.ok()?;
    let mut answer = Vec::new();
    // What has arrived counts, even if the connection is reset afterwards.
    let _ = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await;
    let answer = String::from_utf8_lossy(&answer).to_lowercase();
    if !answer.starts_with("http/1.") {
        return None;
    }
    let server = if answer.contains("\napi-version:") {
        "Docker's API"
    } else {
        "an HTTP server"
    };
    let beside = Some(path.with_file_name("skep.sock")).filter(|own| *own != path && own.exists());
    let own = beside.unwrap_or_else(|| DEFAULT_SOCKET.into());
    let message = format!(
        "{} is the socket of {server}, not of Skep's daemon",
        path.display()
    );
    Some(Error::new(Code::Precondition, message).hint(format!("use --socket {}", own.display())))
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;
    use crate::{Client, ConnectTarget};

    #[tokio::test]
    async fn docker_socket_is_reported_instead_of_retried() {
        let dir = tempfile::tempdir().unwrap();
        let (docker, own) = (dir.path().join("docker.sock"), dir.path().join("skep.sock"));
        std::fs::write(&own, "").unwrap();
        let listener = UnixListener::bind(&docker).unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 1024]).await;
                let _ = stream
                    .write_all(b"HTTP/1.1 200 OK\r\nApi-Version: 1.41\r\n\r\n")
                    .await;
            }
        });
        let target = ConnectTarget::Socket(docker);
        let client = Client::connect(&target, Duration::from_secs(60))
            .await
            .unwrap();
        for error in [
            client.cluster().await.unwrap_err(),
            client.info().await.unwrap_err(),
        ] {
            assert!(
                error.message.contains("is the socket of Docker's API"),
                "{error}"
            );
            assert_eq!(error.hint, format!("use --socket {}", own.display()));
        }
    }
}
