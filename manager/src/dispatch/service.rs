//! gRPC service for workers: finds the current term, authorizes the caller, starts streams.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{BoxStream, Empty, StreamExt, empty};
use skep_proto::transport::{Peer, caller};
use skep_proto::v1::dispatch_server::{Dispatch, DispatchServer};
use skep_proto::v1::{
    Heartbeat, HeartbeatReply, LeaderMessage, LogsPublished, PublishLogsResponse, ReachRequest,
    ReachResponse, WorkerMessage,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::service::{LayerExt, Layered};
use tonic::{Request, Response, Status, Streaming};
use tower::util::{MapResponse, MapResponseLayer};

use super::authorize::authorize_node;
use super::close_reason::not_leader_status;
use super::leadership_term::LeadershipTerm;
use super::outbox::{attach_streaming_body, outbox_channel};
use super::{Dispatcher, MESSAGE_BYTES_MAX, heartbeat, logs, reach, session};
use crate::seam::RpcResult;

/// How long a call waits for a newly elected manager to start dispatching.
const BEGIN_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a worker's call waits for a leader to be elected. Otherwise very many workers would
/// retry all the time.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

type ResponseMapper = fn(hyper::Response<Body>) -> hyper::Response<Body>;

/// gRPC server for workers, in which sessions have a response body of their own.
pub type Server = Layered<
    MapResponse<DispatchServer<DispatchService>, ResponseMapper>,
    DispatchServer<DispatchService>,
>;

/// gRPC service for workers.
#[derive(Debug)]
pub struct DispatchService(Dispatcher);

impl DispatchService {
    /// Returns the current term's state, if this manager leads, and the calling node.
    async fn authorize_as_leader<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(Arc<LeadershipTerm>, Peer, String), Status> {
        let term = self.0.current_term(BEGIN_TIMEOUT).await?;
        let (peer, addr) = authorize_node(&self.0.shared.follow.world(), &caller(request)?)?;
        Ok((term, peer, addr))
    }
}

impl Dispatcher {
    /// Returns the gRPC service for workers, to be mounted on the cluster listener.
    pub fn service(&self) -> Server {
        let server = DispatchServer::new(DispatchService(self.clone()));
        let server = server.max_decoding_message_size(MESSAGE_BYTES_MAX);
        MapResponseLayer::new(attach_streaming_body as ResponseMapper).named_layer(server)
    }

    /// Returns the current term's state. A newly elected manager gets `timeout` to create it.
    pub(super) async fn current_term(
        &self,
        timeout: Duration,
    ) -> Result<Arc<LeadershipTerm>, Status> {
        let mut known = self.shared.follow.leadership();
        let decided = known
            .wait_for(|now| now.is_self || now.leader.as_ref().is_some_and(|l| !l.addr.is_empty()));
        let _ = tokio::time::timeout(ELECTION_TIMEOUT, decided).await;
        let leadership = self.shared.leadership();
        if !leadership.is_self {
            return Err(not_leader_status(&leadership));
        }
        let mut terms = self.terms.clone();
        if let Ok(Ok(term)) = tokio::time::timeout(timeout, terms.wait_for(Option::is_some)).await
            && let Some(term) = term.clone()
        {
            return Ok(term);
        }
        Err(not_leader_status(&leadership))
    }
}

#[tonic::async_trait]
impl Dispatch for DispatchService {
    type SessionStream = Empty<Result<LeaderMessage, Status>>;
    type HeartbeatsStream = ReceiverStream<Result<HeartbeatReply, Status>>;
    type ReachedStream = BoxStream<'static, Result<ReachRequest, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<WorkerMessage>>,
    ) -> RpcResult<Self::SessionStream> {
        let (term, peer, addr) = self.authorize_as_leader(&request).await?;
        let (outbox, sent) = outbox_channel();
        let inbound = request.into_inner();
        tokio::spawn(session::run(term, peer, addr, inbound, outbox));
        let mut response = Response::new(empty());
        response.extensions_mut().insert(sent);
        Ok(response)
    }

    async fn heartbeats(
        &self,
        request: Request<Streaming<Heartbeat>>,
    ) -> RpcResult<Self::HeartbeatsStream> {
        let (term, peer, _) = self.authorize_as_leader(&request).await?;
        let member = term.node_entry(&peer.node_id);
        let (replies, messages) = mpsc::channel(heartbeat::REPLIES_MAX);
        tokio::spawn(heartbeat::serve_heartbeats(
            term,
            member,
            request.into_inner(),
            replies,
        ));
        Ok(Response::new(ReceiverStream::new(messages)))
    }

    async fn publish_logs(
        &self,
        request: Request<Streaming<LogsPublished>>,
    ) -> RpcResult<PublishLogsResponse> {
        let (term, peer, _) = self.authorize_as_leader(&request).await?;
        logs::relay_node_logs(&term, &peer.node_id, request.into_inner()).await?;
        Ok(Response::new(PublishLogsResponse {}))
    }

    async fn reached(
        &self,
        request: Request<Streaming<ReachResponse>>,
    ) -> RpcResult<Self::ReachedStream> {
        let (term, peer, _) = self.authorize_as_leader(&request).await?;
        let requests =
            reach::accept_reverse_connection(&term, &peer.node_id, request.into_inner()).await?;
        Ok(Response::new(ReceiverStream::new(requests).map(Ok).boxed()))
    }
}
