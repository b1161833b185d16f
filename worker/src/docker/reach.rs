//! Access to running containers: exec, attach, files, processes, usage and ports.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::stream::{self, StreamExt};
use hyper::Method;
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use prost::Message;
use serde_json::{Value, json};
use skep_proto::v1::reach::What;
use skep_proto::v1::{ExecCommand, TerminalSize};
use tokio::io::{duplex, split};

use super::{connectivity, port};
use crate::engine::{Client, raw_api};
use crate::runtime::reached::ContainerStreams;
use crate::runtime::{Result, RuntimeError};

/// Longest wait for the exit of a command whose output has ended.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const EXIT_POLL: Duration = Duration::from_millis(20);
/// Buffer size for files that are sent to the engine, in bytes.
const FILE_BUFFER_BYTES: usize = 64 << 10;
/// Response header with the metadata of a path, as base64 JSON.
const PATH_STAT: &str = "x-docker-container-path-stat";

/// Opens the connection that `what` describes into a container.
pub async fn open_connection(
    client: &Arc<Client>,
    container: &str,
    what: What,
) -> Result<ContainerStreams> {
    match what {
        What::Exec(exec) => exec_command(client, container, exec).await,
        What::Attach(attach) => attach_streams(client, container, attach.stdin).await,
        What::ReadFiles(files) if files.stat => {
            let target = archive_url(container, &files.path);
            let answer = match client.request(Method::HEAD, &target).await {
                // The path does not exist, so the answer is empty.
                Err(RuntimeError::Refused(_)) => {
                    return Ok(ContainerStreams::from_output(stream::empty()));
                }
                answer => answer?,
            };
            let stat = answer.headers().get(PATH_STAT);
            let stat = stat.and_then(|value| STANDARD.decode(value).ok());
            Ok(ContainerStreams::from_output_bytes(
                stat.unwrap_or_default().into(),
            ))
        }
        What::ReadFiles(files) => {
            stream_get_response(client, &archive_url(container, &files.path)).await
        }
        What::WriteFiles(files) => Ok(upload_archive(client, container, &files.path)),
        What::Processes(processes) => {
            let arguments = match processes.arguments.as_str() {
                "" => String::new(),
                arguments => format!("?ps_args={}", raw_api::escape_query(arguments)),
            };
            stream_get_response(client, &format!("/containers/{container}/top{arguments}")).await
        }
        What::Usage(usage) => {
            let target = format!("/containers/{container}/stats?stream={}", !usage.once);
            stream_get_response(client, &target).await
        }
        What::Ports(_) => {
            let state = inspect_container_json(client, container).await?;
            let ports = state.pointer("/Config/ExposedPorts");
            let ports = ports.and_then(Value::as_object).into_iter().flatten();
            let lines: String = ports.map(|(port, _)| format!("{port}\n")).collect();
            Ok(ContainerStreams::from_output_bytes(lines.into()))
        }
        What::Port(port) => {
            let number = u16::try_from(port.number).ok().filter(|port| *port > 0);
            let number = number
                .ok_or_else(|| RuntimeError::Refused(format!("invalid port {}", port.number)))?;
            let pid = container_pid(client, container).await?;
            let (from, to) = port::connect(pid, number).await?.into_split();
            Ok(ContainerStreams::from_output(raw_api::stream_raw_output(from)).with_input(to))
        }
        What::Ways(ways) => {
            let pid = container_pid(client, container).await?;
            let tried = connectivity::run_connectivity_checks(pid, ways.ways).await?;
            Ok(ContainerStreams::from_output_bytes(
                tried.encode_to_vec().into(),
            ))
        }
        What::Engine(_)
        | What::ListVolumes(_)
        | What::RemoveVolume(_)
        | What::ReadVolume(_)
        | What::WriteVolume(_)
        | What::OfferVolume(_)
        | What::ReadBackup(_)
        | What::TryBackupDestination(_)
        | What::FetchVolume(_) => Err(RuntimeError::Refused(
            "this request must target a node, not a task".to_owned(),
        )),
    }
}

/// Connects to the engine's socket.
pub async fn connect_engine(client: &Client) -> Result<ContainerStreams> {
    let (from, to) = client.connect().await?.into_split();
    Ok(ContainerStreams::from_output(raw_api::stream_raw_output(from)).with_input(to))
}

fn archive_url(container: &str, path: &str) -> String {
    let path = raw_api::escape_query(path);
    format!("/containers/{container}/archive?path={path}")
}

async fn stream_get_response(client: &Client, target: &str) -> Result<ContainerStreams> {
    let body = client.request(Method::GET, target).await?.into_body();
    Ok(ContainerStreams::from_output(raw_api::stream_body(body)))
}

/// Unpacks the tar archive that the client sends into the folder `path`.
fn upload_archive(client: &Arc<Client>, container: &str, path: &str) -> ContainerStreams {
    let (near, far) = duplex(FILE_BUFFER_BYTES);
    let target = format!("{}&noOverwriteDirNonDir=true", archive_url(container, path));
    let client = client.clone();
    // The engine returns no data, only success or an error.
    let done =
        stream::once(async move { client.upload(&target, raw_api::body_from_reader(far)).await });
    let output = done.filter_map(|answer| async { answer.err().map(Err) });
    ContainerStreams::from_output(output).with_input(near)
}

