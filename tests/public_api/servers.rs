//! Servers with the methods and stream types of the release. They stop compiling if one of these
//! changes, or if a trait gains a required item.

use futures_util::stream::BoxStream;
use skep_proto::v1::*;
use tonic::{Code, Request, Response, Status, Streaming};

/// Implements every method.
struct Complete;

/// Implements only the stream types.
struct Bare;

macro_rules! servers {
    ($($module:ident::$service:ident {
        $(fn $call:ident($request:ty) -> $response:ty;)*
        $(type $stream:ident = $open:ident($opening:ty) -> $item:ty;)*
    })*) => {$(
        #[tonic::async_trait]
        impl $module::$service for Complete {
            $(async fn $call(&self, _: Request<$request>) -> Result<Response<$response>, Status> {
                Err(Status::aborted(""))
            })*
            $(
                type $stream = BoxStream<'static, Result<$item, Status>>;
                async fn $open(
                    &self,
                    _: Request<$opening>,
                ) -> Result<Response<Self::$stream>, Status> {
                    Err(Status::aborted(""))
                }
            )*
        }

        impl $module::$service for Bare {
            $(type $stream = BoxStream<'static, Result<$item, Status>>;)*
        }
    )*};
}

servers! {
    control_server::Control {
        fn write(WriteRequest) -> WriteResponse;
        fn get(GetRequest) -> Object;
        fn list(ListRequest) -> ListResponse;
        fn mark(MarkRequest) -> StateMark;
        fn plan(PlanRequest) -> PlanResponse;
        fn check(CheckRequest) -> CheckResponse;
        fn check_rights(CheckRightsRequest) -> CheckRightsResponse;
        fn explain(ExplainRequest) -> Explanation;
        fn end_manager(EndManagerRequest) -> EndManagerResponse;
        fn check_networks(CheckNetworksRequest) -> CheckNetworksResponse;
        fn load(LoadRequest) -> LoadResponse;
        fn get_unlock_key(UnlockKeyRequest) -> UnlockKeyResponse;
        type WatchStream = watch(WatchRequest) -> Event;
        type LogsStream = logs(LogsRequest) -> LogsResponse;
        type ReachStream = reach(Streaming<ReachRequest>) -> ReachResponse;
        type BackupStream = backup(BackupRequest) -> BackupPart;
        type AuditStream = audit(AuditRequest) -> AuditResponse;
        type VolumesStream = volumes(VolumesRequest) -> NodeVolumes;
        type MoveVolumeStream = move_volume(MoveVolumeRequest) -> VolumeMoved;
    }
    dispatch_server::Dispatch {
        fn publish_logs(Streaming<LogsPublished>) -> PublishLogsResponse;
        type SessionStream = session(Streaming<WorkerMessage>) -> LeaderMessage;
        type HeartbeatsStream = heartbeats(Streaming<Heartbeat>) -> HeartbeatReply;
        type ReachedStream = reached(Streaming<ReachResponse>) -> ReachRequest;
    }
    identity_server::Identity {
        fn root_certificate(RootCertificateRequest) -> RootCertificateResponse;
        fn issue(IssueRequest) -> IssueResponse;
        fn renew(RenewRequest) -> IssueResponse;
        fn renew_expired(RenewExpiredRequest) -> IssueResponse;
    }
    images_server::Images {
        fn resolve(ResolveImageRequest) -> ResolvedImage;
        fn locate(LocateImageRequest) -> ImageSources;
        fn needed(NeededImagesRequest) -> NeededImages;
        fn may_read(MayReadRequest) -> MayReadResponse;
        type ListStream = list(ListImagesRequest) -> NodeImages;
        type PushStream = push(PushImageRequest) -> PushedImage;
    }
    image_peer_server::ImagePeer {
        fn held(HeldRequest) -> NodeImages;
        fn lookup(ResolveImageRequest) -> ResolvedImage;
        type ReadPartStream = read_part(ReadPartRequest) -> PartChunk;
        type TakeStream = take(TakeImageRequest) -> TakenImage;
    }
    local_server::Local {
        fn info(InfoRequest) -> InfoResponse;
        fn init(InitRequest) -> InitResponse;
        fn join(JoinRequest) -> JoinResponse;
        fn restore(Streaming<RestoreRequest>) -> RestoreResponse;
        fn rejoin(RejoinRequest) -> RejoinResponse;
        fn leave(LeaveRequest) -> LeaveResponse;
        fn unlock(UnlockRequest) -> UnlockResponse;
        fn issue_operator(IssueOperatorRequest) -> IssueOperatorResponse;
    }
    raft_server::Raft {
        fn vote(RaftVoteRequest) -> RaftVoteResponse;
        fn pre_vote(RaftVoteRequest) -> RaftVoteResponse;
        fn transfer_leader(RaftTransferRequest) -> RaftTransferResponse;
        fn install_snapshot(Streaming<SnapshotChunk>) -> RaftSnapshotResponse;
        fn confirm(RaftConfirmRequest) -> RaftConfirmResponse;
        fn read_index(RaftReadIndexRequest) -> RaftReadIndexResponse;
        fn evidence(RaftEvidenceRequest) -> RaftEvidenceResponse;
        fn hello(RaftHelloRequest) -> RaftHelloResponse;
        fn add_member(RaftAddMemberRequest) -> RaftMemberResponse;
        fn remove_member(RaftRemoveMemberRequest) -> RaftMemberResponse;
        fn step_down(RaftStepDownRequest) -> RaftStepDownResponse;
        type AppendStream = append(Streaming<RaftAppend>) -> RaftAppended;
        type LinkStream = link(Streaming<RaftLinkBeat>) -> RaftLinkBeat;
    }
    volume_peer_server::VolumePeer {
        type ReadStream = read(ReadOfferedVolume) -> VolumeChunk;
    }
}

#[tokio::test]
async fn a_method_that_a_server_lacks_answers_unimplemented() {
    use images_server::Images;

    let call = Bare.may_read(Request::new(Default::default())).await;
    assert_eq!(call.unwrap_err().code(), Code::Unimplemented);
    let stream = Bare.push(Request::new(Default::default())).await;
    assert_eq!(stream.err().unwrap().code(), Code::Unimplemented);
    let served = Complete.may_read(Request::new(Default::default())).await;
    assert_eq!(served.unwrap_err().code(), Code::Aborted);
}
