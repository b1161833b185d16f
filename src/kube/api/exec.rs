//! `kubectl exec`, `attach` and `cp`: streams to a task's container on whichever node it runs. They are
//! carried by a WebSocket, and by SPDY for older clients.

mod legacy;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use skep_client::{ContainerMessage, ContainerReceiver, ContainerSender, ContainerStream};
use skep_proto::v1::reach::What;
use skep_proto::v1::{AttachStreams, ExecCommand, TerminalSize};
use skep_proto::{Error, Result};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt, split};
use tokio::sync::Mutex;

use super::path::ResourcePath;
use super::request::ApiRequest;
use super::response::{ApiResult, to_api_error};
use super::router::Router;
use super::spdy::{Session, disconnect_error};
use super::upgrade::{self, Protocol, StreamTransport};
use super::view;
use crate::failure::StatusError;
use crate::socket::{self, Message, MessageReader};

/// Channels of the messages.
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const STATUS: u8 = 3;
const SIZE: u8 = 4;
const CLOSE: u8 = 255;
/// Supported protocols, the preferred one first. Messages of version 4 cannot close a single channel.
const PROTOCOLS: &[Protocol] = &[
    (StreamTransport::WebSocket, "v5.channel.k8s.io"),
    (StreamTransport::WebSocket, "v4.channel.k8s.io"),
    (StreamTransport::Spdy, "v4.channel.k8s.io"),
];
/// Maximum data that is passed on at once, bytes.
const PIECE_BYTES: usize = 128 << 10;
/// Read buffer of a connection, bytes.
const BUFFER_BYTES: usize = 16 << 10;

/// Answers `pods/NAME/exec` and `attach`.
pub(super) async fn handle_exec_or_attach(
    router: &Router,
    call: &ApiRequest,
    place: &ResourcePath,
    upgrade: Option<OnUpgrade>,
) -> ApiResult {
    let switched = upgrade::switch_protocols(call.headers(), PROTOCOLS);
    let (Some(upgrade), Some((carrier, answer))) = (upgrade, switched) else {
        let message = "exec and attach require WebSocket or SPDY/3.1, with v4.channel.k8s.io";
        return Err(StatusError::bad_request(message));
    };
    let state = router.read_state(&place.target()).await?;
    let found = view::pod_named(&state, &place.space, &place.name);
    let (workload, task) = found.ok_or_else(|| StatusError::not_found(place.kind, &place.name))?;
    let container = call.query_param("container");
    let id = view::container_of(&workload, task, container).ok_or_else(|| {
        let pod = &place.name;
        StatusError::bad_request(format!("container {container} is not valid for pod {pod}"))
    })?;
    let what = match place.part.as_str() {
        "attach" => What::Attach(AttachStreams {
            stdin: call.bool_param("stdin"),
        }),
        _ => What::Exec(ExecCommand {
            command: call.query_param_values("command"),
            stdin: call.bool_param("stdin"),
            tty: call.bool_param("tty"),
            ..ExecCommand::default()
        }),
    };
    let client = router.client().clone();
    // Clients show a refusal only before the connection is switched.
    let allowed = client.check_container_access(&id, what.clone()).await;
    allowed.map_err(|e| to_api_error(&e))?;
    let count = legacy::expected_stream_count(call);
    tokio::spawn(async move {
        let talk = async {
            let stream = upgrade
                .await
                .map_err(|e| Error::unavailable(e.to_string()))?;
            let stream = TokioIo::new(stream);
            if carrier == StreamTransport::Spdy {
                let session = Session::new(stream, false);
                return legacy::serve_session(session, count, client, id, what).await;
            }
            let (mut from, to) = split(stream);
            let to = Mutex::new(to);
            let status = match client.open_container_stream(&id, what).await {
                Ok(line) => relay_streams(line, &mut from, &to).await,
                Err(error) => Err(error),
            };
            let status = exit_status(status);
            send_frame(
                &to,
                &socket::channel_frame(STATUS, status.to_string().as_bytes()),
            )
            .await?;
            send_frame(&to, &socket::close_frame()).await
        };
        if let Err(error) = talk.await {
            tracing::debug!(%error, "exec or attach stream failed");
        }
    });
    Ok(answer)
}

