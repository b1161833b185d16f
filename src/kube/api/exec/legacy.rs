//! `exec`, `attach` and `cp` of kubectl before 1.31: over SPDY, with a stream for each direction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skep_client::{Client, ContainerSender, ContainerStream};
use skep_proto::v1::reach::What;
use skep_proto::{Error, Result};

use super::super::request::ApiRequest;
use super::super::spdy::{Session, Stream, StreamReceiver, closed_error, relay_output};
use super::{exit_status, parse_terminal_size};

/// Timeout for the client to open all streams.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the client may take to read the end before the connection is closed.
const LINGER: Duration = Duration::from_secs(10);
/// Maximum length of a terminal's size, bytes.
const SIZE_BYTES_MAX: usize = 1 << 10;

/// Returns the number of streams that the client opens, with the one for the status.
pub(super) fn expected_stream_count(call: &ApiRequest) -> usize {
    let asked = ["stdin", "stdout", "stderr", "tty"].map(|name| call.bool_param(name));
    // With a terminal, its size comes on a stream of its own.
    1 + asked.into_iter().filter(|is_asked| *is_asked).count()
}

/// Carries the streams of a command, and its status at the end.
pub(super) async fn serve_session(
    mut session: Session,
    count: usize,
    client: Arc<Client>,
    task: String,
    what: What,
) -> Result<()> {
    let all = tokio::time::timeout(OPEN_TIMEOUT, accept_streams(&mut session, count)).await;
    let mut all = all.map_err(|_| {
        Error::unavailable("timed out waiting for the client to open all streams")
    })??;
    let status = all
        .remove("error")
        .ok_or_else(|| Error::invalid("streamtype", "the client did not open the error stream"))?;
    let code = match client.open_container_stream(&task, what).await {
        Ok(line) => tokio::select! {
            code = relay_streams(line, &mut all) => code,
            error = session.serve_until_closed() => return Err(error),
        },
        Err(error) => Err(error),
    };
    for stream in all.values() {
        stream.to.close().await?;
    }
    let exit = exit_status(code).to_string();
    status.to.send(exit.as_bytes()).await?;
    status.to.close().await?;
    // Closing at once could discard what the client has not read yet.
    let _ = tokio::time::timeout(LINGER, session.serve_until_closed()).await;
    Ok(())
}

/// Waits for this many streams; returns them by their type.
async fn accept_streams(session: &mut Session, count: usize) -> Result<BTreeMap<String, Stream>> {
    let mut all = BTreeMap::new();
    while all.len() < count {
        let stream = session.next_stream().await?.ok_or_else(closed_error)?;
        all.insert(stream.opened.header("streamtype").to_owned(), stream);
    }
    Ok(all)
}

/// Carries all directions until the command ends. Returns its exit code.
async fn relay_streams(line: ContainerStream, all: &mut BTreeMap<String, Stream>) -> Result<i32> {
    let (sender, receiver) = (line.to, line.from);
    let (mut outputs, mut inputs) = (BTreeMap::new(), BTreeMap::new());
    for (kind, Stream { from, to, .. }) in all {
        outputs.insert(kind.as_str(), &*to);
        inputs.insert(kind.as_str(), from);
    }
    let (stdin, sizes) = (inputs.remove("stdin"), inputs.remove("resize"));
    let (stdout, stderr) = (outputs.remove("stdout"), outputs.remove("stderr"));
    let relay_stdin = async {
        if let Some(stdin) = stdin {
            stdin.forward_to(&sender).await;
        }
    };
    let input = async {
        tokio::join!(relay_stdin, relay_resizes(&sender, sizes));
        // Stays pending, because the command may go on without input.
        std::future::pending::<()>().await;
    };
    tokio::select! {
        code = relay_output(receiver, stdout, stderr) => code,
        () = input => Err(Error::internal("forwarding input to the container ended unexpectedly")),
    }
}

/// Passes on the terminal's sizes, each of them a line of JSON.
async fn relay_resizes(sender: &ContainerSender, sizes: Option<&mut StreamReceiver>) {
    let Some(sizes) = sizes else {
        return;
    };
    let mut line = Vec::new();
    while let Some(piece) = sizes.next().await {
        for byte in piece {
            match byte {
                b'\n' => {
                    if let Some(size) = parse_terminal_size(&line) {
                        let _ = sender.resize_terminal(size).await;
                    }
                    line.clear();
                }
                byte if line.len() < SIZE_BYTES_MAX => line.push(byte),
                _ => {}
            }
        }
    }
}
