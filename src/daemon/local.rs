//! gRPC services on the local socket: the daemon's own, and those of this host's manager, if it has
//! one.

use std::pin::Pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use skep_proto::access::ANSWER_BYTES_MAX;
use skep_proto::transport::Origin;
use skep_proto::v1::control_server::{Control, ControlServer};
use skep_proto::v1::images_server::Images;
use skep_proto::v1::local_server::Local as LocalApi;
use skep_proto::v1::{
    AuditRequest, AuditResponse, BackupPart, BackupRequest, CheckNetworksRequest,
    CheckNetworksResponse, CheckRequest, CheckResponse, CheckRightsRequest, CheckRightsResponse,
    EndManagerRequest, EndManagerResponse, Event, ExplainRequest, Explanation, GetRequest,
    ImageSources, InfoRequest, InfoResponse, InitRequest, InitResponse, IssueOperatorRequest,
    IssueOperatorResponse, JoinRequest, JoinResponse, LeaveRequest, LeaveResponse,
    ListImagesRequest, ListRequest, ListResponse, LoadRequest, LoadResponse, LocateImageRequest,
    LogsRequest, LogsResponse, MarkRequest, MayReadRequest, MayReadResponse, MoveVolumeRequest,
    NeededImages, NeededImagesRequest, NodeImages, NodeVolumes, Object, PlanRequest, PlanResponse,
    PushImageRequest, PushedImage, ReachRequest, ReachResponse, RejoinRequest, RejoinResponse,
    ResolveImageRequest, ResolvedImage, RestoreRequest, RestoreResponse, StateMark,
    UnlockKeyRequest, UnlockKeyResponse, UnlockRequest, UnlockResponse, VolumeMoved,
    VolumesRequest, WatchRequest, WriteRequest, WriteResponse,
};
use skep_proto::{Code, Error};
use tonic::{Request, Response, Status, Streaming};

use super::node::Host;
use super::restore::ReceivedBackup;

/// Maximum size of a request on this host's sockets, bytes.
const REQUEST_BYTES_MAX: usize = 8 << 20;

type RpcResult<T> = Result<Response<T>, Status>;
type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The daemon's own gRPC service: init, join, leave, unlock and status.
pub struct LocalService(Arc<Host>);

impl LocalService {
    /// Creates the gRPC service for this host.
    pub fn new(host: Arc<Host>) -> Self {
        Self(host)
    }
}

#[tonic::async_trait]
impl LocalApi for LocalService {
    async fn info(&self, _: Request<InfoRequest>) -> RpcResult<InfoResponse> {
        Ok(Response::new(self.0.info().await))
    }

    async fn init(&self, request: Request<InitRequest>) -> RpcResult<InitResponse> {
        let (host, request) = (self.0.clone(), request.into_inner());
        Ok(Response::new(
            run_to_completion(async move { host.init(request).await }).await?,
        ))
    }

    async fn join(&self, request: Request<JoinRequest>) -> RpcResult<JoinResponse> {
        let (host, request) = (self.0.clone(), request.into_inner());
        Ok(Response::new(
            run_to_completion(async move { host.join(request).await }).await?,
        ))
    }

    async fn restore(
        &self,
        request: Request<Streaming<RestoreRequest>>,
    ) -> RpcResult<RestoreResponse> {
        self.0.require_inactive()?;
        let received = ReceivedBackup::from_stream(request.into_inner()).await?;
        let host = self.0.clone();
        Ok(Response::new(
            run_to_completion(async move { host.restore(received).await }).await?,
        ))
    }

    async fn rejoin(&self, request: Request<RejoinRequest>) -> RpcResult<RejoinResponse> {
        let (host, request) = (self.0.clone(), request.into_inner());
        run_to_completion(async move { host.rejoin(request.remote_addrs).await }).await?;
        Ok(Response::new(RejoinResponse {}))
    }

    async fn leave(&self, request: Request<LeaveRequest>) -> RpcResult<LeaveResponse> {
        let (host, force) = (self.0.clone(), request.into_inner().force);
        run_to_completion(async move { host.leave(force).await }).await?;
        Ok(Response::new(LeaveResponse {}))
    }

