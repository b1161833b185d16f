//! Raft's gRPC service for the other managers.

use std::io::Write;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use openraft::errors::RaftError;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use skep_proto::clock::to_duration;
use skep_proto::transport::{Peer, caller};
use skep_proto::v1::raft_server::Raft as RaftRpc;
use skep_proto::v1::{
    RaftAddMemberRequest, RaftAppend, RaftAppended, RaftConfirmRequest, RaftConfirmResponse,
    RaftEvidenceRequest, RaftEvidenceResponse, RaftHelloRequest, RaftHelloResponse, RaftLinkBeat,
    RaftMemberResponse, RaftProbeRequest, RaftProbeResponse, RaftReadIndexRequest,
    RaftReadIndexResponse, RaftRemoveMemberRequest, RaftReport, RaftReportRequest,
    RaftSnapshotResponse, RaftStepDownRequest, RaftStepDownResponse, RaftTransferRequest,
    RaftTransferResponse, RaftVoteRequest, RaftVoteResponse, SnapshotChunk,
};
use skep_proto::{Error, LEVEL, host};
use tempfile::TempPath;
use tonic::{Request, Response, Status, Streaming};

use crate::consensus::convert::{
    append_from_proto, append_result_to_proto, log_id_from_proto, log_id_to_proto,
    member_from_proto, require_vote, vote_to_proto,
};
use crate::consensus::core::ConsensusCore;
use crate::consensus::health::HealthProblem;
use crate::consensus::members::MembershipChange;
use crate::consensus::store::{EncryptedFileWriter, SNAPSHOT_BYTES_MAX, SnapshotFile};
use crate::consensus::types::{RaftId, Snapshot, TypeConfig, Vote};
use crate::identity::authorize_raft_member;
use crate::seam::RpcResult;

/// How long to wait for this manager's own evidence of a failure that a caller reports.
const EVIDENCE_TIMEOUT: Duration = Duration::from_millis(30);
/// Timeout between two chunks of a snapshot.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum time spent on a membership change or leadership transfer for a caller.
const CHANGE_MAX: Duration = Duration::from_secs(120);

type ResponseStream<T> = RpcResult<BoxStream<'static, Result<T, Status>>>;

/// Serves Raft calls to managers of this cluster that have not been removed.
#[derive(Clone)]
pub struct RaftService(pub(in crate::consensus) Arc<ConsensusCore>);

impl RaftService {
    /// Returns the calling manager, unless it was removed.
    fn authorize_manager<T>(&self, request: &Request<T>) -> Result<Peer, Status> {
        let caller = caller(request)?;
        let world = self.0.published.world.load();
        Ok(authorize_raft_member(&world, &caller)?.clone())
    }

    /// Returns the message of a manager, if the addressee that `to` reads from it is this one.
    fn authorize_message<T>(
        &self,
        request: Request<T>,
        to: impl Fn(&T) -> RaftId,
    ) -> Result<T, Status> {
        self.authorize_manager(&request)?;
        self.check_recipient(to(request.get_ref()))?;
        Ok(request.into_inner())
    }

    fn check_recipient(&self, to: RaftId) -> Result<(), Status> {
        let me = self.0.me.raft_id;
        if to == me {
            return Ok(());
        }
        Err(Error::precondition(format!(
            "the manager at this address has Raft id {me}, not {to}"
        ))
        .into())
    }

    /// Whether an election may ignore the leader's valid lease, because this manager has evidence
    /// that the leader's process is gone, or the leader announced a transfer.
    async fn may_ignore_leader_lease(&self, request: &RaftVoteRequest) -> bool {
        if !request.leadership_transfer {
            return false;
        }
        let evidence = &self.0.evidence;
        match self.0.vote_and_last_log_id().await {
            Ok((vote, _)) if vote.committed => {
                evidence
                    .may_ignore_leader_lease(vote, EVIDENCE_TIMEOUT)
                    .await
            }
            _ => false,
        }
    }

