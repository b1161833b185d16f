//! Messages that were `Copy` in the last release. A string, a list or a map among their fields would end
//! that.

const fn is_copy<T: Copy>() {}

macro_rules! copy {
    ($($name:ident)+) => {
        const _: () = { $(is_copy::<skep_proto::v1::$name>();)+ };
    };
}

copy! {
    AppArmor AttachStreams AuditLive BackupEnd BackupRequest Boundary CheckNetworksRequest
    DisconnectPolicy EndManagerRequest EndManagerResponse Global GlobalJob Goodbye Head Heartbeat
    HeartbeatReply HostLoad InfoRequest JobRun JobStatus LeaveRequest LeaveResponse ListPorts
    LoadPoint MarkRequest MayReadResponse NeededImagesRequest NodePermissions Pressure PruneFiles
    PublishLogsResponse RaftAppended RaftConfirmRequest RaftConfirmResponse RaftEvidenceRequest
    RaftEvidenceResponse RaftHelloRequest RaftLinkBeat RaftLogId RaftMatched RaftMemberResponse
    RaftReadIndexRequest RaftReadIndexResponse RaftRemoveMemberRequest RaftSettings
    RaftSnapshotResponse RaftStepDownRequest RaftStepDownResponse RaftTransferRequest RaftVote
    RaftVoteRequest RaftVoteResponse RaiseLevel ReachInputEnd ReachPort Rebalance RejoinResponse
    Replicated ReplicatedJob ResourceLimits ResourceRequirements Resources RestartPolicy
    RootCertificateRequest ShowUsage StateMark StatusAck TerminalSize TimeShift UnlockKeyRequest
    UnlockResponse UpdateConfig Watch
}