    async fn unlock(&self, request: Request<UnlockRequest>) -> RpcResult<UnlockResponse> {
        let (host, key) = (self.0.clone(), request.into_inner().key);
        run_to_completion(async move { host.unlock(&key).await }).await?;
        Ok(Response::new(UnlockResponse {}))
    }

    async fn issue_operator(
        &self,
        request: Request<IssueOperatorRequest>,
    ) -> RpcResult<IssueOperatorResponse> {
        let origin = Origin::from_request(&request);
        let issued = self.0.issue_operator(request.get_ref(), &origin);
        Ok(Response::new(issued.await?))
    }
}

/// Runs a change of this host to completion, even if the client disconnects.
async fn run_to_completion<T: Send + 'static>(
    change: impl Future<Output = skep_proto::Result<T>> + Send + 'static,
) -> skep_proto::Result<T> {
    tokio::spawn(change)
        .await
        .map_err(|e| Error::internal(format!("failed to apply the change: {e}")))?
}

/// gRPC services of this host's current manager, to which requests are forwarded.
pub struct ManagerProxy(Arc<Host>);

impl ManagerProxy {
    /// Creates the gRPC services for this host.
    pub fn new(host: Arc<Host>) -> Self {
        Self(host)
    }
}

/// Returns the gRPC server of the control service for this host's sockets.
pub(crate) fn control_server<T: Control>(service: T) -> ControlServer<T> {
    ControlServer::new(service)
        .max_decoding_message_size(REQUEST_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX)
}

/// Returns the error of a host that is not a manager, with Docker Swarm's message.
pub(super) fn not_a_manager(in_a_swarm: bool) -> Error {
    if in_a_swarm {
        Error::new(
            Code::NotManager,
            "This node is not a swarm manager. Worker nodes can't be used to view or modify \
             cluster state.",
        )
        .hint(
            "run this command on a manager, connect to one with --host, or promote this node \
             from a manager: skep node promote NODE",
        )
    } else {
        Error::new(Code::NotManager, "This node is not a swarm manager.").hint(
            "connect this node to a swarm with skep swarm init or skep swarm join, and try again",
        )
    }
}

// Methods name `BoxStream` and not `Self::…Stream`: for each that does, the compiler proves anew that
// the whole host is `Send` and `Sync`, which takes about a second.
#[tonic::async_trait]
impl Control for ManagerProxy {
    type WatchStream = BoxStream<Event>;
    type LogsStream = BoxStream<LogsResponse>;
    type ReachStream = BoxStream<ReachResponse>;
    type BackupStream = BoxStream<BackupPart>;
    type AuditStream = BoxStream<AuditResponse>;
    type VolumesStream = BoxStream<NodeVolumes>;
    type MoveVolumeStream = BoxStream<VolumeMoved>;

    async fn write(&self, request: Request<WriteRequest>) -> RpcResult<WriteResponse> {
        self.0.control().await?.write(request).await
    }

    async fn get(&self, request: Request<GetRequest>) -> RpcResult<Object> {
        self.0.control().await?.get(request).await
    }

    async fn list(&self, request: Request<ListRequest>) -> RpcResult<ListResponse> {
        self.0.control().await?.list(request).await
    }

    async fn mark(&self, request: Request<MarkRequest>) -> RpcResult<StateMark> {
        self.0.control().await?.mark(request).await
    }

    async fn watch(&self, request: Request<WatchRequest>) -> RpcResult<BoxStream<Event>> {
        let stream = self.0.control().await?.watch(request).await?;
        Ok(stream.map_into())
    }

    async fn explain(&self, request: Request<ExplainRequest>) -> RpcResult<Explanation> {
        self.0.control().await?.explain(request).await
    }

    async fn plan(&self, request: Request<PlanRequest>) -> RpcResult<PlanResponse> {
        self.0.control().await?.plan(request).await
    }

    async fn check(&self, request: Request<CheckRequest>) -> RpcResult<CheckResponse> {
        self.0.control().await?.check(request).await
    }