    /// Answers a request for a vote with `decision`, which is not awaited if this manager abstains.
    async fn respond_to_vote(
        &self,
        request: &RaftVoteRequest,
        decision: impl Future<Output = Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>>>,
    ) -> RpcResult<RaftVoteResponse> {
        let (core, eligibility) = (&self.0, &self.0.eligibility);
        core.check_for_lost_entries(request.acknowledged.as_ref())
            .await?;
        let response = if eligibility.is_abstaining() {
            let (vote, last) = core.vote_and_last_log_id().await?;
            VoteResponse::new(vote, last, false)
        } else {
            decision.await.map_err(consensus_stopped_status)?
        };
        let candidate = request.vote.as_ref().map(|vote| vote.node);
        Ok(Response::new(RaftVoteResponse {
            vote: Some(vote_to_proto(&response.vote)),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(log_id_to_proto),
            acknowledged: candidate.and_then(|id| eligibility.acknowledged_log_id(id)),
        }))
    }

    /// Refuses a leader that this manager is known to have helped to replace.
    fn reject_deposed_leader(&self, leader: &Vote) -> Result<(), Status> {
        if self.0.eligibility.is_deposed_leader(leader) {
            Err(Error::precondition("a newer leader has been elected").into())
        } else {
            Ok(())
        }
    }
}

fn vote_request_from_proto(request: &RaftVoteRequest) -> Result<VoteRequest<TypeConfig>, Status> {
    let last = request.last.as_ref().map(log_id_from_proto);
    Ok(VoteRequest::new(require_vote(request.vote.as_ref())?, last))
}

fn consensus_stopped_status(error: impl std::fmt::Display) -> Status {
    Error::unavailable(format!("consensus has stopped on this manager: {error}")).into()
}

fn deadline_after(from_now_ns: i64) -> Instant {
    Instant::now() + to_duration(from_now_ns).min(CHANGE_MAX)
}

