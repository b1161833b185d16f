//! gRPC service that other nodes and managers call for images. Its listener serves volumes, too.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt};
use skep_proto::access::AccessLayer;
use skep_proto::response_queue::{Writer, response_channel};
use skep_proto::transport::{AcceptOptions, PeerRole, accept_with_options, caller};
use skep_proto::v1::image_peer_server::{ImagePeer, ImagePeerServer};
use skep_proto::v1::{
    HeldRequest, LocateImageRequest, NodeImages, PartChunk, ReadPartRequest, ResolveImageRequest,
    ResolvedImage, TakeImageRequest, TakenImage,
};
use skep_proto::{Error, Result};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::ImageDistributor;
use super::digest::Digest;
use super::in_flight::wait_for_result;
use super::offer::BlobSource;
use super::resolve::resolve_image;
use crate::engine::{parse_credentials, to_peer_error};
use crate::runtime::RuntimeError;
use crate::volumes::VolumeTransfers;

/// Maximum concurrent blob transfers; further readers are told to ask another node.
const READS_MAX: usize = 256;
/// Maximum concurrent calls over one connection.
const STREAMS_MAX: u32 = 512;
/// Maximum chunks buffered for a slow reader.
const WAITING_MAX: usize = 4;
/// Maximum time in which a reader takes nothing; then its answer ends, and another one gets its place.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Interval of keepalives to a waiting reader.
const KEEPALIVE: Duration = Duration::from_secs(2);

type RpcResult<T> = Result<Response<T>, Status>;
type RpcStream<T> = BoxStream<'static, Result<T, Status>>;

/// Serves requests for images and volumes until the Tokio task is aborted.
pub async fn serve(images: Arc<ImageDistributor>, peers: &VolumeTransfers, listener: TcpListener) {
    let options = AcceptOptions {
        pending_max: 1_024,
        // Callers without a certificate get no answer on this port.
        strangers_max: 1,
        stranger_timeout: Duration::from_secs(1),
        ..AcceptOptions::default()
    };
    let incoming = accept_with_options(listener, images.context.credentials.clone(), options);
    let own = images.clone();
    let access = AccessLayer::new(move |peer| own.ensure_swarm_member(peer));
    let volumes = peers.server(images.context.client.clone());
    let service = ImagePeerService {
        images,
        reads: Arc::new(Semaphore::new(READS_MAX)),
    };
    let served = tonic::transport::Server::builder()
        .tcp_nodelay(true)
        .max_concurrent_streams(STREAMS_MAX)
        .layer(access)
        .add_service(ImagePeerServer::new(service))
        .add_service(volumes)
        .serve_with_incoming(incoming)
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the server for image and volume transfers between nodes failed");
    }
}

struct ImagePeerService {
    images: Arc<ImageDistributor>,
    reads: Arc<Semaphore>,
}

impl ImagePeerService {
    /// Admits nodes with one of `roles`; returns the node's id.
    fn authorise_peer<T>(&self, request: &Request<T>, roles: &[PeerRole]) -> Result<String> {
        let caller = caller(request)?;
        Ok(caller.require_role(roles)?.node_id.clone())
    }

    /// Admits current managers only, because a certificate outlives a demotion and a removal, and
    /// managers are trusted to say which image a name refers to.
    fn authorise_manager<T>(&self, request: &Request<T>) -> Result<()> {
        let node_id = self.authorise_peer(request, &[PeerRole::Manager])?;
        if self.images.is_manager(&node_id) {
            return Ok(());
        }
        Err(Error::permission(format!(
            "node {node_id} is not in the leader's list of managers"
        )))
    }
}

fn parse_digest(field: &str, text: &str) -> Result<Digest> {
    Digest::parse(text)
        .ok_or_else(|| Error::invalid(field, format!("{text:?} is not a sha256 digest")))
}

fn to_status(error: RuntimeError) -> Status {
    to_peer_error(error).into()
}

#[tonic::async_trait]
impl ImagePeer for ImagePeerService {
    type ReadPartStream = RpcStream<PartChunk>;
    type TakeStream = RpcStream<TakenImage>;

    async fn read_part(
        &self,
        request: Request<ReadPartRequest>,
    ) -> RpcResult<Self::ReadPartStream> {
        let reader = self.authorise_peer(&request, &[PeerRole::Worker, PeerRole::Manager])?;
        let asked = request.into_inner();
        let id = parse_digest("image_id", &asked.image_id)?;
        let part = parse_digest("digest", &asked.digest)?;
        let place = self.reads.clone().try_acquire_owned().map_err(|_| {
            let text = format!("this node is already sending {READS_MAX} image blobs");
            Error::new(skep_proto::Code::Exhausted, text)
        })?;
        let (chunks, answer) = response_channel(WAITING_MAX, PAUSE_MAX);
        let images = self.images.clone();
        tokio::spawn(async move {
            let _place = place;
            let sending = send_blob(&images, &reader, &id, &part, asked.offset, &chunks);
            let sent = tokio::select! {
                sent = sending => sent,
                () = chunks.closed() => return,
            };
            if let Err(status) = sent {
                chunks.send(Err(status)).await;
            }
        });
        Ok(Response::new(answer.boxed()))
    }