/// Returns the status that ends the stream: how the command ended.
fn exit_status(code: Result<i32>) -> Value {
    match code {
        Ok(0) => json!({"metadata": {}, "status": "Success"}),
        Ok(code) => json!({
            "metadata": {},
            "status": "Failure",
            "reason": "NonZeroExitCode",
            "message": format!("command terminated with non-zero exit code: exit status {code}"),
            "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
        }),
        Err(error) => json!({
            "metadata": {},
            "status": "Failure",
            "reason": "InternalError",
            "message": error.to_string(),
            "code": 500,
        }),
    }
}

async fn send_frame(to: &Mutex<impl AsyncWrite + Unpin>, frame: &[u8]) -> Result<()> {
    let mut to = to.lock().await;
    to.write_all(frame).await.map_err(disconnect_error)?;
    to.flush().await.map_err(disconnect_error)
}

/// Carries both directions until the command or the client ends. Returns the exit code.
async fn relay_streams(
    line: ContainerStream,
    from: &mut (impl AsyncReadExt + Unpin),
    to: &Mutex<impl AsyncWrite + Unpin>,
) -> Result<i32> {
    tokio::select! {
        code = relay_output(line.from, to) => code,
        error = relay_input(&line.to, from, to) => Err(error),
    }
}

async fn relay_output(
    mut listener: ContainerReceiver,
    to: &Mutex<impl AsyncWrite + Unpin>,
) -> Result<i32> {
    loop {
        match listener.next().await? {
            ContainerMessage::Data(data) => {
                let channel = if data.stderr { STDERR } else { STDOUT };
                send_frame(to, &socket::channel_frame(channel, &data.data)).await?;
            }
            ContainerMessage::End(code) => return Ok(code),
        }
    }
}

/// Reads the client's messages; returns why they ended.
async fn relay_input(
    speaker: &ContainerSender,
    from: &mut (impl AsyncReadExt + Unpin),
    to: &Mutex<impl AsyncWrite + Unpin>,
) -> Error {
    let mut reader = MessageReader::default();
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = match from.read(&mut buffer).await {
            Ok(0) => return Error::unavailable("the client closed its connection"),
            Ok(read) => read,
            Err(error) => return disconnect_error(error),
        };
        reader.feed(buffer.get(..read).unwrap_or_default());
        loop {
            let heard = match reader.next_message() {
                Ok(None) => break,
                Ok(Some(Message::Close)) => {
                    return Error::unavailable("the client closed its connection");
                }
                Ok(Some(Message::Ping(data))) => send_frame(to, &socket::pong_frame(&data)).await,
                Ok(Some(Message::Data(data))) => handle_message(speaker, &data).await,
                Err(malformed) => return Error::invalid("message", malformed.to_string()),
            };
            if let Err(error) = heard {
                return error;
            }
        }
    }
}

async fn handle_message(speaker: &ContainerSender, message: &[u8]) -> Result<()> {
    match message.split_first() {
        Some((&STDIN, data)) => {
            for piece in data.chunks(PIECE_BYTES) {
                speaker.send_data(piece.to_vec()).await?;
            }
            Ok(())
        }
        Some((&CLOSE, [STDIN])) => speaker.close_input().await,
        Some((&SIZE, data)) => match parse_terminal_size(data) {
            Some(size) => speaker.resize_terminal(size).await,
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Parses a terminal's size; `None` if the client does not know it yet.
fn parse_terminal_size(json: &[u8]) -> Option<TerminalSize> {
    let size: Value = serde_json::from_slice(json).ok()?;
    let get = |name: &str| u32::try_from(size.get(name)?.as_u64()?).ok();
    let (rows, columns) = (get("Height")?, get("Width")?);
    (rows > 0 && columns > 0).then_some(TerminalSize { rows, columns })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_or_malformed_terminal_size_is_ignored() {
        let known = parse_terminal_size(b"{\"Width\":100,\"Height\":30}\n").unwrap();
        assert_eq!((known.rows, known.columns), (30, 100));
        assert_eq!(parse_terminal_size(b"{\"Width\":0,\"Height\":0}"), None);
        assert_eq!(parse_terminal_size(b"100x30"), None);
    }

    #[test]
    fn the_exit_code_is_where_kubectl_looks_for_it() {
        assert_eq!(exit_status(Ok(0))["status"], "Success");
        let failed = exit_status(Ok(3));
        assert_eq!(failed["reason"], "NonZeroExitCode");
        assert_eq!(failed["details"]["causes"][0]["message"], "3");
        let error = exit_status(Err(Error::unavailable("no node")));
        assert_eq!(
            (&error["status"], &error["message"]),
            (&json!("Failure"), &json!("no node"))
        );
    }
}
