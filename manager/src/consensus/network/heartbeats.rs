//! Heartbeats to one manager over a long-lived stream: one message each way per heartbeat, where a
//! separate call would need a handful.

use std::time::Duration;

use futures_util::TryFutureExt;
use skep_proto::v1::raft_appended::Result as Answer;
use skep_proto::v1::raft_client::RaftClient;
use skep_proto::v1::{RaftAppend, RaftAppended};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// Heartbeat stream, kept open while heartbeats are answered.
#[derive(Default)]
pub(in crate::consensus) struct HeartbeatStream {
    open: Option<HeartbeatConnection>,
    failed_at: Option<Instant>,
}

struct HeartbeatConnection {
    requests: mpsc::Sender<RaftAppend>,
    answers: Streaming<RaftAppended>,
}

impl HeartbeatStream {
    /// Sends one heartbeat and waits for its answer. After a failure the next attempt waits for
    /// `pause`, because without a quorum Raft requests a heartbeat with each read, even to a dead
    /// manager. Cancel-safe.
    pub async fn exchange_heartbeat(
        &mut self,
        client: RaftClient<Channel>,
        beat: RaftAppend,
        pause: Duration,
    ) -> Result<RaftAppended, Status> {
        if let Some(failed_at) = self.failed_at {
            tokio::time::sleep_until(failed_at + pause).await;
        }
        // The stream is taken out until the answer has arrived, because a cancelled heartbeat would
        // otherwise leave its answer to the next one.
        let open = self.open.take();
        let exchanged = async {
            let mut open = match open {
                Some(open) => {
                    open.requests
                        .send(beat)
                        .await
                        .map_err(|_| stream_closed_status())?;
                    open
                }
                None => HeartbeatConnection::connect(client, beat).await?,
            };
            let answer = open
                .answers
                .message()
                .await?
                .ok_or_else(stream_closed_status)?;
            // The other side closes the stream after a refusal.
            let goes_on = matches!(answer.result, Some(Answer::Matched(_)));
            Ok::<_, Status>((goes_on.then_some(open), answer))
        };
        let exchanged = exchanged.await;
        self.failed_at = exchanged.is_err().then(Instant::now);
        let (open, answer) = exchanged?;
        self.open = open;
        Ok(answer)
    }

    #[cfg(test)]
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }
}

impl HeartbeatConnection {
    async fn connect(mut client: RaftClient<Channel>, first: RaftAppend) -> Result<Self, Status> {
        let (requests, stream) = mpsc::channel(1);
        let opening = client.append(ReceiverStream::new(stream));
        let sent = requests.send(first).map_err(|_| stream_closed_status());
        let (response, ()) = futures_util::future::try_join(opening, sent).await?;
        Ok(Self {
            requests,
            answers: response.into_inner(),
        })
    }
}

fn stream_closed_status() -> Status {
    Status::unavailable("heartbeat stream closed")
}