    async fn held(&self, request: Request<HeldRequest>) -> RpcResult<NodeImages> {
        self.authorise_manager(&request)?;
        let held = self.images.list_images(&request.get_ref().reference);
        Ok(Response::new(NodeImages {
            images: held.await.map_err(to_status)?,
            hostname: self.images.hostname.clone(),
            ..NodeImages::default()
        }))
    }

    async fn lookup(&self, request: Request<ResolveImageRequest>) -> RpcResult<ResolvedImage> {
        self.authorise_manager(&request)?;
        let asked = request.into_inner();
        let credentials = parse_credentials(&asked.registry_auth).map_err(to_status)?;
        let context = &self.images.context;
        let resolved = resolve_image(context, &asked.reference, !asked.local, credentials);
        Ok(Response::new(ResolvedImage {
            hostname: self.images.hostname.clone(),
            ..resolved.await.map_err(to_status)?
        }))
    }

    async fn take(&self, request: Request<TakeImageRequest>) -> RpcResult<Self::TakeStream> {
        self.authorise_manager(&request)?;
        let asked = request.into_inner();
        let id = parse_digest("image_id", &asked.image_id)?;
        let context = &self.images.context;
        let has_it = context.ids.local_id(&context.client, &id).await;
        let (news, answer) = response_channel(WAITING_MAX, PAUSE_MAX);
        let is_missing = has_it.map_err(to_status)?.is_none();
        let (sources, query) = (Some(asked.sources), LocateImageRequest::default());
        let flight =
            is_missing.then(|| self.images.join_or_start_fetch(&id, false, sources, query));
        let images = self.images.clone();
        tokio::spawn(async move {
            let mut last = TakenImage::default();
            let taken = async {
                if let Some(flight) = flight {
                    wait_for_result(flight, |progress| {
                        last.done_bytes = progress.done_bytes;
                        last.total_bytes = progress.total_bytes;
                        // A slow reader skips this update and gets a later one.
                        news.try_send(Ok(last.clone()));
                    })
                    .await?;
                }
                for name in &asked.names {
                    images.tag(&id, name).await?;
                }
                Ok(())
            };
            let taken: Result<(), RuntimeError> = tokio::select! {
                taken = taken => taken,
                () = news.closed() => return,
            };
            last.done = taken.is_ok();
            last.error = taken.err().map(|e| e.to_string()).unwrap_or_default();
            news.send(Ok(last)).await;
        });
        Ok(Response::new(answer.boxed()))
    }
}

type ChunkSender = Writer<Result<PartChunk, Status>>;

async fn send_blob(
    images: &ImageDistributor,
    reader: &str,
    id: &Digest,
    digest: &Digest,
    offset: u64,
    chunks: &ChunkSender,
) -> Result<(), Status> {
    with_keepalives(images.authorise_read(reader, id), false, chunks).await?;
    let offer = images.choose_blob_source(id, digest, reader)?;
    let held = matches!(offer, BlobSource::Export(_));
    let readable = images.wait_until_readable(offer, id, digest, reader);
    let part = with_keepalives(readable, held, chunks).await?;
    let broken = |error: std::io::Error| Status::from(Error::unavailable(error.to_string()));
    let size = with_keepalives(part.size(), false, chunks)
        .await
        .map_err(broken)?;
    let first = PartChunk {
        size,
        ..PartChunk::default()
    };
    if !chunks.send(Ok(first)).await {
        return Ok(());
    }
    let mut data = std::pin::pin!(part.read(offset));
    while let Some(data) = with_keepalives(data.next(), false, chunks).await {
        let data = data.map_err(broken)?;
        let chunk = PartChunk {
            size,
            data,
            held: false,
        };
        if !chunks.send(Ok(chunk)).await {
            return Ok(());
        }
    }
    Ok(())
}

/// Waits, and sends the reader periodic keepalives. `held`: this node has the blob, so the reader
/// should wait instead of asking another one.
async fn with_keepalives<T>(wait: impl Future<Output = T>, held: bool, chunks: &ChunkSender) -> T {
    tokio::pin!(wait);
    loop {
        if let Ok(done) = tokio::time::timeout(KEEPALIVE, &mut wait).await {
            return done;
        }
        chunks.try_send(Ok(PartChunk {
            held,
            ..PartChunk::default()
        }));
    }
}