async fn exec_command(
    client: &Arc<Client>,
    container: &str,
    exec: ExecCommand,
) -> Result<ContainerStreams> {
    let tty = exec.tty;
    let wanted = json!({
        "AttachStdin": exec.stdin,
        "AttachStdout": true,
        "AttachStderr": true,
        "Tty": tty,
        "Cmd": exec.command,
        "Env": exec.env,
        "User": exec.user,
        "WorkingDir": exec.dir,
        "Privileged": exec.privileged,
    });
    let target = format!("/containers/{container}/exec");
    let made = client
        .request_json(Method::POST, &target, Some(wanted))
        .await?;
    let id = made.get("Id").and_then(Value::as_str).unwrap_or_default();
    let start = json!({ "Detach": false, "Tty": tty });
    let line = client
        .upgrade_connection(&format!("/exec/{id}/start"), start)
        .await?;
    let resize = terminal_resizer(client, format!("/exec/{id}/resize"));
    if let Some(size) = exec.size {
        resize(size).await;
    }
    let (client, id) = (client.clone(), id.to_owned());
    Ok(ContainerStreams {
        resize,
        exit: Box::pin(async move { exec_exit_code(&client, &id).await }),
        ..wrap_upgraded_connection(line, tty, exec.stdin)
    })
}

/// Returns the exit code of a command whose output has ended.
async fn exec_exit_code(client: &Client, id: &str) -> Result<i32> {
    let target = format!("/exec/{id}/json");
    let ended = async {
        loop {
            let state = client.request_json(Method::GET, &target, None).await?;
            let code = state.get("ExitCode").and_then(Value::as_i64);
            let running = state.get("Running").and_then(Value::as_bool);
            if let (Some(code), Some(false)) = (code, running) {
                return Ok(i32::try_from(code).unwrap_or(-1));
            }
            tokio::time::sleep(EXIT_POLL).await;
        }
    };
    // A command that closes its output but keeps running has not failed.
    let code = tokio::time::timeout(EXIT_TIMEOUT, ended).await;
    code.unwrap_or(Ok(0))
}

async fn attach_streams(
    client: &Arc<Client>,
    container: &str,
    stdin: bool,
) -> Result<ContainerStreams> {
    let state = inspect_container_json(client, container).await?;
    let is = |field: &str| state.pointer(field).and_then(Value::as_bool) == Some(true);
    let tty = is("/Config/Tty");
    if stdin && !is("/Config/OpenStdin") {
        return Err(RuntimeError::Refused(
            "the task's process has no standard input: attach without it, or create the service \
             with --interactive"
                .into(),
        ));
    }
    let target = format!(
        "/containers/{container}/attach?stream=1&stdout=1&stderr=1&stdin={}",
        u8::from(stdin)
    );
    let line = client.upgrade_connection(&target, json!({})).await?;
    let resize = terminal_resizer(client, format!("/containers/{container}/resize"));
    let (client, container) = (client.clone(), container.to_owned());
    Ok(ContainerStreams {
        resize,
        exit: Box::pin(async move {
            let state = inspect_container_json(&client, &container).await?;
            let code = state.pointer("/State/ExitCode").and_then(Value::as_i64);
            Ok(i32::try_from(code.unwrap_or_default()).unwrap_or(-1))
        }),
        ..wrap_upgraded_connection(line, tty, stdin)
    })
}

async fn inspect_container_json(client: &Client, container: &str) -> Result<Value> {
    let target = format!("/containers/{container}/json");
    client.request_json(Method::GET, &target, None).await
}

/// Returns the pid of the container's main process, for access to its network namespace.
async fn container_pid(client: &Client, container: &str) -> Result<i64> {
    let state = inspect_container_json(client, container).await?;
    let pid = state.pointer("/State/Pid").and_then(Value::as_i64);
    Ok(pid.unwrap_or_default())
}

/// Returns the streams of an upgraded connection. Without `stdin` the client's input is discarded,
/// and the write half is never shut down, since the engine would take the connection for closed.
fn wrap_upgraded_connection(line: Upgraded, tty: bool, stdin: bool) -> ContainerStreams {
    let (from, to) = split(TokioIo::new(line));
    let mut streams = ContainerStreams::from_output(raw_api::stream_output(from, !tty));
    streams.tty = tty;
    if stdin {
        streams.input = Box::new(to);
    }
    streams
}

type ResizeFn =
    Box<dyn Fn(TerminalSize) -> futures_util::future::BoxFuture<'static, ()> + Send + Sync>;

/// Returns a function that resizes a terminal. If the resize fails, the terminal keeps its
/// size.
fn terminal_resizer(client: &Arc<Client>, target: String) -> ResizeFn {
    let client = client.clone();
    Box::new(move |size| {
        let client = client.clone();
        let target = format!("{target}?h={}&w={}", size.rows, size.columns);
        Box::pin(async move {
            if let Err(error) = client.request_json(Method::POST, &target, None).await {
                tracing::debug!(%error, "cannot resize a terminal");
            }
        })
    })
}