#[tonic::async_trait]
impl RaftRpc for RaftService {
    type AppendStream = BoxStream<'static, Result<RaftAppended, Status>>;
    type LinkStream = BoxStream<'static, Result<RaftLinkBeat, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<RaftAppend>>,
    ) -> ResponseStream<RaftAppended> {
        self.authorize_manager(&request)?;
        let caller = caller(&request)?;
        let refusal = Arc::new(OnceLock::new());
        let (service, why) = (self.clone(), refusal.clone());
        let requests = request
            .into_inner()
            .map(move |message| {
                let message = message?;
                service.check_recipient(message.to)?;
                let world = service.0.published.world.load();
                authorize_raft_member(&world, &caller)?;
                let request = append_from_proto(message)
                    .map_err(|error| Status::from(Error::invalid("append", error.to_string())))?;
                service.reject_deposed_leader(&request.vote)?;
                Ok(request)
            })
            .scan((), move |(), request: Result<_, Status>| {
                let request = request.map_err(|status| {
                    let _ = why.set(status);
                });
                futures_util::future::ready(request.ok())
            });
        let answers = self.0.raft.stream_append(requests);
        let answers = answers.map(|answer| match answer {
            Ok(answer) => Ok(append_result_to_proto(&answer)),
            Err(fatal) => Err(consensus_stopped_status(fatal)),
        });
        let last = futures_util::stream::once(async move { refusal.get().cloned() })
            .filter_map(|refusal| futures_util::future::ready(refusal.map(Err)));
        let open = answers
            .chain(last)
            .take_until(self.0.stop.clone().cancelled_owned());
        Ok(Response::new(open.boxed()))
    }

    async fn vote(&self, request: Request<RaftVoteRequest>) -> RpcResult<RaftVoteResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let mut vote = vote_request_from_proto(&message)?;
        vote.leadership_transfer = self.may_ignore_leader_lease(&message).await;
        self.respond_to_vote(&message, self.0.raft.vote(vote)).await
    }

    async fn pre_vote(&self, request: Request<RaftVoteRequest>) -> RpcResult<RaftVoteResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let vote = vote_request_from_proto(&message)?;
        self.respond_to_vote(&message, self.0.raft.pre_vote(vote))
            .await
    }

    async fn transfer_leader(
        &self,
        request: Request<RaftTransferRequest>,
    ) -> RpcResult<RaftTransferResponse> {
        let peer = self.authorize_manager(&request)?;
        let message = request.into_inner();
        self.check_recipient(message.to)?;
        let vote = require_vote(message.from_leader.as_ref())?;
        let leader = self.0.member(vote.leader_id.node_id);
        if leader.is_none_or(|leader| leader.node_id != peer.node_id) {
            return Err(Error::permission("only the leader can transfer leadership").into());
        }
        self.0.evidence.record_leadership_transfer(vote);
        if message.successor == self.0.me.raft_id && self.0.eligibility.is_abstaining() {
            let refused = HealthProblem::LostWrites.to_string();
            return Ok(Response::new(RaftTransferResponse { refused }));
        }
        let last = message.last.as_ref().map(log_id_from_proto);
        let request = TransferLeaderRequest::new(vote, message.successor, last);
        let answer = self.0.raft.handle_transfer_leader(request).await;
        let refused = match answer.map_err(consensus_stopped_status)? {
            Ok(()) => String::new(),
            Err(error) => error.to_string(),
        };
        Ok(Response::new(RaftTransferResponse { refused }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotChunk>>,
    ) -> RpcResult<RaftSnapshotResponse> {
        self.authorize_manager(&request)?;
        let (vote, snapshot) = self.receive_snapshot(request.into_inner()).await?;
        self.reject_deposed_leader(&vote)?;
        let installed = self.0.raft.install_full_snapshot(vote, snapshot).await;
        let installed = installed.map_err(consensus_stopped_status)?;
        Ok(Response::new(RaftSnapshotResponse {
            vote: Some(vote_to_proto(&installed.vote)),
        }))
    }

    async fn confirm(
        &self,
        request: Request<RaftConfirmRequest>,
    ) -> RpcResult<RaftConfirmResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let leader = require_vote(message.leader.as_ref())?.leader_id;
        Ok(Response::new(RaftConfirmResponse {
            follows: self.0.current_vote().await?.leader_id == leader
                && !self.0.eligibility.is_abstaining(),
        }))
    }

    async fn read_index(
        &self,
        request: Request<RaftReadIndexRequest>,
    ) -> RpcResult<RaftReadIndexResponse> {
        let peer = self.authorize_manager(&request)?;
        let message = request.into_inner();
        self.check_recipient(message.to)?;
        let member = self.0.member(message.from);
        let is_member = member.is_some_and(|member| member.node_id == peer.node_id);
        let follows = require_vote(message.leader.as_ref())?;
        let asker = is_member.then_some((message.from, follows));
        let log_id = self.0.read_index_as_leader(asker).await?;
        Ok(Response::new(RaftReadIndexResponse {
            log_id: Some(log_id_to_proto(&log_id)),
        }))
    }

    async fn evidence(
        &self,
        request: Request<RaftEvidenceRequest>,
    ) -> RpcResult<RaftEvidenceResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let evidence = &self.0.evidence;
        let gone = evidence
            .wait_until_confirmed_dead(message.leader, EVIDENCE_TIMEOUT)
            .await;
        let (vote, last) = self.0.vote_and_last_log_id().await?;
        Ok(Response::new(RaftEvidenceResponse {
            // A takeover must neither count on this manager nor wait for it.
            gone: gone && !self.0.eligibility.is_abstaining(),
            vote: Some(vote_to_proto(&vote)),
            last: last.as_ref().map(log_id_to_proto),
        }))
    }

    async fn link(
        &self,
        request: Request<Streaming<RaftLinkBeat>>,
    ) -> ResponseStream<RaftLinkBeat> {
        self.authorize_manager(&request)?;
        let mut theirs = request.into_inner();
        // Reads the other side's stream only to detect its end.
        let until_theirs_ends = async move { while let Ok(Some(_)) = theirs.message().await {} };
        let mut reports = self.0.report.subscribe();
        reports.mark_changed();
        let beat = self.0.build_peer_heartbeat();
        let beats = futures_util::stream::unfold(reports, move |mut reports| async move {
            reports.changed().await.ok()?;
            Some((Ok(beat), reports))
        });
        let ours = beats
            .take_until(until_theirs_ends)
            .take_until(self.0.stop.clone().cancelled_owned());
        Ok(Response::new(ours.boxed()))
    }

    async fn hello(&self, request: Request<RaftHelloRequest>) -> RpcResult<RaftHelloResponse> {
        self.authorize_manager(&request)?;
        Ok(Response::new(RaftHelloResponse {
            raft_id: self.0.me.raft_id,
            node_id: self.0.me.member.node_id.clone(),
            level: LEVEL,
        }))
    }

    async fn report(&self, request: Request<RaftReportRequest>) -> RpcResult<RaftReport> {
        self.authorize_message(request, |message| message.to)?;
        Ok(Response::new(self.0.report.borrow().clone()))
    }

    async fn probe(&self, request: Request<RaftProbeRequest>) -> RpcResult<RaftProbeResponse> {
        self.authorize_message(request, |message| message.to)?;
        let problem = self.0.probe_local_disk().await.unwrap_or_default();
        Ok(Response::new(RaftProbeResponse { problem }))
    }

    async fn add_member(
        &self,
        request: Request<RaftAddMemberRequest>,
    ) -> RpcResult<RaftMemberResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let member = message.member.map(member_from_proto);
        let (raft_id, member) = member.ok_or_else(|| Error::invalid("member", "is missing"))?;
        let by = deadline_after(message.deadline_ns);
        let change = MembershipChange::Add(raft_id, member);
        self.0.change_members_as_leader(&change, by).await?;
        Ok(Response::new(RaftMemberResponse {}))
    }

    async fn remove_member(
        &self,
        request: Request<RaftRemoveMemberRequest>,
    ) -> RpcResult<RaftMemberResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let by = deadline_after(message.deadline_ns);
        let change = MembershipChange::Remove(message.raft_id);
        self.0.change_members_as_leader(&change, by).await?;
        Ok(Response::new(RaftMemberResponse {}))
    }

    async fn step_down(
        &self,
        request: Request<RaftStepDownRequest>,
    ) -> RpcResult<RaftStepDownResponse> {
        let message = self.authorize_message(request, |message| message.to)?;
        let by = deadline_after(message.deadline_ns);
        self.0.transfer_leadership(by).await?;
        Ok(Response::new(RaftStepDownResponse {}))
    }
}

