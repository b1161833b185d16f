//! Public paths of the fields of `skep_proto::v1`.

paths! {
    fields skep_proto::v1::Affinity: service away preferred topology;
    fields skep_proto::v1::AppArmor: mode;
    fields skep_proto::v1::Asker: name role cluster_id not_after_ns;
    fields skep_proto::v1::Assignment: task_id generation desired service_id service_name slot
        node_id service_labels spec endpoint generic job addresses;
    fields skep_proto::v1::Assignments: full revision put remove restored_at_ns;
    fields skep_proto::v1::AttachStreams: stdin;
    fields skep_proto::v1::AttachedContainer: id name network_id addrs aliases;
    fields skep_proto::v1::AttachedContainers: containers;
    fields skep_proto::v1::AuditBatch: records;
    fields skep_proto::v1::AuditFilter: key value;
    fields skep_proto::v1::AuditGap: manager reason;
    fields skep_proto::v1::AuditRecord: at_ns user role via from action object detail refused
        manager;
    fields skep_proto::v1::AuditRequest: since_ns follow filters;
    fields skep_proto::v1::AuditResponse: item;
    fields skep_proto::v1::Backends: key service_name virtual_addrs sticky endpoints ports partial
        remove_endpoints local_first hold_ns;
    fields skep_proto::v1::BackendsKey: network_id service_id;
    fields skep_proto::v1::BackupEnd: objects;
    fields skep_proto::v1::BackupEntry: kind entry;
    fields skep_proto::v1::BackupHead: cluster_id version at_ns term;
    fields skep_proto::v1::BackupOutcome: at_ns host name bytes error hint;
    fields skep_proto::v1::BackupPart: data;
    fields skep_proto::v1::BackupSchedule: cron timezone recipients directory command keep;
    fields skep_proto::v1::BackupStatus: due_at_ns retry_at_ns last failures failed;
    fields skep_proto::v1::CertificateIssued: node_id not_after_ns role trust;
    fields skep_proto::v1::Change: change;
    fields skep_proto::v1::CheckNetworksResponse: hosts;
    fields skep_proto::v1::CheckRequest: writes;
    fields skep_proto::v1::CheckResponse: refused;
    fields skep_proto::v1::CheckRightsRequest: begins deed;
    fields skep_proto::v1::CheckRightsResponse: refused;
    fields skep_proto::v1::Cluster: meta spec root_ca join_tokens removed_nodes unlock_key
        restored_at_ns contexts watch labelled_tokens backup level;
    fields skep_proto::v1::ClusterSpec: name forget_nodes_after_ns labels task_history_limit
        heartbeat_period_ns node_cert_expiry_ns log_driver strategy preemption rebalance autolock
        address_pools subnet_bits data_path_port forced_rotation raft backup;
    fields skep_proto::v1::Companion: name kind container resources;
    fields skep_proto::v1::CompanionStatus: name state at_ns message error container restarts;
    fields skep_proto::v1::Config: meta spec revision superseded_by;
    fields skep_proto::v1::ContainerSpec: image command args env dir user groups hostname labels tty
        open_stdin read_only init stop_signal stop_grace_period_ns health hosts dns mounts cap_add
        cap_drop sysctls ulimits registry_auth privileges isolation oom_score_adj secrets configs
        shm_size_bytes privileged devices drain_period_ns image_id;
    fields skep_proto::v1::ContainerStatus: container_id pid exit_code oom_killed health;
    fields skep_proto::v1::ContextGrant: name role stacks prefixes created_at_ns not_after_ns
        revoked_at_ns;
    fields skep_proto::v1::CreateFile: kind spec;
    fields skep_proto::v1::CreateJoinToken: role labels rotate secret;
    fields skep_proto::v1::CreateNetwork: spec;
    fields skep_proto::v1::CreateService: spec;
    fields skep_proto::v1::Dependency: service condition timeout_ns;
    fields skep_proto::v1::Device: source target permissions;
    fields skep_proto::v1::DisconnectPolicy: replace_after_ns never_replace when_back;
    fields skep_proto::v1::DnsConfig: nameservers search options;
    fields skep_proto::v1::Encryption: key next_key error;
    fields skep_proto::v1::EndManagerRequest: mode cut_for_ns term;
    fields skep_proto::v1::Endpoint: task_id name addrs node_id node_addr aliases ready ports
        node_addrs;
    fields skep_proto::v1::EndpointSpec: ports mode sticky local_first virtual_ports;
    fields skep_proto::v1::EngineDescription: version labels plugins error cdi_devices;
    fields skep_proto::v1::Event: at_ns action kind id attributes version missed;
    fields skep_proto::v1::ExecCommand: command env user dir privileged stdin tty size;
    fields skep_proto::v1::ExplainRequest: reference;
    fields skep_proto::v1::Explanation: service tasks nodes desired running notes headline problems;
    fields skep_proto::v1::FetchVolume: write offer node_id addr anew;
    fields skep_proto::v1::FetchedVolume: bytes had_earlier broken;
    fields skep_proto::v1::FieldDiff: path before after;
    fields skep_proto::v1::File: id kind name data templating;
    fields skep_proto::v1::FileReference: id name target uid gid mode;
    fields skep_proto::v1::FileSpec: name labels data templating;
    fields skep_proto::v1::Files: files;
    fields skep_proto::v1::FilterTerm: key value;
    fields skep_proto::v1::FollowImage: service from found error;
    fields skep_proto::v1::FollowedImage: digest at_ns template_version failure error error_at_ns;
    fields skep_proto::v1::GenericResource: kind count names;
    fields skep_proto::v1::GetRequest: kind reference version;
    fields skep_proto::v1::GpuRequest: count ids;
    fields skep_proto::v1::Head: version;
    fields skep_proto::v1::HealthCheck: test interval_ns timeout_ns retries start_period_ns
        start_interval_ns;
    fields skep_proto::v1::Heartbeat: sequence;
    fields skep_proto::v1::HeartbeatReply: sequence term period_ns;
    fields skep_proto::v1::HeldConnections: services;
    fields skep_proto::v1::HeldImage: image_id names digests size_bytes created_at_ns other_ids;
    fields skep_proto::v1::HeldRequest: reference;
    fields skep_proto::v1::HeldService: service_id client port waited_ns;
    fields skep_proto::v1::Hello: description tasks version;
    fields skep_proto::v1::HoldSlot: service slot node_id holder for_ns renew home;
    fields skep_proto::v1::HostCheck: node_id hostname connected told_revision report;
    fields skep_proto::v1::HostLoad: cpus cpu_ns memory_total_bytes memory_available_bytes
        load1_milli load5_milli load15_milli disk_total_bytes disk_available_bytes pressure;
    fields skep_proto::v1::HostNetwork: id name subnets internal attachable ingress encrypted mtu
        containers;
    fields skep_proto::v1::ImageSource: node_id hostname addr relay;
    fields skep_proto::v1::ImageSources: image_id sources;
    fields skep_proto::v1::InfoResponse: version hostname state error node_id node_addr manager
        leader cluster_id managers nodes manager_count services tasks_here term world_version
        description data_dir cert_not_after_ns warnings engine_error engine backup backup_status
        level newest_level behind;
    fields skep_proto::v1::InitCluster: cluster node;
    fields skep_proto::v1::InitRequest: listen_addr advertise_addr force_new_cluster spec
        availability data_path_addr;
    fields skep_proto::v1::InitResponse: node_id addr worker_token;
    fields skep_proto::v1::IssueOperatorRequest: name valid_for_ns role stacks prefixes;
    fields skep_proto::v1::IssueOperatorResponse: cert_pem key_pem root_pem cluster_id managers;
    fields skep_proto::v1::IssueRequest: request_id token csr_pem availability description;
    fields skep_proto::v1::IssueResponse: node_id cluster_id role cert_pem root_pem managers;
    fields skep_proto::v1::JobRun: iteration planned_at_ns started_at_ns ended_at_ns succeeded
        completed failed;
    fields skep_proto::v1::JobStatus: iteration last_execution_at_ns;
    fields skep_proto::v1::JoinRequest: listen_addr advertise_addr remote_addrs token availability
        data_path_addr;
    fields skep_proto::v1::JoinResponse: node_id role;
    fields skep_proto::v1::JoinTokens: worker manager;
    fields skep_proto::v1::LabelledToken: id token role labels created_at_ns;
    fields skep_proto::v1::LeaderMessage: term message;
    fields skep_proto::v1::LeaveRequest: force;
    fields skep_proto::v1::ListImagesRequest: reference;
    fields skep_proto::v1::ListProcesses: arguments;
    fields skep_proto::v1::ListRequest: kind filters brief;
    fields skep_proto::v1::ListResponse: objects version;
    fields skep_proto::v1::ListVolumes: name sizes;
    fields skep_proto::v1::Load: id name service_id node_id points nano_cpus memory_bytes host
        running;
    fields skep_proto::v1::LoadBatch: readings;
    fields skep_proto::v1::LoadPoint: at_ns tasks nano_cpus throttled memory_bytes pids read_bytes
        written_bytes received_bytes sent_bytes connections new_connections;
    fields skep_proto::v1::LoadReading: run at_ns age_ns host tasks traffic;
    fields skep_proto::v1::LoadRequest: services nodes tasks past_ns step_ns without_tasks;
    fields skep_proto::v1::LoadResponse: services nodes tasks;
    fields skep_proto::v1::LocateImageRequest: task_id reference image_id;
    fields skep_proto::v1::LogBatch: lines;
    fields skep_proto::v1::LogDriver: name options;
    fields skep_proto::v1::LogGap: node_id hostname reason;
    fields skep_proto::v1::LogLine: task_id stream at_ns data details;
    fields skep_proto::v1::LogSource: task_id service_id service_name slot node_id hostname;
    fields skep_proto::v1::LogSubscription: id task_ids follow tail since_ns stdout stderr details;
    fields skep_proto::v1::LogUnsubscribe: id;
    fields skep_proto::v1::LogsPublished: subscription_id lines error end;
    fields skep_proto::v1::LogsRequest: reference follow tail since_ns stdout stderr details labels;
    fields skep_proto::v1::LogsResponse: item;
    fields skep_proto::v1::ManagerPeer: node_id addr;
    fields skep_proto::v1::ManagerStatus: raft_id addr leader reachability term level;
    fields skep_proto::v1::Managers: managers removed;
    fields skep_proto::v1::MayReadRequest: node_id image_ids;
    fields skep_proto::v1::Meta: id version status_version created_at_ns updated_at_ns;
    fields skep_proto::v1::Mount: r#type source target read_only tmpfs_size_bytes tmpfs_mode
        tmpfs_options propagation non_recursive create_mountpoint read_only_non_recursive
        read_only_force_recursive volume_no_copy volume_labels volume_driver volume_options
        volume_subpath consistency;
    fields skep_proto::v1::MoveManager: node addr;
    fields skep_proto::v1::MoveVolumeRequest: id name from to;
    fields skep_proto::v1::NeededImages: names image_ids;
    fields skep_proto::v1::Network: meta spec subnets removed;
    fields skep_proto::v1::NetworkAddress: network_id addrs;
    fields skep_proto::v1::NetworkAttachment: network aliases options virtual_addr addrs;
    fields skep_proto::v1::NetworkReport: revision faults repaired unheard;
    fields skep_proto::v1::NetworkSpec: name labels driver options internal attachable ingress ipv6
        subnets;
    fields skep_proto::v1::NetworkTables: full revision data_path_port networks remove_networks
        backends remove_backends peers remove_peers;
    fields skep_proto::v1::Node: meta spec description status role manager cert_not_after_ns
        cert_trust newest_cert_at_ns number;
    fields skep_proto::v1::NodeDescription: hostname platform resources engine generic data_addr
        peer_port ipv6 addrs attached encryption skep_version;
    fields skep_proto::v1::NodeImages: node_id hostname images error;
    fields skep_proto::v1::NodeLost: node_ids state message;
    fields skep_proto::v1::NodePatch: id status description role manager clear_manager
        cert_not_after_ns cert_trust newest_cert_at_ns number;
    fields skep_proto::v1::NodePermissions: privileged devices gpus;
    fields skep_proto::v1::NodeSeen: node_id addr description running;
    fields skep_proto::v1::NodeSpec: name labels role availability allow;
    fields skep_proto::v1::NodeStatus: state message addr since_ns awaited;
    fields skep_proto::v1::NodeVolumes: node_id hostname volumes error;
    fields skep_proto::v1::Notice: kind role why;
    fields skep_proto::v1::Object: object;
    fields skep_proto::v1::OfferVolume: read reader;
    fields skep_proto::v1::Outcome: request_id response;
    fields skep_proto::v1::PartChunk: size data held;
    fields skep_proto::v1::Peer: node_id addr encryption since_ns;
    fields skep_proto::v1::Placement: constraints max_replicas platforms spread_over affinities
        priority strategy;
    fields skep_proto::v1::PlanRequest: write;
    fields skep_proto::v1::PlanResponse: world_version service_version before after fields tasks
        verdicts unplaced warnings rolling;
    fields skep_proto::v1::PlannedTask: action name from_node to_node reason;
    fields skep_proto::v1::Platform: architecture os;
    fields skep_proto::v1::Plugin: r#type name;
    fields skep_proto::v1::PortConfig: name protocol target_port published_port mode bind
        proxy_protocol;
    fields skep_proto::v1::Pressure: cpu_some_ns memory_some_ns memory_full_ns io_some_ns
        io_full_ns;
    fields skep_proto::v1::Privileges: selinux seccomp apparmor no_new_privileges;
    fields skep_proto::v1::Problem: about what notes;
    fields skep_proto::v1::PrometheusMeasure: url query per_task ca user secret;
    fields skep_proto::v1::PruneFiles: kind all;
    fields skep_proto::v1::PruneNetworks: filters;
    fields skep_proto::v1::PushImageRequest: reference nodes;
    fields skep_proto::v1::PushedImage: node_id hostname taken;
    fields skep_proto::v1::RaftAddMemberRequest: to member deadline_ns;
    fields skep_proto::v1::RaftAppend: to vote prev entries commit;
    fields skep_proto::v1::RaftAppended: result;
    fields skep_proto::v1::RaftConfirmRequest: to leader;
    fields skep_proto::v1::RaftConfirmResponse: follows;
    fields skep_proto::v1::RaftEntry: log_id payload;
    fields skep_proto::v1::RaftEvidenceRequest: to leader;
    fields skep_proto::v1::RaftEvidenceResponse: gone vote last;
    fields skep_proto::v1::RaftHelloResponse: raft_id node_id level;
    fields skep_proto::v1::RaftLinkBeat: raft_id boot level;
    fields skep_proto::v1::RaftLogId: term leader index;
    fields skep_proto::v1::RaftMatched: log_id;
    fields skep_proto::v1::RaftMember: raft_id node_id addr;
    fields skep_proto::v1::RaftMembership: voters members;
    fields skep_proto::v1::RaftReadIndexRequest: to from leader;
    fields skep_proto::v1::RaftReadIndexResponse: log_id;
    fields skep_proto::v1::RaftRemoveMemberRequest: to raft_id deadline_ns;
    fields skep_proto::v1::RaftSettings: snapshot_interval keep_old_snapshots
        log_entries_for_slow_followers election_tick heartbeat_tick;
    fields skep_proto::v1::RaftSnapshotHeader: last membership_at membership;
    fields skep_proto::v1::RaftSnapshotResponse: vote;
    fields skep_proto::v1::RaftStepDownRequest: to deadline_ns;
    fields skep_proto::v1::RaftTransferRequest: to from_leader successor last;
    fields skep_proto::v1::RaftTransferResponse: refused;
    fields skep_proto::v1::RaftVote: term node committed;
    fields skep_proto::v1::RaftVoteRequest: to vote last leadership_transfer;
    fields skep_proto::v1::RaftVoteResponse: vote granted last;
    fields skep_proto::v1::RaftVoters: raft_ids;
    fields skep_proto::v1::RaiseLevel: level;
    fields skep_proto::v1::Reach: reference node what;
    fields skep_proto::v1::ReachData: stderr data;
    fields skep_proto::v1::ReachEnd: exit_code error;
    fields skep_proto::v1::ReachOrder: id task_id reach;
    fields skep_proto::v1::ReachPort: number;
    fields skep_proto::v1::ReachRequest: item;
    fields skep_proto::v1::ReachResponse: id item;
    fields skep_proto::v1::Reached: task_id task_name node_id hostname tty;
    fields skep_proto::v1::ReadFiles: path stat;
    fields skep_proto::v1::ReadOfferedVolume: offer since;
    fields skep_proto::v1::ReadPartRequest: image_id digest offset;
    fields skep_proto::v1::ReadVolume: name still pass since;
    fields skep_proto::v1::Rebalance: enabled cool_down_ns max_moves;
    fields skep_proto::v1::RebalanceService: service max_moves;
    fields skep_proto::v1::Record: record;
    fields skep_proto::v1::RecordBackup: due_at_ns node_id outcome volume;
    fields skep_proto::v1::RecordContext: grant;
    fields skep_proto::v1::Refusal: filter nodes reason nearest missing remedy;
    fields skep_proto::v1::RefusedWrite: write error;
    fields skep_proto::v1::RegisterNode: node;
    fields skep_proto::v1::RejoinRequest: remote_addrs;
    fields skep_proto::v1::Remembered: version outcome;
    fields skep_proto::v1::Removal: kind id;
    fields skep_proto::v1::RemoveFile: kind reference;
    fields skep_proto::v1::RemoveJoinToken: token;
    fields skep_proto::v1::RemoveNetwork: network;
    fields skep_proto::v1::RemoveNode: node force;
    fields skep_proto::v1::RemoveService: service;
    fields skep_proto::v1::RemoveVolume: name force;
    fields skep_proto::v1::RemovedNode: node_id until_ns why;
    fields skep_proto::v1::RenewExpiredRequest: csr_pem cert_pem signature;
    fields skep_proto::v1::RenewRequest: csr_pem;
    fields skep_proto::v1::ReplaceTask: task;
    fields skep_proto::v1::Replicated: replicas;
    fields skep_proto::v1::ReplicatedJob: max_concurrent total_completions;
    fields skep_proto::v1::ReportStatuses: node_id reports;
    fields skep_proto::v1::ResolveImageRequest: reference local registry_auth;
    fields skep_proto::v1::ResolvedImage: image_id pinned registry_error hostname size_bytes
        other_ids platforms passed_over;
    fields skep_proto::v1::ResourceLimits: nano_cpus memory_bytes pids swap_bytes swappiness;
    fields skep_proto::v1::ResourceRequirements: limits reservations;
    fields skep_proto::v1::Resources: nano_cpus memory_bytes;
    fields skep_proto::v1::RestartHistory: count at_ns in_a_row unstarted;
    fields skep_proto::v1::RestartPolicy: condition delay_ns max_attempts window_ns max_delay_ns;
    fields skep_proto::v1::RestartService: service;
    fields skep_proto::v1::RestoreOptions: listen_addr advertise_addr data_path_addr availability;
    fields skep_proto::v1::RestoreRequest: options data;
    fields skep_proto::v1::RestoreResponse: node_id addr cluster_id version at_ns lost awaited;
    fields skep_proto::v1::RevokeContext: name;
    fields skep_proto::v1::RootCa: cert_pem key_pem digest previous_pem cross_pem;
    fields skep_proto::v1::RootCertificateResponse: cert_pem;
    fields skep_proto::v1::RotateRootCa: root_ca join_tokens ca_cert ca_key labelled_secrets;
    fields skep_proto::v1::RunService: service;
    fields skep_proto::v1::ScaleByLoad: service from replicas cause waited_ns;
    fields skep_proto::v1::ScalePeak: cron timezone min;
    fields skep_proto::v1::ScaleService: service replicas;
    fields skep_proto::v1::Scaled: at_ns from to cause waited_ns;
    fields skep_proto::v1::Scaling: min max cpu_percent memory_percent connections prometheus peaks
        window_ns idle_ns wake_timeout_ns;
    fields skep_proto::v1::Schedule: cron timezone concurrency history_limit missed suspended;
    fields skep_proto::v1::ScheduleStatus: next_at_ns missed skipped runs;
    fields skep_proto::v1::SeLinuxContext: disable user role r#type level;
    fields skep_proto::v1::Seccomp: mode profile;
    fields skep_proto::v1::Secret: meta spec revision superseded_by;
    fields skep_proto::v1::Service: meta spec previous_spec template_version templates update_status
        job_status schedule_status homes resumed_at_ns virtual_addresses ports scaled wording
        previous_wording holds followed_image volume_backups;
    fields skep_proto::v1::ServiceSpec: name labels task update rollback endpoint schedule
        depends_on disconnect max_unavailable stopped scaling follow_image_ns volume_backups mode;
    fields skep_proto::v1::SetManager: node_id manager;
    fields skep_proto::v1::SetStopped: service stopped;
    fields skep_proto::v1::ShowUsage: once;
    fields skep_proto::v1::SlotBackup: slot node_id status;
    fields skep_proto::v1::SlotHold: slot node_id holder since_ns until_ns;
    fields skep_proto::v1::SlotHome: slot node_id;
    fields skep_proto::v1::SlotVolume: service_id volume slot node_id;
    fields skep_proto::v1::SnapshotChunk: data to vote total_bytes;
    fields skep_proto::v1::StateMark: manager version;
    fields skep_proto::v1::StatusAck: sequence;
    fields skep_proto::v1::StatusBatch: sequence reports;
    fields skep_proto::v1::SteerUpdate: service action;
    fields skep_proto::v1::Subnet: subnet gateway range reserved containers;
    fields skep_proto::v1::TakeImageRequest: image_id names sources;
    fields skep_proto::v1::TakenImage: done_bytes total_bytes done error;
    fields skep_proto::v1::Task: meta service_id slot node_id template_version desired status
        verdict start_at_ns restarts reservations service_name host_ports job_iteration generic
        priority addresses;
    fields skep_proto::v1::TaskLoad: task_id life cpu_ns throttled_ns memory_bytes
        memory_limit_bytes memory_usage_bytes memory_rss_bytes pids read_bytes written_bytes
        received_bytes sent_bytes;
    fields skep_proto::v1::TaskPatch: id status desired node_id verdict clear_verdict start_at_ns
        reservations host_ports generic priority addresses;
    fields skep_proto::v1::TaskPlace: service_id slot addresses generic;
    fields skep_proto::v1::TaskReport: task_id status place;
    fields skep_proto::v1::TaskSpec: container resources restart placement log_driver force_update
        generic_resources gpus networks companions;
    fields skep_proto::v1::TaskStatus: state at_ns message error container ports applied_at_ns
        companions;
    fields skep_proto::v1::Template: version task endpoint;
    fields skep_proto::v1::TerminalSize: rows columns;
    fields skep_proto::v1::TimeShift: by_ns;
    fields skep_proto::v1::TrafficLoad: service_id published_port protocol open opened
        received_bytes sent_bytes;
    fields skep_proto::v1::Transaction: at_ns changes outcomes;
    fields skep_proto::v1::TryWays: ways;
    fields skep_proto::v1::Ulimit: name soft hard;
    fields skep_proto::v1::Unheard: addr small;
    fields skep_proto::v1::Unlisted: task_ids;
    fields skep_proto::v1::UnlockKeyResponse: key;
    fields skep_proto::v1::UnlockRequest: key;
    fields skep_proto::v1::UpdateCluster: version spec rotate_worker_token rotate_manager_token
        worker_token_secret manager_token_secret rotate_unlock_key unlock_key_secret;
    fields skep_proto::v1::UpdateConfig: parallelism delay_ns failure_action monitor_ns
        max_failure_ratio order progress_deadline_ns canary auto_promote;
    fields skep_proto::v1::UpdateFile: kind reference version spec keep_services;
    fields skep_proto::v1::UpdateNode: node version spec;
    fields skep_proto::v1::UpdateService: service version spec rollback reset_homes;
    fields skep_proto::v1::UpdateStatus: state started_at_ns completed_at_ns message slots failures
        failed_task done promoted by_operator state_since_ns first_failure;
    fields skep_proto::v1::Verdict: at_ns nodes refusals summary;
    fields skep_proto::v1::Volume: name driver mountpoint scope created_at labels options size_bytes
        uses backup;
    fields skep_proto::v1::VolumeBackup: volume cron timezone keep stop before after;
    fields skep_proto::v1::VolumeBackupStatus: settings slots;
    fields skep_proto::v1::VolumeChunk: data;
    fields skep_proto::v1::VolumeList: volumes;
    fields skep_proto::v1::VolumeMoved: stage bytes task stopped_ns;
    fields skep_proto::v1::VolumeUse: container_id container_name target running task_id service_id
        service_name slot;
    fields skep_proto::v1::VolumesRequest: name nodes sizes filters;
    fields skep_proto::v1::Watch: since_ns at_ns;
    fields skep_proto::v1::WatchRequest: filters tasks since_ns past;
    fields skep_proto::v1::Way: name addr port bytes host;
    fields skep_proto::v1::WayTried: addrs error refused took_ns;
    fields skep_proto::v1::WaysTried: ways;
    fields skep_proto::v1::Welcome: heartbeat_period_ns heartbeat_grace_ns managers;
    fields skep_proto::v1::WorkerMessage: message;
    fields skep_proto::v1::WriteFiles: path;
    fields skep_proto::v1::WriteRequest: request_id term renew asker verb;
    fields skep_proto::v1::WriteResponse: id object warnings version related;
    fields skep_proto::v1::WriteVolume: name copy;
}
