//! Answers the leader's look-ups of image tags, as a node does by asking its engine's registry.

use std::net::SocketAddr;

use futures_util::stream::BoxStream;
use skep_proto::transport::{AcceptOptions, Credentials, accept_by_role_on_listener};
use skep_proto::v1::image_peer_server::{ImagePeer, ImagePeerServer};
use skep_proto::v1::{PartChunk, ResolveImageRequest, ResolvedImage, TakenImage};
use skep_proto::{Error, Result, host};
use tokio::runtime::Handle;
use tonic::{Request, Response, Status};

use crate::engine::REGISTRY_PORT;
use crate::shared_state::SharedHandle;
use crate::system::network::ip;

/// Image whose tag moves. No manager reaches its registry directly.
pub const FOLLOWED_IMAGE: &str = "registry.invalid/app:latest";

struct Registry(SharedHandle);

#[tonic::async_trait]
impl ImagePeer for Registry {
    type ReadPartStream = BoxStream<'static, Result<PartChunk, Status>>;
    type TakeStream = BoxStream<'static, Result<TakenImage, Status>>;

    async fn lookup(
        &self,
        request: Request<ResolveImageRequest>,
    ) -> Result<Response<ResolvedImage>, Status> {
        let (tag, revision) = (&request.get_ref().reference, self.0.lock().pushed);
        Ok(Response::new(ResolvedImage {
            pinned: format!("{tag}@sha256:{revision:064x}"),
            ..ResolvedImage::default()
        }))
    }
}

/// Serves managers until the process ends.
pub fn serve(host: usize, credentials: Credentials, board: SharedHandle) -> Result<()> {
    let listener = host::listen(SocketAddr::new(ip(host), REGISTRY_PORT));
    let listener = listener.map_err(|error| Error::internal(error.to_string()))?;
    let options = AcceptOptions::default();
    let accepted =
        accept_by_role_on_listener(listener, credentials, options, Handle::current(), None);
    tokio::spawn(async move {
        // The listener ends with any of its streams.
        let _others = (accepted.members, accepted.strangers);
        let service = ImagePeerServer::new(Registry(board));
        let server = tonic::transport::Server::builder().add_service(service);
        server.serve_with_incoming(accepted.managers).await
    });
    Ok(())
}
