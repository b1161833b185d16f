//! Copies data between a container and the leader in both directions, until one of them ends.

use std::time::Duration;

use futures_util::StreamExt;
use skep_proto::v1::{
    ReachData, ReachEnd, ReachRequest, ReachResponse, Reached, TerminalSize, reach_request,
    reach_response::Item,
};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::logs::Client;
use crate::runtime::reached::ContainerStreams;

/// Capacity of the queue to the leader; beyond it the container's output is not read
/// (backpressure).
const MESSAGES_MAX: usize = 4;
/// Timeout for sending the last message to the leader.
const END_TIMEOUT: Duration = Duration::from_secs(10);

type Sender = mpsc::Sender<ReachResponse>;

/// Calls the leader while the container's `streams` are opened, then copies data between the two.
pub async fn relay_connection(
    mut client: Client,
    id: String,
    streams: impl Future<Output = Result<ContainerStreams, String>>,
) {
    let (out, responses) = mpsc::channel(MESSAGES_MAX);
    let first = ReachResponse {
        id: id.clone(),
        item: None,
    };
    // Cannot fail, because the receiver is still here.
    let _ = out.send(first).await;
    let call = client.reached(ReceiverStream::new(responses));
    let Some((called, streams)) = open_both_ends(call, streams, &out).await else {
        tracing::debug!(
            id,
            "the client disconnected while connecting to the container"
        );
        return;
    };
    let requests = match called {
        Ok(requests) => requests.into_inner(),
        Err(status) => {
            tracing::debug!(
                id,
                %status,
                "the client disconnected before the container connection was ready"
            );
            return;
        }
    };
    let end = match streams {
        Ok(streams) => {
            // The client may disconnect while no data flows.
            tokio::select! {
                end = copy_streams(streams, requests, &out) => end,
                () = out.closed() => None,
            }
        }
        Err(error) => Some(build_error_response(&error)),
    };
    if let Some(end) = end {
        let _ = send_response(&out, Item::End(end)).await;
        // The connection closes once the message is delivered.
        let _ = tokio::time::timeout(END_TIMEOUT, out.closed()).await;
    }
}

/// Opens both ends of the connection; `None` if the client leaves first, because the other end may
/// take forever: a disk that does not answer, for example.
async fn open_both_ends<A, B>(
    call: impl Future<Output = A>,
    streams: impl Future<Output = B>,
    out: &Sender,
) -> Option<(A, B)> {
    tokio::select! {
        biased;
        both = async { tokio::join!(call, streams) } => Some(both),
        () = out.closed() => None,
    }
}

/// Copies data until the end; returns the last message, or `None` if the client has disconnected.
async fn copy_streams(
    streams: ContainerStreams,
    requests: Streaming<ReachRequest>,
    out: &Sender,
) -> Option<ReachEnd> {
    let ContainerStreams {
        tty,
        input,
        mut output,
        resize,
        exit,
    } = streams;
    let reached = Reached {
        tty,
        ..Reached::default()
    };
    send_response(out, Item::Reached(reached)).await?;
    let inbound = forward_input(requests, input, resize);
    let outbound = async {
        while let Some(piece) = output.next().await {
            match piece {
                Ok(piece) => {
                    let (stderr, data) = (piece.stderr, piece.data);
                    send_response(out, Item::Data(ReachData { stderr, data })).await?;
                }
                Err(error) => return Some(build_error_response(&error)),
            }
        }
        Some(match exit.await {
            Ok(exit_code) => ReachEnd {
                exit_code,
                error: String::new(),
            },
            Err(error) => build_error_response(&error),
        })
    };
    tokio::select! {
        end = outbound => end,
        () = inbound => None,
    }
}

fn build_error_response(error: &impl ToString) -> ReachEnd {
    ReachEnd {
        exit_code: 0,
        error: error.to_string(),
    }
}

async fn send_response(out: &Sender, item: Item) -> Option<()> {
    let response = ReachResponse {
        id: String::new(),
        item: Some(item),
    };
    out.send(response).await.ok()
}

/// Passes the client's input to the container. Returns when the client is gone, but not at the
/// end of its input.
async fn forward_input(
    mut requests: Streaming<ReachRequest>,
    mut input: Box<dyn tokio::io::AsyncWrite + Send + Unpin>,
    resize: impl Fn(TerminalSize) -> futures_util::future::BoxFuture<'static, ()>,
) {
    // A process that has closed its standard input may still write output.
    let mut open = true;
    while let Ok(Some(request)) = requests.message().await {
        match request.item {
            Some(reach_request::Item::Data(data)) if open => {
                open = input.write_all(&data).await.is_ok() && input.flush().await.is_ok();
            }
            Some(reach_request::Item::End(_)) if open => {
                open = false;
                let _ = input.shutdown().await;
            }
            Some(reach_request::Item::Size(size)) => resize(size).await,
            Some(_) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn disconnect_is_not_blocked_by_unreachable_container() {
        let (out, responses) = mpsc::channel(MESSAGES_MAX);
        let call = async { drop(responses) };
        let opened = open_both_ends(call, std::future::pending::<()>(), &out);
        let opened = tokio::time::timeout(Duration::from_secs(20), opened).await;
        assert_eq!(opened.expect("it ends with the client"), None);

        let (out, _responses) = mpsc::channel(MESSAGES_MAX);
        let opened = open_both_ends(async { 1 }, async { 2 }, &out).await;
        assert_eq!(opened, Some((1, 2)));
    }
}
