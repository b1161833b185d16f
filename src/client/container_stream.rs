//! Bidirectional stream to a task's container.

use skep_proto::v1::reach::What;
use skep_proto::v1::reach_response::Item;
use skep_proto::v1::{
    Reach, ReachData, ReachInputEnd, ReachRequest, ReachResponse, Reached, TerminalSize,
    reach_request,
};
use skep_proto::{Error, Result};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::Client;

/// Maximum messages buffered on the way to the container.
const WAITING_MAX: usize = 4;
/// Buffer size for reads of input, in bytes.
const CHUNK_BYTES: usize = 32 << 10;
/// Maximum size of a response that [`ContainerReceiver::read_to_end`] collects, in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// An open stream to a container. Dropping both directions closes it.
#[derive(Debug)]
pub struct ContainerStream {
    /// The task and node of the container, and whether it has a TTY.
    pub names: Reached,
    /// Sends to the container.
    pub to: ContainerSender,
    /// Receives from the container.
    pub from: ContainerReceiver,
}

/// Sending half of the stream to a container.
#[derive(Debug, Clone)]
pub struct ContainerSender(mpsc::Sender<ReachRequest>);

/// Receiving half of the stream from a container.
#[derive(Debug)]
pub struct ContainerReceiver(Streaming<ReachResponse>);

/// A message from the container.
#[derive(Debug, Clone, PartialEq)]
pub enum ContainerMessage {
    /// Output of the container, content of a file, or a response of the Docker Engine.
    Data(ReachData),
    /// Exit code; the last message.
    End(i32),
}

impl Client {
    /// Opens a stream to a task, or to the first running task of a service.
    pub async fn open_container_stream(
        &self,
        reference: &str,
        what: What,
    ) -> Result<ContainerStream> {
        self.open_stream("", reference, what).await
    }

    /// Opens a stream into a standalone container of a node, for network checks.
    pub async fn open_standalone_container_stream(
        &self,
        node: &str,
        container: &str,
        what: What,
    ) -> Result<ContainerStream> {
        self.open_stream(node, container, what).await
    }

    /// Opens a stream to the volumes or the engine of a node.
    pub async fn open_node_stream(&self, node: &str, what: What) -> Result<ContainerStream> {
        self.open_stream(node, "", what).await
    }

    async fn open_stream(
        &self,
        node: &str,
        reference: &str,
        what: What,
    ) -> Result<ContainerStream> {
        let open = Reach {
            node: node.to_owned(),
            reference: reference.to_owned(),
            what: Some(what),
        };
        let (to, requests) = mpsc::channel(WAITING_MAX);
        let sender = ContainerSender(to);
        sender.send_item(reach_request::Item::Open(open)).await?;
        let mut control = self.control_client()?;
        // The call is not retried, because the command could run twice.
        let call = control.reach(ReceiverStream::new(requests));
        let mut responses = self.call_with_timeout(call).await?;
        let first = tokio::time::timeout(self.timeout(), responses.message());
        let first = first.await.map_err(|_| self.timeout_error())??;
        match first.and_then(|first| first.item) {
            Some(Item::Reached(names)) => Ok(ContainerStream {
                names,
                to: sender,
                from: ContainerReceiver(responses),
            }),
            _ => Err(Error::unavailable("cannot reach the node")),
        }
    }
}

impl ContainerSender {
    async fn send_item(&self, item: reach_request::Item) -> Result<()> {
        let request = ReachRequest { item: Some(item) };
        self.0
            .send(request)
            .await
            .map_err(|_| Error::unavailable("the container is no longer reachable"))
    }

    /// Sends bytes; waits while the buffer is full (backpressure).
    pub async fn send_data(&self, data: impl Into<hyper::body::Bytes>) -> Result<()> {
        self.send_item(reach_request::Item::Data(data.into())).await
    }

    /// Sends `input`, and then its end. Returns `false` if the container is gone before.
    pub async fn forward_input(self, mut input: impl AsyncRead + Unpin) -> bool {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(read @ 1..) = input.read(&mut chunk).await {
            let data = chunk.get(..read).unwrap_or_default().to_vec();
            if self.send_data(data).await.is_err() {
                return false;
            }
        }
        // An error means that the other side is gone.
        let _ = self.close_input().await;
        true
    }

    /// Closes the input; output still arrives.
    pub async fn close_input(&self) -> Result<()> {
        self.send_item(reach_request::Item::End(ReachInputEnd {}))
            .await
    }

    /// Sends the size of the client's terminal.
    pub async fn resize_terminal(&self, size: TerminalSize) -> Result<()> {
        self.send_item(reach_request::Item::Size(size)).await
    }
}

impl ContainerReceiver {
    /// Returns the next message. Nothing follows an end or an error.
    pub async fn next(&mut self) -> Result<ContainerMessage> {
        loop {
            let response = self.0.message().await?;
            match response.map(|response| response.item) {
                Some(Some(Item::Data(data))) => return Ok(ContainerMessage::Data(data)),
                Some(Some(Item::End(end))) => return Ok(ContainerMessage::End(end.exit_code)),
                Some(Some(Item::Reached(_)) | None) => {}
                None => return Err(Error::unavailable("lost the connection to the container")),
            }
        }
    }

    /// Reads the stream to its end and returns all data; for short responses.
    pub async fn read_to_end(mut self) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        while let ContainerMessage::Data(data) = self.next().await? {
            if all.len() + data.data.len() > RESPONSE_BYTES_MAX {
                return Err(Error::internal("the node's response is too large"));
            }
            all.extend_from_slice(&data.data);
        }
        Ok(all)
    }
}
