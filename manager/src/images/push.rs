//! Pushes an image from this manager's engine to other nodes. The nodes form chains: each one
//! fetches from the one before it, while that one is still receiving.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{BoxStream, StreamExt};
use skep_core::resolve;
use skep_proto::objects::Identified;
use skep_proto::v1::{
    HeldImage, Node, PushImageRequest, PushedImage, TakeImageRequest, TakenImage,
};
use skep_proto::{Code, Error, Result};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::nodes::{call_with_timeout, image_source, is_up};
use super::sources::CHAIN_MAX;
use super::{ImagesService, NodeImages};

/// Timeout for a node to start, or to report that it has the image.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait for the manager's own node to announce its port, just after the swarm was founded.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
const SETTLE_PAUSE: Duration = Duration::from_millis(50);
/// Maximum progress messages queued for the client.
const PROGRESS_MAX: usize = 64;

type ProgressSender = mpsc::Sender<Result<PushedImage, Status>>;

impl ImagesService {
    /// Returns this manager's own node, after a short wait if it has yet to announce its port.
    pub(super) async fn local_node(&self) -> Result<Arc<Node>> {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let node = self.follow.world().node(&self.node_id).cloned();
            let is_late = Instant::now() >= deadline;
            match node {
                Some(node) if is_late || image_source(&node, false).is_some() => return Ok(node),
                None if is_late => {
                    return Err(Error::unavailable("this manager has not caught up yet")
                        .hint("try again in a moment, or use another manager"));
                }
                _ => tokio::time::sleep(SETTLE_PAUSE).await,
            }
        }
    }

    /// Returns the image as this manager's engine has it.
    async fn find_local_image(&self, node: &Node, reference: &str) -> Result<HeldImage> {
        let NodeImages { images, .. } = self.images_on_node(node, reference).await?;
        images.into_iter().next().ok_or_else(|| {
            let message = format!("the engine on {} has no image {reference}", node.hostname());
            Error::new(Code::NotFound, message)
                .on(format!("image {reference}"))
                .hint(
                    "build, pull or load the image on that host first; `docker image ls` lists the \
                     available images",
                )
        })
    }

    /// Starts to push the image to every target node, and streams the progress.
    pub(super) async fn push_local_image(
        &self,
        request: PushImageRequest,
    ) -> Result<BoxStream<'static, Result<PushedImage, Status>>> {
        let own = self.local_node().await?;
        let image = self.find_local_image(&own, &request.reference).await?;
        let origin = image_source(&own, false).ok_or_else(|| {
            Error::precondition("this node does not accept connections from other nodes")
        })?;
        let targets = self.push_target_nodes(&request, &own)?;
        let names = if is_image_name(&image, &request.reference) {
            vec![request.reference]
        } else {
            Vec::new()
        };
        let (progress, waiting) = mpsc::channel(PROGRESS_MAX);
        let service = self.clone();
        tokio::spawn(async move {
            // Last node that has started and can serve the image, and its position in its chain.
            let mut before: Option<(Arc<Node>, usize)> = None;
            for node in targets {
                let place = before.as_ref().map_or(0, |(_, place)| place + 1) % CHAIN_MAX;
                let relay = before.as_ref().filter(|_| place > 0);
                let relay = relay.and_then(|(node, _)| image_source(node, true));
                let take = TakeImageRequest {
                    image_id: image.image_id.clone(),
                    names: names.clone(),
                    sources: relay.into_iter().chain([origin.clone()]).collect(),
                };
                let ids = [&image.image_id].into_iter().chain(&image.other_ids);
                ids.for_each(|id| service.grants.grant(node.id(), id, Instant::now()));
                let (first, rest) = match service.start_transfer(&node, take).await {
                    Ok((first, rest)) => (first, Some(rest)),
                    Err(error) => (transfer_failure_response(error), None),
                };
                let over = first.done || !first.error.is_empty();
                if !send_progress(&progress, &node, first).await {
                    return;
                }
                if let Some(rest) = rest.filter(|_| !over) {
                    tokio::spawn(forward_progress(progress.clone(), node.clone(), rest));
                    before = Some((node, place));
                }
            }
        });
        Ok(ReceiverStream::new(waiting).boxed())
    }

    /// Returns the target nodes, except this manager's own node, which has the image.
    fn push_target_nodes(&self, request: &PushImageRequest, own: &Node) -> Result<Vec<Arc<Node>>> {
        let world = self.follow.world();
        let mut targets: Vec<Arc<Node>> = if request.nodes.is_empty() {
            world.nodes().filter(|n| is_up(n)).cloned().collect()
        } else {
            let named = request.nodes.iter();
            let named = named.map(|node| resolve::node(&world, node).cloned());
            named.collect::<Result<_>>()?
        };
        targets.retain(|node| node.id() != own.id());
        // Ordered by id, because a node waits for an image still arriving elsewhere only if that
        // node's id is smaller, which prevents cycles.
        targets.sort_by(|a, b| a.id().cmp(b.id()));
        targets.dedup_by(|a, b| a.id() == b.id());
        Ok(targets)
    }

    /// Starts the transfer to a node. Its first message comes when it can serve the image to the
    /// next node, or already has it.
    async fn start_transfer(
        &self,
        node: &Node,
        take: TakeImageRequest,
    ) -> Result<(TakenImage, Streaming<TakenImage>)> {
        let mut peer = self.image_peer_client(node)?;
        let begun = async {
            let mut stream = peer.take(take).await?.into_inner();
            let first = stream.message().await?;
            let first = first.ok_or_else(|| {
                Status::unavailable(
                    "the image transfer ended unexpectedly, without an error message",
                )
            })?;
            Ok(tonic::Response::new((first, stream)))
        };
        call_with_timeout(BEGIN_TIMEOUT, begun).await
    }
}

/// Whether `reference` is a name of the image, rather than an id.
fn is_image_name(image: &HeldImage, reference: &str) -> bool {
    let full = format!("{reference}:latest");
    let mut names = image.names.iter();
    names.any(|name| *name == reference || *name == full)
}

fn transfer_failure_response(error: Error) -> TakenImage {
    TakenImage {
        error: error.message,
        ..TakenImage::default()
    }
}

/// Returns false if the client is gone.
async fn send_progress(progress: &ProgressSender, node: &Node, taken: TakenImage) -> bool {
    let pushed = PushedImage {
        node_id: node.id().to_owned(),
        hostname: node.hostname().to_owned(),
        taken: Some(taken),
    };
    progress.send(Ok(pushed)).await.is_ok()
}

/// Forwards a node's progress until its transfer ends. If the client is gone, the node's stream is
/// dropped, and the node cancels.
async fn forward_progress(
    progress: ProgressSender,
    node: Arc<Node>,
    mut rest: Streaming<TakenImage>,
) {
    loop {
        let taken = tokio::select! {
            taken = rest.message() => taken,
            () = progress.closed() => return,
        };
        let taken = match taken {
            Ok(Some(taken)) => taken,
            Ok(None) => transfer_failure_response(Error::unavailable(
                "the node ended the image transfer unexpectedly, without an error message",
            )),
            Err(status) => transfer_failure_response(status.into()),
        };
        let over = taken.done || !taken.error.is_empty();
        if !send_progress(&progress, &node, taken).await || over {
            return;
        }
    }
}