impl RaftService {
    /// Receives a snapshot into a separate file and verifies it.
    async fn receive_snapshot(
        &self,
        mut chunks: Streaming<SnapshotChunk>,
    ) -> Result<(Vote, Snapshot), Status> {
        let first = next_chunk(&mut chunks)
            .await?
            .ok_or_else(|| Error::invalid("snapshot", "is empty"))?;
        self.check_recipient(first.to)?;
        let vote = require_vote(first.vote.as_ref())?;
        let total = first.total_bytes;
        if total > SNAPSHOT_BYTES_MAX {
            let text = format!("snapshot is too large: {total} bytes");
            return Err(Error::invalid("snapshot.total_bytes", text).into());
        }
        let name = format!("{}.part", rand::random::<u64>());
        let path = self.0.place.snapshot_dir().join(name);
        let sealer = self.0.place.sealer().clone();
        let (mut file, path) = run_blocking(move || {
            let path = TempPath::try_from_path(path)?;
            Ok((EncryptedFileWriter::create(&path, &sealer)?, path))
        })
        .await?;
        let mut received = 0;
        let mut chunk = Some(first);
        while let Some(SnapshotChunk { data, .. }) = chunk {
            received += data.len() as u64;
            if received > total {
                break;
            }
            file = run_blocking(move || file.write_all(&data).map(|()| file)).await?;
            chunk = next_chunk(&mut chunks).await?;
        }
        let sealer = self.0.place.sealer().clone();
        let checked = run_blocking(move || {
            file.finish()?;
            let file = SnapshotFile::open_temporary(path, &sealer)?;
            let length = file.length();
            if length != total {
                let text = format!("incomplete snapshot: received {length} of {total} bytes");
                return Err(std::io::Error::other(text));
            }
            Ok(Snapshot {
                meta: file.verify()?,
                snapshot: file,
            })
        });
        Ok((vote, checked.await?))
    }
}

async fn next_chunk(
    chunks: &mut Streaming<SnapshotChunk>,
) -> Result<Option<SnapshotChunk>, Status> {
    tokio::time::timeout(CHUNK_TIMEOUT, chunks.message())
        .await
        .map_err(|_| Status::deadline_exceeded("snapshot transfer stalled"))?
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let done = host::spawn_blocking(work).await;
    Ok(done.map_err(|error| Status::internal(error.to_string()))??)
}
