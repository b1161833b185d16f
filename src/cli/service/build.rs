//! Builds images with Docker's CLI on the manager's engine, before a service uses them.

use std::process::Stdio;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use skep_client::Client;
use skep_compose::Build;
use skep_proto::objects::Identified;
use skep_proto::platform::UnixListener;
use skep_proto::v1::ReachEngine;
use skep_proto::v1::reach::What;
use skep_proto::{Code, Error, Result};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::reach::port_forward::relay_stream;
use crate::ui::Ui;

/// Maximum concurrent connections of Docker's CLI to a remote engine; further ones wait.
const CONNECTIONS_MAX: usize = 32;

/// Builds `image`; Docker's output goes to stderr. A remote manager's engine is reached through a
/// private socket that is forwarded to it, so this host needs no engine.
pub async fn build_image(ui: &mut Ui, client: &Client, image: &str, build: &Build) -> Result<()> {
    if client.is_local() {
        let engine = client.info().await?.engine;
        ui.status(&format!("Building image {image}"));
        return run_docker(&engine, image, build).await;
    }
    let manager = client.node("self").await?;
    ui.status(&format!("Building image {image} on {}", manager.hostname()));
    let no_socket = |e| Error::precondition(format!("cannot create a socket for the build: {e}"));
    let builder = &mut tempfile::Builder::new();
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700));
    let dir = builder.tempdir().map_err(no_socket)?;
    let socket = dir.path().join("engine.sock");
    let listener = UnixListener::bind(&socket).map_err(no_socket)?;
    let engine = format!("unix://{}", socket.display());
    tokio::select! {
        built = run_docker(&engine, image, build) => built,
        error = proxy_to_docker_engine(client, manager.id(), listener) => {
            let error = match error.code() {
                Code::Permission => error.hint(
                    "building on a manager requires an administrator context; otherwise, push the \
                     image to a registry and deploy it by name",
                ),
                _ => error,
            };
            let message = format!("failed to build image {image}: {}", error.message);
            Err(Error { message, ..error })
        }
    }
}

/// Forwards the listener's connections to the engine of a node, until one cannot be opened. Docker's
/// CLI reports those that break later.
async fn proxy_to_docker_engine(client: &Client, node_id: &str, listener: UnixListener) -> Error {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => open.push(async move {
                    let line = client.open_node_stream(node_id, What::Engine(ReachEngine {})).await?;
                    let _ = relay_stream(stream, line).await;
                    Ok::<(), Error>(())
                }),
                Err(error) => return Error::internal(format!("cannot accept a connection on the build socket: {error}")),
            },
            Some(ended) = open.next() => {
                if let Err(error) = ended {
                    return error;
                }
            }
        }
    }
}

async fn run_docker(engine: &str, image: &str, build: &Build) -> Result<()> {
    let failed = |why: String| {
        Error::precondition(format!("failed to build image {image}: {why}"))
            .on(format!("image {image}"))
    };
    let mut command = Command::new("docker");
    command
        .args(["--host", engine])
        // Settings for another engine do not apply to this one.
        .env_remove("DOCKER_TLS_VERIFY")
        .env_remove("DOCKER_TLS")
        .args(build.docker_args(image))
        .stdin(if build.inline.is_empty() {
            Stdio::null()
        } else {
            Stdio::piped()
        })
        .stdout(std::io::stderr())
        .kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| {
        failed(format!("cannot run docker: {error}"))
            .hint("install the Docker CLI, or build the image elsewhere and load it")
    })?;
    if let Some(mut stdin) = child.stdin.take() {
        let written = stdin.write_all(build.inline.as_bytes()).await;
        written
            .map_err(|error| failed(format!("cannot send the Dockerfile to docker: {error}")))?;
    }
    let status = child.wait().await.map_err(|e| failed(e.to_string()))?;
    if status.success() {
        Ok(())
    } else {
        Err(failed(format!("docker build failed with {status}")))
    }
}
