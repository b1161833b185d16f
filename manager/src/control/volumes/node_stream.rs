//! Stream between this manager and the volumes of a node.

use std::time::Duration;

use futures_util::StreamExt;
use skep_proto::v1::reach::What;
use skep_proto::v1::reach_response::Item;
use skep_proto::v1::{Reach, ReachData, ReachRequest};
use skep_proto::{Error, Result};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::control::dependencies::ControlDependencies;
use crate::control::reach::ContainerResponses;

/// Maximum messages that wait for the node.
const WAITING_MAX: usize = 4;

/// An open stream. Dropping both halves closes it.
pub struct VolumeStream {
    pub to: mpsc::Sender<ReachRequest>,
    pub from: VolumeReceiver,
}

pub struct VolumeReceiver(ContainerResponses);

impl VolumeStream {
    /// Opens a stream to a node; `what` is about volumes.
    pub async fn open(parts: &ControlDependencies, node_id: &str, what: What) -> Result<Self> {
        let (to, requests) = mpsc::channel(WAITING_MAX);
        let reach = Reach {
            node: node_id.to_owned(),
            what: Some(what),
            ..Reach::default()
        };
        let requests = ReceiverStream::new(requests).map(Ok).boxed();
        let from = VolumeReceiver(parts.reach.reach(reach, requests, false).await?);
        Ok(Self { to, from })
    }
}

impl VolumeReceiver {
    /// Returns the next data; `None` at the end. Fails with the node's error, or when nothing
    /// arrives for `limit`.
    pub async fn next(&mut self, limit: Duration) -> Result<Option<ReachData>> {
        loop {
            let response = tokio::time::timeout(limit, self.0.next()).await;
            let silent = |_| Error::timeout(format!("the node has sent nothing for {limit:?}"));
            let response = response.map_err(silent)?;
            match response.transpose()?.map(|response| response.item) {
                Some(Some(Item::Data(data))) => return Ok(Some(data)),
                Some(Some(Item::End(end))) if end.error.is_empty() => return Ok(None),
                Some(Some(Item::End(end))) => return Err(Error::precondition(end.error)),
                Some(Some(Item::Reached(_)) | None) => {}
                None => return Err(Error::unavailable("the connection to the node was lost")),
            }
        }
    }
}
