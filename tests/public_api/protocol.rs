//! Public paths of `skep_proto::v1`, except for fields.

paths! {
    items skep_proto::v1: Affinity AppArmor Asker Assignment Assignments AttachStreams
        AttachedContainer AttachedContainers AuditBatch AuditFilter AuditGap AuditLive AuditRecord
        AuditRequest AuditResponse Availability Backends BackendsKey BackupEnd BackupEntry
        BackupHead BackupOutcome BackupPart BackupRequest BackupSchedule BackupStatus Boundary
        CertificateIssued Change CheckNetworksRequest CheckNetworksResponse CheckRequest
        CheckResponse CheckRightsRequest CheckRightsResponse Cluster ClusterSpec Companion
        CompanionKind CompanionStatus Concurrency Condition Config ContainerSpec ContainerStatus
        ContextGrant ContextRole CreateFile CreateJoinToken CreateNetwork CreateService Dependency
        Device DisconnectPolicy DnsConfig Encryption EndManagerRequest EndManagerResponse Endpoint
        EndpointMode EndpointSpec EngineDescription Error Event ExecCommand ExplainRequest
        Explanation FailureAction FetchVolume FetchedVolume FieldDiff File FileReference FileSpec
        Files Filter FilterTerm FollowImage FollowedImage GenericResource GetRequest Global
        GlobalJob Goodbye GpuRequest Head HealthCheck Heartbeat HeartbeatReply HeldConnections
        HeldImage HeldRequest HeldService Hello HoldSlot HostCheck HostLoad HostNetwork ImageSource
        ImageSources InfoRequest InfoResponse InitCluster InitRequest InitResponse
        IssueOperatorRequest IssueOperatorResponse IssueRequest IssueResponse JobRun JobStatus
        JoinRequest JoinResponse JoinTokens Kind LabelledToken LeaderMessage LeaveRequest
        LeaveResponse ListImagesRequest ListPorts ListProcesses ListRequest ListResponse ListVolumes
        Load LoadBatch LoadPoint LoadReading LoadRequest LoadResponse LocateImageRequest LogBatch
        LogDriver LogGap LogLine LogSource LogStream LogSubscription LogUnsubscribe LogsPublished
        LogsRequest LogsResponse ManagerPeer ManagerStatus Managers MarkRequest MayReadRequest
        MayReadResponse Meta MissedRuns Mount MountType MoveManager MoveVolumeRequest NeededImages
        NeededImagesRequest Network NetworkAddress NetworkAttachment NetworkReport NetworkSpec
        NetworkTables Node NodeDescription NodeImages NodeLost NodePatch NodePermissions NodeSeen
        NodeSpec NodeState NodeStatus NodeVolumes Notice Object OfferVolume Outcome PartChunk Peer
        Placement PlacementStrategy PlanRequest PlanResponse PlannedTask Platform Plugin PortConfig
        PortMode PortProtocol Pressure Privileges Problem PrometheusMeasure PruneFiles PruneNetworks
        PublishLogsResponse PushImageRequest PushedImage RaftAddMemberRequest RaftAppend
        RaftAppended RaftConfirmRequest RaftConfirmResponse RaftEntry RaftEvidenceRequest
        RaftEvidenceResponse RaftHelloRequest RaftHelloResponse RaftLinkBeat RaftLogId RaftMatched
        RaftMember RaftMemberResponse RaftMembership RaftReadIndexRequest RaftReadIndexResponse
        RaftRemoveMemberRequest RaftSettings RaftSnapshotHeader RaftSnapshotResponse
        RaftStepDownRequest RaftStepDownResponse RaftTransferRequest RaftTransferResponse RaftVote
        RaftVoteRequest RaftVoteResponse RaftVoters RaiseLevel Reach ReachData ReachEnd
        ReachInputEnd ReachOrder ReachPort ReachRequest ReachResponse Reachability Reached ReadFiles
        ReadOfferedVolume ReadPartRequest ReadVolume Rebalance RebalanceService Record RecordBackup
        RecordContext Refusal RefusedWrite RegisterNode RejoinRequest RejoinResponse Remembered
        Removal RemoveFile RemoveJoinToken RemoveNetwork RemoveNode RemoveService RemoveVolume
        RemovedNode RenewExpiredRequest RenewRequest ReplaceTask Replicated ReplicatedJob
        ReportStatuses ResolveImageRequest ResolvedImage ResourceLimits ResourceRequirements
        Resources RestartCondition RestartHistory RestartPolicy RestartService RestoreOptions
        RestoreRequest RestoreResponse RevokeContext Role RootCa RootCertificateRequest
        RootCertificateResponse RotateRootCa RunService ScaleByLoad ScalePeak ScaleService Scaled
        Scaling Schedule ScheduleStatus SeLinuxContext Seccomp Secret Service ServiceSpec SetManager
        SetStopped ShowUsage SlotBackup SlotHold SlotHome SlotVolume SnapshotChunk StateMark
        StatusAck StatusBatch SteerUpdate Subnet SwarmState TakeImageRequest TakenImage Task
        TaskLoad TaskPatch TaskPlace TaskReport TaskSpec TaskState TaskStatus Template TerminalSize
        TimeShift TrafficLoad Transaction TryWays Ulimit Unheard Unlisted UnlockKeyRequest
        UnlockKeyResponse UnlockRequest UnlockResponse UpdateCluster UpdateConfig UpdateFile
        UpdateNode UpdateOrder UpdateService UpdateStatus Verdict Volume VolumeBackup
        VolumeBackupStatus VolumeChunk VolumeList VolumeMoved VolumeUse VolumesRequest Watch
        WatchRequest Way WayTried WaysTried Welcome WhenBack WorkerMessage WriteFiles WriteRequest
        WriteResponse WriteVolume app_armor audit_response backup_entry change check_rights_request
        control_client control_server dispatch_client dispatch_server end_manager_request error
        event identity_client identity_server image_peer_client image_peer_server images_client
        images_server leader_message local_client local_server logs_response notice object
        planned_task raft_appended raft_client raft_entry raft_server reach reach_request
        reach_response record seccomp service_spec steer_update update_status volume_moved
        volume_peer_client volume_peer_server worker_message write_request;
    methods skep_proto::v1::AppArmor: mode set_mode;
    methods skep_proto::v1::Asker: role set_role;
    methods skep_proto::v1::Assignment: desired set_desired;
    methods skep_proto::v1::AuditRecord: role set_role;
    items skep_proto::v1::Availability: Active Pause Drain;
    methods skep_proto::v1::Availability: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::BackupSchedule: keep;
    methods skep_proto::v1::CertificateIssued: role set_role;
    methods skep_proto::v1::ClusterSpec: heartbeat_period_ns node_cert_expiry_ns set_strategy
        strategy task_history_limit;
    methods skep_proto::v1::Companion: kind set_kind;
    items skep_proto::v1::CompanionKind: Sidecar Init;
    methods skep_proto::v1::CompanionKind: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::CompanionStatus: set_state state;
    items skep_proto::v1::Concurrency: Forbid Replace Allow;
    methods skep_proto::v1::Concurrency: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::Condition: Started Healthy Completed;
    methods skep_proto::v1::Condition: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::ContainerSpec: files init shm_size_bytes stop_grace_period_ns;
    methods skep_proto::v1::ContainerStatus: exit_code;
    methods skep_proto::v1::ContextGrant: role set_role;
    items skep_proto::v1::ContextRole: Unspecified Viewer Deployer Operator Administrator;
    methods skep_proto::v1::ContextRole: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::CreateFile: kind set_kind;
    methods skep_proto::v1::CreateJoinToken: role set_role;
    methods skep_proto::v1::Dependency: condition set_condition;
    methods skep_proto::v1::DisconnectPolicy: replace_after_ns set_when_back when_back;
    methods skep_proto::v1::EndManagerRequest: mode set_mode;
    items skep_proto::v1::EndpointMode: Vip Dnsrr;
    methods skep_proto::v1::EndpointMode: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::EndpointSpec: mode set_mode;
    methods skep_proto::v1::Event: action kind set_action set_kind;
    items skep_proto::v1::FailureAction: Pause Continue Rollback;
    methods skep_proto::v1::FailureAction: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::File: kind set_kind;
    methods skep_proto::v1::FileReference: config_path secret_path;
    items skep_proto::v1::Filter: State Availability Constraint Platform Resources HostPort
        MaxReplicas Plugin Generic Affinity Permission Volume Address;
    methods skep_proto::v1::Filter: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::GetRequest: kind set_kind;
    methods skep_proto::v1::InfoResponse: set_state state;
    methods skep_proto::v1::InitRequest: availability set_availability;
    methods skep_proto::v1::IssueOperatorRequest: role set_role;
    methods skep_proto::v1::IssueRequest: availability set_availability;
    methods skep_proto::v1::IssueResponse: role set_role;
    methods skep_proto::v1::JoinRequest: availability set_availability;
    methods skep_proto::v1::JoinResponse: role set_role;
    items skep_proto::v1::Kind: Unspecified Cluster Node Service Task Secret Config Network;
    methods skep_proto::v1::Kind: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::LabelledToken: role set_role;
    methods skep_proto::v1::ListRequest: kind set_kind;
    methods skep_proto::v1::LogLine: set_stream stream;
    items skep_proto::v1::LogStream: Stdout Stderr;
    methods skep_proto::v1::LogStream: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::LogSubscription: tail;
    methods skep_proto::v1::LogsRequest: tail;
    methods skep_proto::v1::ManagerStatus: reachability set_reachability;
    items skep_proto::v1::MissedRuns: Once Skip;
    methods skep_proto::v1::MissedRuns: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::Mount: set_type r#type;
    items skep_proto::v1::MountType: Bind Volume Tmpfs;
    methods skep_proto::v1::MountType: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::Network: is_ingress name;
    methods skep_proto::v1::Node: availability capacity hostname is_awaited role set_role state;
    methods skep_proto::v1::NodeLost: set_state state;
    methods skep_proto::v1::NodePatch: cert_not_after_ns cert_trust newest_cert_at_ns number role
        set_role;
    methods skep_proto::v1::NodeSpec: availability role set_availability set_role;
    items skep_proto::v1::NodeState: Unknown Down Ready Suspect;
    methods skep_proto::v1::NodeState: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::NodeStatus: set_state state;
    methods skep_proto::v1::Notice: kind role set_kind set_role;
    methods skep_proto::v1::Object: id identified kind meta_mut;
    methods skep_proto::v1::Placement: set_strategy strategy;
    items skep_proto::v1::PlacementStrategy: Unspecified Spread Binpack;
    methods skep_proto::v1::PlacementStrategy: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::PlannedTask: action set_action;
    methods skep_proto::v1::PortConfig: mode protocol set_mode set_protocol;
    items skep_proto::v1::PortMode: Ingress Host;
    methods skep_proto::v1::PortMode: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::PortProtocol: Tcp Udp Sctp;
    methods skep_proto::v1::PortProtocol: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::PruneFiles: kind set_kind;
    items skep_proto::v1::Reachability: Unknown Unreachable Reachable;
    methods skep_proto::v1::Reachability: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::Rebalance: cool_down_ns;
    methods skep_proto::v1::Refusal: filter set_filter;
    methods skep_proto::v1::Removal: kind set_kind;
    methods skep_proto::v1::RemoveFile: kind set_kind;
    methods skep_proto::v1::ReplicatedJob: max_concurrent total_completions;
    methods skep_proto::v1::ResolvedImage: is_known settle settle_container;
    methods skep_proto::v1::ResourceLimits: swap_bytes swappiness;
    items skep_proto::v1::RestartCondition: Any OnFailure None;
    methods skep_proto::v1::RestartCondition: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::RestartHistory: times;
    methods skep_proto::v1::RestartPolicy: condition delay_ns max_delay_ns set_condition;
    methods skep_proto::v1::RestoreOptions: availability set_availability;
    items skep_proto::v1::Role: Worker Manager;
    methods skep_proto::v1::Role: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::RootCa: trust_digest trusted_pem;
    methods skep_proto::v1::Scaling: idle_ns wake_timeout_ns window_ns;
    methods skep_proto::v1::Schedule: concurrency history_limit missed set_concurrency set_missed;
    methods skep_proto::v1::Seccomp: mode set_mode;
    methods skep_proto::v1::Service: current_template is_global is_job is_stopped name published
        replicas template;
    methods skep_proto::v1::ServiceSpec: container containers is_global is_job max_concurrent
        max_unavailable mode_word replicas total_completions;
    methods skep_proto::v1::SteerUpdate: action set_action;
    items skep_proto::v1::SwarmState: Inactive Pending Active Error Locked;
    methods skep_proto::v1::SwarmState: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::Task: desired goal has_exited held holds_resources is_live is_placed
        is_terminal name reserved set_desired short_name state wants_to_run;
    methods skep_proto::v1::TaskPatch: desired node_id priority set_desired start_at_ns;
    methods skep_proto::v1::TaskSpec: companion container_named container_named_mut containers
        containers_mut reserved reserved_by_all stop_grace_ns;
    items skep_proto::v1::TaskState: New Pending Assigned Accepted Preparing Ready Starting Running
        Complete Shutdown Failed Rejected Remove Orphaned;
    methods skep_proto::v1::TaskState: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::TaskStatus: companion set_state state;
    methods skep_proto::v1::UpdateConfig: failure_action monitor_ns order progress_deadline_ns
        set_failure_action set_order;
    methods skep_proto::v1::UpdateFile: kind set_kind;
    items skep_proto::v1::UpdateOrder: StopFirst StartFirst;
    methods skep_proto::v1::UpdateOrder: as_str_name from_i32 from_str_name is_valid;
    methods skep_proto::v1::UpdateStatus: set_state state;
    methods skep_proto::v1::Volume: size_bytes;
    methods skep_proto::v1::VolumeBackup: keep;
    methods skep_proto::v1::VolumeMoved: set_stage stage;
    items skep_proto::v1::WhenBack: KeepOld KeepNew;
    methods skep_proto::v1::WhenBack: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::app_armor: Mode;
    items skep_proto::v1::app_armor::Mode: Default Disabled;
    methods skep_proto::v1::app_armor::Mode: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::audit_response: Item;
    items skep_proto::v1::audit_response::Item: Batch Gap Live;
    methods skep_proto::v1::audit_response::Item: encoded_len;
    items skep_proto::v1::backup_entry: Entry;
    items skep_proto::v1::backup_entry::Entry: Head Object End;
    methods skep_proto::v1::backup_entry::Entry: encoded_len;
    items skep_proto::v1::change: Change;
    items skep_proto::v1::change::Change: Put Remove Task Node Boundary Shift;
    methods skep_proto::v1::change::Change: encoded_len;
    items skep_proto::v1::check_rights_request: Deed;
    items skep_proto::v1::check_rights_request::Deed: Write Reach;
    methods skep_proto::v1::check_rights_request::Deed: encoded_len;
    items skep_proto::v1::control_client: ControlClient;
    items skep_proto::v1::control_server: Control ControlServer SERVICE_NAME;
    items skep_proto::v1::dispatch_client: DispatchClient;
    items skep_proto::v1::dispatch_server: Dispatch DispatchServer SERVICE_NAME;
    items skep_proto::v1::end_manager_request: Mode;
    items skep_proto::v1::end_manager_request::Mode: Kill Stop Cut;
    methods skep_proto::v1::end_manager_request::Mode: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::error: Code;
    items skep_proto::v1::event: Action;
    items skep_proto::v1::event::Action: Create Update Remove;
    methods skep_proto::v1::event::Action: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::identity_client: IdentityClient;
    items skep_proto::v1::identity_server: Identity IdentityServer SERVICE_NAME;
    items skep_proto::v1::image_peer_client: ImagePeerClient;
    items skep_proto::v1::image_peer_server: ImagePeer ImagePeerServer SERVICE_NAME;
    items skep_proto::v1::images_client: ImagesClient;
    items skep_proto::v1::images_server: Images ImagesServer SERVICE_NAME;
    items skep_proto::v1::leader_message: Message;
    items skep_proto::v1::leader_message::Message: Welcome Assignments StatusAck Managers Notice
        Logs StopLogs Files Networks Unlisted Reach;
    methods skep_proto::v1::leader_message::Message: encoded_len;
    items skep_proto::v1::local_client: LocalClient;
    items skep_proto::v1::local_server: Local LocalServer SERVICE_NAME;
    items skep_proto::v1::logs_response: Item;
    items skep_proto::v1::logs_response::Item: Batch Gap Source;
    methods skep_proto::v1::logs_response::Item: encoded_len;
    items skep_proto::v1::notice: Kind;
    items skep_proto::v1::notice::Kind: RenewCertificate Removed;
    methods skep_proto::v1::notice::Kind: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::object: Object;
    items skep_proto::v1::object::Object: Cluster Node Service Task Secret Config Network;
    methods skep_proto::v1::object::Object: encoded_len;
    items skep_proto::v1::planned_task: Action;
    items skep_proto::v1::planned_task::Action: Keep Create Replace Stop Move;
    methods skep_proto::v1::planned_task::Action: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::raft_appended: Result;
    items skep_proto::v1::raft_appended::Result: Matched Conflict HigherVote;
    methods skep_proto::v1::raft_appended::Result: encoded_len;
    items skep_proto::v1::raft_client: RaftClient;
    items skep_proto::v1::raft_entry: Payload;
    items skep_proto::v1::raft_entry::Payload: Transaction Membership;
    methods skep_proto::v1::raft_entry::Payload: encoded_len;
    items skep_proto::v1::raft_server: Raft RaftServer SERVICE_NAME;
    items skep_proto::v1::reach: What;
    items skep_proto::v1::reach::What: Exec Attach ReadFiles WriteFiles Processes Usage Port Ways
        Ports ListVolumes RemoveVolume ReadVolume WriteVolume OfferVolume FetchVolume;
    methods skep_proto::v1::reach::What: encoded_len;
    items skep_proto::v1::reach_request: Item;
    items skep_proto::v1::reach_request::Item: Open Data End Size;
    methods skep_proto::v1::reach_request::Item: encoded_len;
    items skep_proto::v1::reach_response: Item;
    items skep_proto::v1::reach_response::Item: Reached Data End;
    methods skep_proto::v1::reach_response::Item: encoded_len;
    items skep_proto::v1::record: Record;
    items skep_proto::v1::record::Record: Head Object Remembered;
    methods skep_proto::v1::record::Record: encoded_len;
    items skep_proto::v1::seccomp: Mode;
    items skep_proto::v1::seccomp::Mode: Default Unconfined Custom;
    methods skep_proto::v1::seccomp::Mode: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::service_spec: Mode;
    items skep_proto::v1::service_spec::Mode: Replicated Global ReplicatedJob GlobalJob;
    methods skep_proto::v1::service_spec::Mode: encoded_len;
    items skep_proto::v1::steer_update: Action;
    items skep_proto::v1::steer_update::Action: Pause Resume Promote Abort;
    methods skep_proto::v1::steer_update::Action: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::update_status: State;
    items skep_proto::v1::update_status::State: Updating Paused Completed RollbackStarted
        RollbackPaused RollbackCompleted Canary;
    methods skep_proto::v1::update_status::State: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::volume_moved: Stage;
    items skep_proto::v1::volume_moved::Stage: Copying Stopping Finishing Starting Done;
    methods skep_proto::v1::volume_moved::Stage: as_str_name from_i32 from_str_name is_valid;
    items skep_proto::v1::volume_peer_client: VolumePeerClient;
    items skep_proto::v1::volume_peer_server: SERVICE_NAME VolumePeer VolumePeerServer;
    items skep_proto::v1::worker_message: Message;
    items skep_proto::v1::worker_message::Message: Hello Statuses Description Goodbye Network Load
        Held;
    methods skep_proto::v1::worker_message::Message: encoded_len;
    items skep_proto::v1::write_request: Verb;
    items skep_proto::v1::write_request::Verb: CreateService UpdateService ScaleService
        RemoveService SteerUpdate RunService RestartService SetStopped ReplaceTask RebalanceService
        UpdateNode RemoveNode UpdateCluster CreateFile UpdateFile RemoveFile PruneFiles
        CreateNetwork RemoveNetwork PruneNetworks MoveManager CreateJoinToken RemoveJoinToken
        HoldSlot RevokeContext RaiseLevel InitCluster RegisterNode NodeSeen NodeLost ReportStatuses
        SetManager CertificateIssued RotateRootCa ScaleByLoad FollowImage RecordContext
        RecordBackup;
    methods skep_proto::v1::write_request::Verb: encoded_len;
}
