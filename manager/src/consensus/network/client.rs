//! Raft's client calls to the other managers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use openraft::base::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use skep_proto::host;
use skep_proto::v1::raft_client::RaftClient;
use skep_proto::v1::{
    RaftHelloRequest, RaftTransferRequest, RaftVoteRequest, RaftVoteResponse, SnapshotChunk,
};
use tonic::Status;
use tonic::transport::Channel;

use super::heartbeats::HeartbeatStream;
use super::{PeerConnections, TrafficClass};
use crate::consensus::abstain::VotingEligibility;
use crate::consensus::convert::{
    append_result_from_proto, append_to_proto, log_id_from_proto, log_id_to_proto, require_vote,
    vote_to_proto,
};
use crate::consensus::failure_detector::PeerFailureDetector;
use crate::consensus::store::{PublishedState, SnapshotFile};
use crate::consensus::types::{Member, RaftId, Snapshot, TypeConfig, Vote};

/// Timeout for opening a stream, including a connection that may have to be dialled first.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
/// Size of a snapshot chunk in one message, bytes.
const CHUNK_BYTES: usize = 256 << 10;

type RpcError = RPCError<TypeConfig>;

/// Factory for the clients that Raft asks for.
#[derive(Clone)]
pub(in crate::consensus) struct PeerClientFactory {
    pub peers: Arc<PeerConnections>,
    pub evidence: Arc<PeerFailureDetector>,
    pub eligibility: Arc<VotingEligibility>,
    pub published: Arc<PublishedState>,
}

/// Client for one manager.
pub(in crate::consensus) struct PeerClient {
    network: PeerClientFactory,
    target: RaftId,
    addr: String,
    /// Whether the client carries log entries or heartbeats.
    class: TrafficClass,
    beats: HeartbeatStream,
}