    async fn check_rights(
        &self,
        request: Request<CheckRightsRequest>,
    ) -> RpcResult<CheckRightsResponse> {
        self.0.control().await?.check_rights(request).await
    }

    async fn logs(&self, request: Request<LogsRequest>) -> RpcResult<BoxStream<LogsResponse>> {
        let stream = self.0.control().await?.logs(request).await?;
        Ok(stream.map_into())
    }

    async fn reach(
        &self,
        request: Request<Streaming<ReachRequest>>,
    ) -> RpcResult<BoxStream<ReachResponse>> {
        let stream = self.0.control().await?.reach(request).await?;
        Ok(stream.map_into())
    }

    async fn end_manager(
        &self,
        request: Request<EndManagerRequest>,
    ) -> RpcResult<EndManagerResponse> {
        self.0.control().await?.end_manager(request).await
    }

    async fn check_networks(
        &self,
        request: Request<CheckNetworksRequest>,
    ) -> RpcResult<CheckNetworksResponse> {
        self.0.control().await?.check_networks(request).await
    }

    async fn load(&self, request: Request<LoadRequest>) -> RpcResult<LoadResponse> {
        self.0.control().await?.load(request).await
    }

    async fn get_unlock_key(
        &self,
        request: Request<UnlockKeyRequest>,
    ) -> RpcResult<UnlockKeyResponse> {
        self.0.control().await?.get_unlock_key(request).await
    }

    async fn backup(&self, request: Request<BackupRequest>) -> RpcResult<BoxStream<BackupPart>> {
        let stream = self.0.control().await?.backup(request).await?;
        Ok(stream.map_into())
    }

    async fn audit(&self, request: Request<AuditRequest>) -> RpcResult<BoxStream<AuditResponse>> {
        let stream = self.0.control().await?.audit(request).await?;
        Ok(stream.map_into())
    }

    async fn volumes(&self, request: Request<VolumesRequest>) -> RpcResult<BoxStream<NodeVolumes>> {
        let stream = self.0.control().await?.volumes(request).await?;
        Ok(stream.map_into())
    }

    async fn move_volume(
        &self,
        request: Request<MoveVolumeRequest>,
    ) -> RpcResult<BoxStream<VolumeMoved>> {
        let stream = self.0.control().await?.move_volume(request).await?;
        Ok(stream.map_into())
    }
}

#[tonic::async_trait]
impl Images for ManagerProxy {
    type ListStream = BoxStream<NodeImages>;
    type PushStream = BoxStream<PushedImage>;

    async fn list(&self, request: Request<ListImagesRequest>) -> RpcResult<BoxStream<NodeImages>> {
        let stream = self.0.images().await?.list(request).await?;
        Ok(stream.map_into())
    }

    async fn resolve(&self, request: Request<ResolveImageRequest>) -> RpcResult<ResolvedImage> {
        self.0.images().await?.resolve(request).await
    }

    async fn push(&self, request: Request<PushImageRequest>) -> RpcResult<BoxStream<PushedImage>> {
        let stream = self.0.images().await?.push(request).await?;
        Ok(stream.map_into())
    }

    async fn locate(&self, request: Request<LocateImageRequest>) -> RpcResult<ImageSources> {
        self.0.images().await?.locate(request).await
    }

    async fn needed(&self, request: Request<NeededImagesRequest>) -> RpcResult<NeededImages> {
        self.0.images().await?.needed(request).await
    }

    async fn may_read(&self, request: Request<MayReadRequest>) -> RpcResult<MayReadResponse> {
        self.0.images().await?.may_read(request).await
    }
}

/// Boxes a response stream of any type.
trait BoxResponseStream<T> {
    fn map_into(self) -> Response<BoxStream<T>>;
}

impl<T, S> BoxResponseStream<T> for Response<S>
where
    S: Stream<Item = Result<T, Status>> + Send + 'static,
{
    fn map_into(self) -> Response<BoxStream<T>> {
        self.map(|stream| stream.boxed() as BoxStream<T>)
    }
}
