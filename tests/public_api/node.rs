//! Public paths of `skep_core`, `skep_manager` and `skep_worker`.

paths! {
    items skep_core: dry_run level planner read redact resolve rights state testing verbs;
    items skep_core::dry_run: Foresee plan;
    items skep_core::level: Newer behind lowered needed refused;
    all_fields skep_core::level::Newer: level path;
    items skep_core::planner: Because CHANGES_MAX Decision Forecast Planner Reason at_home explain
        follow_image foresee rebalance scaling schedule unfit_for volume_backups waits_for;
    items skep_core::planner::Because: Scale ScaleDown ServiceRemoved Ended NodeDown NodeGone
        NodeDrained NodeUnfit NodeJoined Update UpdatePaused Preempted Superseded Run RunOver
        Stopped Held MakesRoom Rebalanced;
    all_fields skep_core::planner::Decision: changes wake_at reasons;
    all_fields skep_core::planner::Forecast: first last cut_short;
    methods skep_core::planner::Planner: decide new observe;
    items skep_core::planner::Reason: Created Placed Unplaced Started Stopped Adopted Forgotten
        NodeForgotten Held Run TooLarge Update;
    items skep_core::planner::follow_image: Answer Inquiry Tag Tags followed_by has_caused_update
        taken_back;
    items skep_core::planner::follow_image::Answer: Found Failed Limited;
    all_fields skep_core::planner::follow_image::Inquiry: tag known;
    all_fields skep_core::planner::follow_image::Tag: image registry_auth;
    methods skep_core::planner::follow_image::Tags: answered due;
    items skep_core::planner::rebalance: MOVES_MAX Move mark moves obstacle;
    all_fields skep_core::planner::rebalance::Move: task name from to counts;
    items skep_core::planner::scaling: Change Figures Scaler TaskFigures;
    all_fields skep_core::planner::scaling::Change: replicas cause;
    all_fields skep_core::planner::scaling::Figures: tasks connections new_connections prometheus;
    methods skep_core::planner::scaling::Scaler: decide;
    all_fields skep_core::planner::scaling::TaskFigures: is_ready waits_for_node nano_cpus
        memory_bytes;
    items skep_core::planner::schedule: constraint;
    items skep_core::planner::schedule::constraint: Constraint KEYS normal_arch;
    methods skep_core::planner::schedule::constraint::Constraint: is_met_by label_to_add parse;
    items skep_core::planner::volume_backups: SlotVolume all next on sharers surplus tried_at_once
        warning;
    all_fields skep_core::planner::volume_backups::SlotVolume: service settings slot node volume
        status;
    methods skep_core::planner::volume_backups::SlotVolume: owner place;
    items skep_core::read: EventFilter Happened View events get held lasting_events leader_events
        list volumes;
    methods skep_core::read::EventFilter: concerns new next_event wants;
    fields skep_core::read::Happened: event;
    all_fields skep_core::read::View: self_node_id leader term reachability levels;
    methods skep_core::read::View: node;
    items skep_core::read::volumes: VolumeFilter annotate of_slot own;
    methods skep_core::read::volumes::VolumeFilter: fits new;
    items skep_core::redact: listed object service without_data;
    items skep_core::resolve: config each network node node_name secret service service_or_task
        task;
    items skep_core::rights: Deed Holder Reading Rights way_in;
    all_fields skep_core::rights::Deed: least action object;
    methods skep_core::rights::Deed: of;
    all_fields skep_core::rights::Holder: name role not_after_ns;
    all_fields skep_core::rights::Reading: action object detail;
    methods skep_core::rights::Reading: of;
    methods skep_core::rights::Rights: full hide hide_in_service is_full of reach read require
        write;
    items skep_core::state: Applied ById Changed Id Nanos OUTCOMES_MAX SERVICE_BYTES_MAX Seed
        SlotKey TRANSACTION_BYTES_MAX World backup cluster description file invariants network node
        seed service;
    all_fields skep_core::state::Applied: version at_ns changed remembered forgotten;
    items skep_core::state::Changed: Cluster Node Service Task Secret Config Network;
    methods skep_core::state::Changed: after key;
    methods skep_core::state::Seed: generator id id_of_task;
    all_fields skep_core::state::SlotKey: service_id slot node_id;
    methods skep_core::state::SlotKey: of;
    methods skep_core::state::World: addresses apply apply_change apply_patch apply_task attached
        check_level chooser cluster config config_named configs ingress is_removed level load
        managers network network_named networks node node_count nodes nodes_named objects outcome
        publishers records removed_networks secret secret_named secrets service service_at
        service_count service_named services services_keeping services_on slots_of_service task
        task_at task_count tasks tasks_in_slot tasks_of_service tasks_on_node version;
    items skep_core::state::backup: KEEP_DEFAULT begins_at canonical file_name next_due next_try
        obsolete overdue_ns record record_in schedule updated validate volume_file_name;
    items skep_core::state::cluster: FORGET_NODES_AFTER_NS_MIN HEARTBEAT_PERIOD_NS_DEFAULT
        HEARTBEAT_PERIOD_NS_MAX HEARTBEAT_PERIOD_NS_MIN LABELLED_TOKENS_MAX NAME
        NODE_CERT_EXPIRY_NS_DEFAULT NODE_CERT_EXPIRY_NS_MIN REBALANCE_COOL_DOWN_NS_DEFAULT
        REBALANCE_COOL_DOWN_NS_MIN REBALANCE_MOVES_MAX TASK_HISTORY_LIMIT_DEFAULT
        TASK_HISTORY_LIMIT_MAX canonical is_removed join_token keep_founded node_cert_expiry_ns
        settle_unlock_key token_of trust_digest unlock_key validate validate_root validate_tokens;
    items skep_core::state::description: accepted;
    items skep_core::state::file: CONFIG_BYTES_MAX File SECRET_BYTES_MAX TEMPLATING by_id bytes_max
        fallen_back_on kept_by kind missing revisions unreferenced used_by users validate
        validate_labels;
    items skep_core::state::invariants: Violation check;
    all_fields skep_core::state::invariants::Violation: property what;
    items skep_core::state::network: ADDRESS_POOL_DEFAULT Addresses DATA_PATH_PORT_DEFAULT DRIVER
        ENCRYPTED INGRESS MTU NETWORKS_MAX OF_THE_ENGINE Room SUBNET_BITS_DEFAULT Users attached
        attached_to canonical chosen free_subnet has_ingress_port in_use ingress is_encrypted
        is_ipv6 is_of_the_engine missing overlapping pair subnets validate validate_pools;
    methods skep_core::state::network::Addresses: any behind_last count_free free is_given;
    all_fields skep_core::state::network::Room: first last kept;
    methods skep_core::state::network::Room: has is_empty len of on;
    all_fields skep_core::state::network::Users: now fallen_back_on before;
    methods skep_core::state::network::Users: of;
    items skep_core::state::network::attached: Attached admitted first_on of part parts;
    methods skep_core::state::network::attached::Attached: attachable free_number nodes_on;
    items skep_core::state::network::chosen: free;
    items skep_core::state::node: LEFT manager_addr validate validate_id wanted_role;
    items skep_core::state::seed: Rng Seed;
    items skep_core::state::service: CHOSEN_PORTS GENERIC_COUNT_MAX HOST_PORTS_MAX PRIORITY_MAX
        PublishedPort REPLICAS_MAX RESTART_DELAY_NS_DEFAULT RESTART_MAX_DELAY_NS_DEFAULT
        SLOT_BACKUPS_MAX SPEC_BYTES_MAX STOP_GRACE_PERIOD_NS_DEFAULT UPDATE_MONITOR_NS_DEFAULT
        UPDATE_PROGRESS_DEADLINE_NS_DEFAULT addresses canonical cron depend free_to_publish
        has_homes has_local_data has_volume_per_slot is_per_slot job log_driver may_go_back name_on
        names_slot of_tasks registry replaces_tasks scaling slot_backups validate wording;
    items skep_core::state::service::addresses: are_chosen validate;
    items skep_core::state::service::cron: Timetable Unreadable zone_name;
    methods skep_core::state::service::cron::Timetable: next parse;
    items skep_core::state::service::cron::Unreadable: Cron Zone;
    items skep_core::state::service::depend: check_order;
    items skep_core::state::service::job: Fired HISTORY_LIMIT_DEFAULT LATE_NS_MAX OPEN_RUNS_MAX
        RUNS_MAX abandon_runs active begin_run concurrency fire halted last_run open_runs plan run
        set_off trim updated;
    items skep_core::state::service::job::Fired: Began Replaced Skipped Missed;
    items skep_core::state::service::scaling: SCALE_IDLE_NS_DEFAULT SCALE_WAKE_TIMEOUT_NS_DEFAULT
        SCALE_WINDOW_NS_DEFAULT cpu_base hold_ns memory_base;
    items skep_core::testing: NODE NOW SECOND Swarm cluster container create host init_cluster
        joiner meta node node_state put remove report root service spec task template tokens writes;
    all_fields skep_core::testing::Swarm: world planner now seed last;
    methods skep_core::testing::Swarm: apply check cluster decide err execute founded join
        new_leader next_report node of ok place run service step task;
    items skep_core::verbs: Execution contexts execute restored shown_again was_manager;
    all_fields skep_core::verbs::Execution: changes response;
    items skep_core::verbs::contexts: NAME_LEN_MAX VALID_FOR_NS_MAX validate;
    items skep_manager: audit backups consensus control dispatch engine identity images keys manager
        seam state testing volume_backups;
    items skep_manager::audit: AuditLog Filter Records merge;
    methods skep_manager::audit::AuditLog: of_all open read records write;
    methods skep_manager::audit::Filter: new wants;
    items skep_manager::backups: Backup Destination;
    all_fields skep_manager::backups::Backup: schedule name content;
    items skep_manager::consensus: CommitDurations Config Consensus Figures Member MemberStatus
        PROPOSAL_BYTES_MAX Proposed RaftId RaftService Timers TypeConfig store;
    all_fields skep_manager::consensus::CommitDurations: up_to count sum;
    all_fields skep_manager::consensus::Config: dir keys raft_id node_id addr credentials timers
        force_new_cluster;
    methods skep_manager::consensus::Config: new;
    methods skep_manager::consensus::Consensus: add_member fatal figures found is_member members
        propose raft_id raft_service remove_member restore runtime seal_anew shutdown start
        step_down_leader submit transfer_away;
    all_fields skep_manager::consensus::Figures: last applied entries commits;
    all_fields skep_manager::consensus::Member: node_id addr;
    all_fields skep_manager::consensus::MemberStatus: raft_id node_id addr voter leader reachable
        lag;
    methods skep_manager::consensus::Proposed: applied;
    all_fields skep_manager::consensus::Timers: heartbeat election_min election_max;
    items skep_manager::consensus::store: LogStore Machine Place Published SNAPSHOT_BYTES_MAX
        SealedWriter Sealer SnapshotFile Store WeakStore;
    methods skep_manager::consensus::store::Place: closed dir is_closed sealer snapshots
        take_large_log;
    all_fields skep_manager::consensus::store::Published: world applied reached;
    methods skep_manager::consensus::store::SealedWriter: create finish;
    methods skep_manager::consensus::store::Sealer: keys;
    methods skep_manager::consensus::store::SnapshotFile: chunk length open verify world;
    methods skep_manager::consensus::store::Store: place weak;
    methods skep_manager::consensus::store::WeakStore: upgrade;
    items skep_manager::control: ControlService EndManager Execution Loads Logs Members Networks
        Parts Reaching Requests Responses execute plan read redact resolve shown_again verbs;
    methods skep_manager::control::ControlService: audit_log issue_context new server;
    all_fields skep_manager::control::Parts: node_id follow write members logs networks loads reach
        ender explain foresee audit shutdown;
    items skep_manager::dispatch: BUSY_METADATA Dispatcher LEADER_METADATA MESSAGE_BYTES_MAX
        liveness logs;
    methods skep_manager::dispatch::Dispatcher: new service stream_logs;
    items skep_manager::dispatch::liveness: HEARTBEAT_PERIOD_DEFAULT_NS Rush Step Timing Vital
        judge;
    methods skep_manager::dispatch::liveness::Rush: floor_ns note;
    items skep_manager::dispatch::liveness::Step: Seen Suspect Left Silent Sessionless;
    all_fields skep_manager::dispatch::liveness::Timing: period_ns grace_ns;
    methods skep_manager::dispatch::liveness::Timing: of;
    all_fields skep_manager::dispatch::liveness::Vital: expected_ns heard_ns session opening
        sessionless_ns broken_ns beaten left;
    methods skep_manager::dispatch::liveness::Vital: is_settled;
    items skep_manager::dispatch::logs: LogStream;
    items skep_manager::engine: Because CHANGES_MAX Decision Engine Forecast Planner Reason at_home
        explain follow_image foresee rebalance scaling schedule unfit_for volume_backups waits_for;
    items skep_manager::identity: CERT_EXPIRY_NS CERT_EXPIRY_NS_MIN Csr FoundOptions Founding
        HostOptions IdentityOptions IdentityService Operator Restored RootAuthority Subject admit
        authorize authorize_member authorize_operator begin_rotation ca cert_expiry_ns
        finish_rotations found is_removal issue_context issue_operator issue_to_itself join_token
        needs_renewal random_id refuse restore rights token_secret trust_digest wanted_role;
    methods skep_manager::identity::Csr: parse public_key;
    all_fields skep_manager::identity::FoundOptions: spec availability description manager
        cert_expiry_ns;
    all_fields skep_manager::identity::Founding: cluster_id node_id cert_pem key_pem root_pem
        request;
    all_fields skep_manager::identity::HostOptions: availability description manager cert_expiry_ns;
    all_fields skep_manager::identity::IdentityOptions: cert_expiry_ns;
    methods skep_manager::identity::IdentityService: into_server new;
    all_fields skep_manager::identity::Operator: cert_pem key_pem root_pem cluster_id not_after_ns;
    all_fields skep_manager::identity::Restored: world term node_id cert_pem key_pem root_pem lost
        awaited;
    methods skep_manager::identity::RootAuthority: from_root_ca generate root_ca sign;
    all_fields skep_manager::identity::Subject: name role cluster_id;
    items skep_manager::identity::authorize: admit authorize authorize_expired authorize_member
        authorize_operator is_removal needs_renewal refuse rights;
    items skep_manager::identity::ca: Csr ROOT_NAME RootAuthority Subject;
    items skep_manager::identity::found: FoundOptions Founding found;
    items skep_manager::images: ImagesService;
    methods skep_manager::images::ImagesService: new recorded server;
    items skep_manager::keys: DataKeys Found LockedKeys ManagerKeys path;
    fields skep_manager::keys::DataKeys: current older unsealed;
    methods skep_manager::keys::DataKeys: all is_settled;
    items skep_manager::keys::Found: Open Locked;
    methods skep_manager::keys::LockedKeys: key_name open since;
    methods skep_manager::keys::ManagerKeys: create data_keys load lock_with needs_level node_key
        node_keys_on_disk path settle wrapped_with;
    items skep_manager::manager: Config Cut EndMode Manager;
    all_fields skep_manager::manager::Config: dir keys raft_id node_id listen advertise_addr
        credentials force_new_cluster cert_expiry_ns end;
    all_fields skep_manager::manager::Cut: duration spared begun;
    items skep_manager::manager::EndMode: Kill Stop Cut;
    methods skep_manager::manager::Manager: back_up_to back_up_volumes_to control describe figures
        forget_others found fresh_world hand_over images is_let_go issue_to_itself join leads leave
        start stop voters world;
    items skep_manager::seam: Follow Leader Leadership Write;
    all_fields skep_manager::seam::Leader: raft_id node_id addr;
    all_fields skep_manager::seam::Leadership: term leader is_self;
    items skep_manager::volume_backups: VolumeCopy VolumeDestination Written;
    all_fields skep_manager::volume_backups::VolumeCopy: schedule name node_id volume service_id
        settings;
    all_fields skep_manager::volume_backups::Written: bytes warning;
    items skep_worker: Heartbeats Loads Named Worker WorkerConfig WorkerStatus declared_resources
        fuzzing hostname identity network runtime without_engine;
    items skep_worker::Heartbeats: OwnThread SharedRuntime;
    fields skep_worker::Loads: labels;
    methods skep_worker::Loads: follow newest since taken;
    all_fields skep_worker::Named: container image service_id service_name stack;
    methods skep_worker::Worker: description leave loads managers notices start status stop;
    all_fields skep_worker::WorkerConfig: data_dir files_dir node_id hostname engine_socket
        data_addr credentials managers registry_config peer_addr remove_images_after generic
        heartbeats operations_max describe_interval reconcile_interval;
    all_fields skep_worker::WorkerStatus: connected_to term session_error tasks tasks_running
        engine_error tasks_kept;
    items skep_worker::fuzzing: checksummed dns image unpack;
    items skep_worker::identity: CertificateFiles Joined Keeper Managers Own Renewer files join;
    all_fields skep_worker::identity::CertificateFiles: cert_pem key_pem root_pem;
    methods skep_worker::identity::CertificateFiles: credentials load remove save;
    all_fields skep_worker::identity::Joined: node_id cluster_id role managers files;
    methods skep_worker::identity::Keeper: forget load new save wrap_with;
    all_fields skep_worker::identity::Managers: listed given;
    methods skep_worker::identity::Renewer: ended renew_now role trouble;
    items skep_worker::identity::files: CertificateFiles KEY_MODE directory replace;
    items skep_worker::network: Asked Bridges Joined Keys Networks attribute describe
        each_connection follow has_ipv6 is_of_engine leave own_addresses tables;
    all_fields skep_worker::network::Asked: protocol server is_translated;
    methods skep_worker::network::Asked: parse;
    methods skep_worker::network::Bridges: held_for join keep_clean leave new of started;
    all_fields skep_worker::network::Joined: network settings gateway;
    methods skep_worker::network::Keys: interface open renew told;
    fields skep_worker::network::Networks: nameservers unanswered waiting encryption;
    methods skep_worker::network::Networks: is_told new remember report tables tell;
    items skep_worker::network::tables: Group Held Key Tables;
    all_fields skep_worker::network::tables::Group: service tasks;
    methods skep_worker::network::tables::Held: tell watch;
    fields skep_worker::network::tables::Tables: revision data_path_port networks backends peers;
    methods skep_worker::network::tables::Tables: of tell whole;
    items skep_worker::runtime: Created DockerRuntime EngineFacts Event FileMount Health Line Listed
        LogOptions Meter Owner Phase Progress Result Runtime RuntimeError Simulated View
        container_name docker reached simulated;
    all_fields skep_worker::runtime::Created: id notes;
    methods skep_worker::runtime::DockerRuntime: new;
    all_fields skep_worker::runtime::EngineFacts: engine resources nvidia cdi;
    items skep_worker::runtime::Event: Touched Died;
    all_fields skep_worker::runtime::FileMount: source target;
    items skep_worker::runtime::Health: None Starting Healthy Unhealthy;
    all_fields skep_worker::runtime::Line: stream at_ns data details;
    all_fields skep_worker::runtime::Listed: id task_id phase;
    all_fields skep_worker::runtime::LogOptions: follow tail since_ns stdout stderr details;
    items skep_worker::runtime::Meter: Kernel Simulated;
    all_fields skep_worker::runtime::Owner: cluster_id node_id hostname;
    methods skep_worker::runtime::Owner: hostname;
    items skep_worker::runtime::Phase: Created Running Exited;
    items skep_worker::runtime::RuntimeError: Unavailable NoSuchImage Conflict NotFound Refused;
    methods skep_worker::runtime::Simulated: containers created exit kill_all lose new set_health;
    all_fields skep_worker::runtime::View: id task_id phase health health_output pid exit_code
        oom_killed error last_line with_engine ports;
    items skep_worker::runtime::docker: DockerRuntime;
    items skep_worker::runtime::reached: Contact Piece;
    all_fields skep_worker::runtime::reached::Contact: tty input output resize exit;
    all_fields skep_worker::runtime::reached::Piece: stderr data;
    items skep_worker::runtime::simulated: Behaviour Simulated;
    all_fields skep_worker::runtime::simulated::Behaviour: create start stop resources is_down
        with_health images_missing load_seed;
}
