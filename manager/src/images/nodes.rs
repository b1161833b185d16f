//! Client calls to the nodes, on the port that each of them announces.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use skep_proto::objects::Identified;
use skep_proto::transport::{ClientTlsMode, DialOptions, dial_lazy};
use skep_proto::v1::image_peer_client::ImagePeerClient;
use skep_proto::v1::{ImageSource, Node, NodeState, ResolveImageRequest, ResolvedImage};
use skep_proto::{Error, Result};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::ImagesService;

/// Maximum message size; a list of all images of a host fits.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

impl ImagesService {
    /// Returns a client for a node; it connects on first use.
    pub(super) fn image_peer_client(&self, node: &Node) -> Result<ImagePeerClient<Channel>> {
        let addr = peer_addr(node).ok_or_else(|| {
            let name = node.hostname();
            let message = format!("node {name} does not accept connections from other nodes");
            Error::precondition(message)
                .on(format!("node {}", node.id()))
                .hint("check its log for the reason; older versions do not support this")
        })?;
        let options = DialOptions {
            connect_timeout: Duration::from_secs(2),
            node_id: Some(node.id().to_owned()),
            ..DialOptions::default()
        };
        let trust = ClientTlsMode::Credentials(self.credentials.clone());
        let channel = dial_lazy(&addr, &trust, &options);
        Ok(ImagePeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Asks a node's engine which image a name refers to.
    pub(super) async fn look_up_image(
        &self,
        node: &Node,
        request: ResolveImageRequest,
        limit: Duration,
    ) -> Result<ResolvedImage> {
        let mut peer = self.image_peer_client(node)?;
        call_with_timeout(limit, peer.lookup(request)).await
    }
}

/// Waits for a response, with a timeout.
pub async fn call_with_timeout<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T> {
    let answer = tokio::time::timeout(limit, call).await;
    Ok(answer.map_err(|_| node_timeout_error(limit))??.into_inner())
}

/// Error of a node that did not respond within `limit`.
pub fn node_timeout_error(limit: Duration) -> Error {
    Error::timeout(format!("the node did not respond within {limit:?}"))
}

/// Whether the node is ready, and so worth a call.
pub fn is_up(node: &Node) -> bool {
    node.state() == NodeState::Ready
}

/// Returns the address at which other nodes reach this one, if it announces one.
pub fn peer_addr(node: &Node) -> Option<String> {
    let port = node.description.as_ref().map_or(0, |d| d.peer_port);
    let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
    let ip: IpAddr = node.addr().parse().ok()?;
    Some(SocketAddr::new(ip, port).to_string())
}

/// Returns the node as a source for an image.
pub fn image_source(node: &Node, relay: bool) -> Option<ImageSource> {
    Some(ImageSource {
        node_id: node.id().to_owned(),
        hostname: node.hostname().to_owned(),
        addr: peer_addr(node)?,
        relay,
    })
}