impl PeerClientFactory {
    fn peer_client(&self, target: RaftId, member: &Member, class: TrafficClass) -> PeerClient {
        PeerClient {
            network: self.clone(),
            target,
            addr: member.addr.clone(),
            class,
            beats: HeartbeatStream::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for PeerClientFactory {
    type Network = PeerClient;

    async fn new_client(&mut self, target: RaftId, node: &Member) -> PeerClient {
        self.peer_client(target, node, TrafficClass::Log)
    }

    async fn new_heartbeat_client(&mut self, target: RaftId, node: &Member) -> PeerClient {
        self.peer_client(target, node, TrafficClass::Control)
    }
}

impl PeerClient {
    fn client(&self, class: TrafficClass) -> RaftClient<Channel> {
        self.network.peers.client(self.target, &self.addr, class)
    }

    /// Refuses to send the state to a manager of an older version, which would lose parts of it: one
    /// that was away when the state's level was raised. Asks a manager without an open link, because
    /// its process may be another than the last known one.
    async fn check_schema_level(&self, client: &mut RaftClient<Channel>) -> Result<(), RpcError> {
        let (network, target, addr) = (&self.network, self.target, &self.addr);
        let needed = network.published.world.load().level();
        if needed <= 1 {
            return Ok(());
        }
        let known = match network.evidence.schema_level(target) {
            Some(level) if network.evidence.is_up(target) => level,
            _ => {
                call_with_timeout(OPEN_TIMEOUT, client.hello(RaftHelloRequest {}))
                    .await?
                    .level
            }
        };
        if known.max(1) >= needed {
            return Ok(());
        }
        Err(status_to_rpc_error(Status::failed_precondition(format!(
            "the manager at {addr} runs an older version of Skep that does not support state \
             level {needed}: upgrade it"
        ))))
    }

    fn vote_request_to_proto(&self, request: &VoteRequest<TypeConfig>) -> RaftVoteRequest {
        RaftVoteRequest {
            to: self.target,
            vote: Some(vote_to_proto(&request.vote)),
            last: request.last_log_id.as_ref().map(log_id_to_proto),
            leadership_transfer: request.leadership_transfer,
            acknowledged: self.network.eligibility.acknowledged_log_id(self.target),
        }
    }

    /// Asks for a vote, unless this manager may not campaign. The answer may show that it has lost
    /// entries, and then does not count.
    async fn request_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
        ask: impl Future<Output = Result<RaftVoteResponse, RpcError>>,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let eligibility = &self.network.eligibility;
        if !eligibility.may_campaign() {
            return Ok(VoteResponse::new(Vote::new(0, 0), None, false));
        }
        let response = ask.await?;
        let acknowledged = response.acknowledged.as_ref().map(log_id_from_proto);
        let counts = eligibility.may_count_votes(acknowledged, request.last_log_id);
        Ok(VoteResponse {
            vote: require_vote(response.vote.as_ref()).map_err(decode_error)?,
            vote_granted: response.granted && counts,
            last_log_id: response.last.as_ref().map(log_id_from_proto),
        })
    }
}

fn status_to_rpc_error(status: Status) -> RpcError {
    let text = format!("{}: {}", status.code(), status.message());
    match status.code() {
        // The manager counts as unreachable, so that Raft retries after a pause, not at once.
        tonic::Code::Unavailable
        | tonic::Code::PermissionDenied
        | tonic::Code::FailedPrecondition
        | tonic::Code::Unimplemented => RPCError::Unreachable(Unreachable::from_string(text)),
        _ => RPCError::Network(NetworkError::from_string(text)),
    }
}

fn decode_error(error: io::Error) -> RpcError {
    RPCError::Unreachable(Unreachable::new(&error))
}

/// Waits up to `timeout` for the response to a call.
async fn call_with_timeout<T>(
    timeout: Duration,
    answer: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, RpcError> {
    let status = match tokio::time::timeout(timeout, answer).await {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) => status,
        Err(_) => Status::deadline_exceeded(format!("no response within {timeout:?}")),
    };
    Err(status_to_rpc_error(status))
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RpcError> {
        let once = futures_util::stream::iter([request]);
        let mut answers = self.stream_append(once, option).await?;
        match answers.next().await {
            Some(answer) => answer.map(Into::into),
            None => Err(status_to_rpc_error(Status::unavailable(
                "the Raft append stream ended without a response",
            ))),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RpcError>>, RpcError>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let (target, mut client) = (self.target, self.client(self.class));
        Box::pin(async move {
            // Raft's backoff for an unreachable manager runs inside its request stream, so without
            // waiting for the first request it would never take effect.
            let Some(first) = input.next().await else {
                return Ok(futures_util::stream::empty().boxed());
            };
            if self.class == TrafficClass::Control {
                // A heartbeat is a single request.
                let pause = option.hard_ttl() / 2;
                let request = append_to_proto(target, &first);
                let answer = self.beats.exchange_heartbeat(client, request, pause).await;
                let answer = answer.map_err(status_to_rpc_error)?;
                let answer = append_result_from_proto(&answer).map_err(decode_error)?;
                return Ok(futures_util::stream::iter([Ok(answer)]).boxed());
            }
            self.check_schema_level(&mut client).await?;
            let requests = futures_util::stream::iter([first])
                .chain(input)
                .map(move |request| append_to_proto(target, &request));
            let answers = call_with_timeout(OPEN_TIMEOUT, client.append(requests)).await?;
            let answers = answers.map(|answer| match answer {
                Ok(answer) => append_result_from_proto(&answer).map_err(decode_error),
                Err(status) => Err(status_to_rpc_error(status)),
            });
            Ok(answers.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let message = self.vote_request_to_proto(&request);
        let mut client = self.client(TrafficClass::Control);
        let ask = call_with_timeout(option.hard_ttl(), client.vote(message));
        self.request_vote(&request, ask).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let message = self.vote_request_to_proto(&request);
        let mut client = self.client(TrafficClass::Control);
        let ask = call_with_timeout(option.hard_ttl(), client.pre_vote(message));
        self.request_vote(&request, ask).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let mut client = self.client(TrafficClass::Bulk);
        self.check_schema_level(&mut client).await?;
        let chunks = snapshot_chunks(self.target, vote, snapshot.snapshot);
        let sent = call_with_timeout(option.hard_ttl(), client.install_snapshot(chunks));
        tokio::select! {
            answer = sent => {
                let answer = answer?;
                let vote = require_vote(answer.vote.as_ref()).map_err(decode_error)?;
                Ok(SnapshotResponse::new(vote))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        // This manager, too, has to allow the successor's election.
        let leader = *request.from_leader();
        self.network.evidence.record_leadership_transfer(leader);
        let message = RaftTransferRequest {
            to: self.target,
            from_leader: Some(vote_to_proto(&leader)),
            successor: *request.to_node_id(),
            last: request.last_log_id().map(log_id_to_proto),
        };
        let mut client = self.client(TrafficClass::Control);
        let answer = call_with_timeout(option.hard_ttl(), client.transfer_leader(message)).await?;
        if answer.refused.is_empty() {
            return Ok(Ok(()));
        }
        Err(status_to_rpc_error(Status::aborted(answer.refused)))
    }
}

/// Streams a snapshot in chunks, read at the receiver's pace.
fn snapshot_chunks(
    to: RaftId,
    vote: Vote,
    file: SnapshotFile,
) -> impl Stream<Item = SnapshotChunk> + Send + 'static {
    let length = file.length();
    futures_util::stream::unfold(0u64, move |offset| {
        let file = file.clone();
        async move {
            if offset >= length {
                return None;
            }
            let read = host::spawn_blocking(move || file.read_chunk(offset, CHUNK_BYTES)).await;
            // An error ends the stream; the receiver notices that it got less than announced.
            let data = read
                .ok()?
                .inspect_err(|error| tracing::warn!(%error, "cannot read the Raft snapshot to send to another manager"))
                .ok()?;
            let next = offset + data.len() as u64;
            let chunk = SnapshotChunk {
                data,
                to,
                vote: (offset == 0).then(|| vote_to_proto(&vote)),
                total_bytes: length,
            };
            Some((chunk, next))
        }
    })
}
