//! Container streams in Docker's format: over the upgraded connection, else as the body of a
//! response. Without a terminal, output is multiplexed in frames.

use std::convert::Infallible;

use futures_util::stream;
use hyper::body::Bytes;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use skep_client::{ContainerMessage, ContainerReceiver, ContainerSender, ContainerStream};
use tokio::io::{AsyncWriteExt, split};

use super::response::{self, ApiResponse};
use super::version::Version;

/// First API version with a media type of its own for multiplexed streams.
const MULTIPLEXED_SINCE: Version = Version(1, 42);
const RAW: &str = "application/vnd.docker.raw-stream";
const MULTIPLEXED: &str = "application/vnd.docker.multiplexed-stream";

/// Stream numbers in a frame's header.
pub(super) const STDOUT: u8 = 1;
pub(super) const STDERR: u8 = 2;
pub(super) const SYSTEM_ERROR: u8 = 3;

/// Returns the stream's media type.
pub(super) fn content_type(framed: bool, version: Version) -> HeaderValue {
    HeaderValue::from_static(if framed && version >= MULTIPLEXED_SINCE {
        MULTIPLEXED
    } else {
        RAW
    })
}

/// Appends a frame: stream number, three zero bytes, length, data.
pub(super) fn write_frame(stream: u8, text: &[u8], out: &mut Vec<u8>) {
    let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&[stream, 0, 0, 0]);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(text);
}

/// Receives the exit code of a container's process.
type ExitCallback = Box<dyn FnOnce(i32) + Send>;

/// Streams of a container.
pub(super) struct AttachedStream {
    tty: bool,
    to: ContainerSender,
    from: ContainerReceiver,
    /// With a callback, the output is read to its end even if the client disconnects.
    on_exit: Option<ExitCallback>,
}

impl AttachedStream {
    pub fn new(container: ContainerStream, on_exit: Option<ExitCallback>) -> Self {
        Self {
            tty: container.names.tty,
            to: container.to,
            from: container.from,
            on_exit,
        }
    }

    /// Discards the output in the background, until the process ends.
    pub fn discard_output(mut self) {
        tokio::spawn(async move { while self.next().await.is_some() {} });
    }

    /// Returns the next chunk of output in the client's format.
    async fn next(&mut self) -> Option<Bytes> {
        match self.from.next().await {
            Ok(ContainerMessage::Data(data)) if self.tty => Some(data.data),
            Ok(ContainerMessage::Data(data)) => {
                let stream = if data.stderr { STDERR } else { STDOUT };
                let mut out = Vec::with_capacity(data.data.len() + 8);
                write_frame(stream, &data.data, &mut out);
                Some(out.into())
            }
            Ok(ContainerMessage::End(code)) => {
                self.report_exit(code);
                None
            }
            Err(error) => {
                tracing::debug!(%error, "lost the connection to a container");
                None
            }
        }
    }

    fn report_exit(&mut self, code: i32) {
        if let Some(on_exit) = self.on_exit.take() {
            on_exit(code);
        }
    }
}

/// Exit code that is reported if the stream broke before the process ended.
const LOST_EXIT_CODE: i32 = 137;

impl Drop for AttachedStream {
    fn drop(&mut self) {
        self.report_exit(LOST_EXIT_CODE);
    }
}

/// Returns the response that carries the container's streams.
pub(super) fn into_response(
    stream: AttachedStream,
    version: Version,
    upgrade: Option<OnUpgrade>,
) -> ApiResponse {
    let kind = content_type(!stream.tty, version);
    let mut response = match upgrade {
        Some(upgrade) => {
            tokio::spawn(relay_upgraded_connection(stream, upgrade));
            let mut response = response::empty_response(StatusCode::SWITCHING_PROTOCOLS);
            let headers = response.headers_mut();
            headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
            headers.insert(UPGRADE, HeaderValue::from_static("tcp"));
            response
        }
        None => {
            let pieces = stream::unfold(stream, |mut stream| async move {
                Some((stream.next().await?, stream))
            });
            Response::new(response::streaming_body(pieces))
        }
    };
    response.headers_mut().insert(CONTENT_TYPE, kind);
    response
}

/// Copies data in both directions over the upgraded connection.
async fn relay_upgraded_connection(mut stream: AttachedStream, upgrade: OnUpgrade) {
    let client = match upgrade.await {
        Ok(client) => client,
        Err(error) => {
            tracing::debug!(%error, "cannot upgrade a Docker client's connection");
            return;
        }
    };
    let (read, mut write) = split(TokioIo::new(client));
    let to = stream.to.clone();
    let up = async move {
        to.forward_input(read).await;
        std::future::pending::<Infallible>().await
    };
    let down = async {
        let mut is_connected = true;
        while let Some(piece) = stream.next().await {
            is_connected = is_connected && write.write_all(&piece).await.is_ok();
            if !is_connected && stream.on_exit.is_none() {
                return;
            }
        }
        let _ = write.shutdown().await;
    };
    tokio::select! {
        never = up => match never {},
        () = down => {}
    }
}
