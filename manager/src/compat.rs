//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod root {
    #[deprecated = "use `skep_core::state`"]
    pub use skep_core::state;
    #[cfg(feature = "testing")]
    #[deprecated = "use `skep_core::testing`"]
    pub use skep_core::testing;

    #[deprecated = "use `skep_core::planner`"]
    pub mod engine {
        pub use skep_core::planner::{Planner as Engine, *};
    }
}

pub mod audit {
    use skep_core::state::World;
    use skep_proto::Result;
    use skep_proto::v1::{AuditRecord, AuditRequest};

    use crate::audit::{AuditLog, AuditRecordFilter, AuditRecordStream};

    impl AuditLog {
        skep_proto::renamed! {
            fn read(&self, record: AuditRecord) = record_read;
            async fn of_all(&self, world: &World, own: &str, request: &AuditRequest)
                -> Result<AuditRecordStream> = merged_records;
        }
    }

    skep_proto::renamed! {
        use Filter = crate::audit::AuditRecordFilter;
        type Records = crate::audit::AuditRecordStream;
    }

    impl AuditRecordFilter {
        skep_proto::renamed! { fn wants(&self, record: &AuditRecord) -> bool = matches; }
    }
}

pub mod backups {
    skep_proto::renamed! {
        type Backup = crate::backups::SwarmBackupJob;
        use Destination = crate::backups::SwarmBackupDestination;
    }
}

pub mod consensus {
    use std::io;
    use std::path::PathBuf;
    use std::sync::Arc;
    use std::time::Instant;

    use bytes::Bytes;
    use skep_core::state::{AppliedTransaction, World};
    use skep_proto::Result;
    use skep_proto::v1::{Error, Transaction};
    use tokio::sync::watch;

    use crate::consensus::store::{SnapshotFile, Store, StoreLocation, WeakStore};
    use crate::consensus::{Consensus, ConsensusMetrics, PendingProposal};

    impl Consensus {
        skep_proto::renamed! {
            fn fatal(&self) -> watch::Receiver<Option<Error>> = watch_fatal_error;
            fn figures(&self) -> ConsensusMetrics = metrics;
            async fn seal_anew(&self) -> Result<()> = reencrypt;
            async fn found(&self, initial: Transaction, deadline: Instant)
                -> Result<Arc<AppliedTransaction>> = bootstrap;
            async fn transfer_away(&self, deadline: Instant) -> Result<()> = transfer_leadership;
        }
    }

    skep_proto::renamed! {
        type Figures = crate::consensus::ConsensusMetrics;
        use Proposed = crate::consensus::PendingProposal;
        type Timers = crate::consensus::RaftTimeouts;
    }

    impl PendingProposal {
        #[deprecated = "use `wait_until_applied`"]
        pub async fn applied(self) -> Result<Arc<AppliedTransaction>> {
            Self::wait_until_applied(self).await
        }
    }

    impl StoreLocation {
        skep_proto::renamed! {
            fn snapshots(&self) -> PathBuf = snapshot_dir;
            fn take_large_log(&self) -> bool = reset_log_size_if_snapshot_due;
            async fn closed(&self) = wait_until_closed;
        }
    }

    impl Store {
        skep_proto::renamed! { fn weak(&self) -> WeakStore = downgrade; }
    }

    impl SnapshotFile {
        skep_proto::renamed! {
            fn chunk(&self, offset: u64, length: usize) -> io::Result<Bytes> = read_chunk;
            fn world(&self) -> io::Result<World> = read_state;
        }
    }
}

pub mod consensus_store {
    use crate::consensus::store::{Store, StoreLocation};

    skep_proto::renamed! {
        type Place = crate::consensus::store::StoreLocation;
        type Machine = crate::consensus::store::StateMachine;
        type Published = crate::consensus::store::PublishedState;
        type SealedWriter = crate::consensus::store::EncryptedFileWriter;
        type Sealer = crate::consensus::store::StoreCipher;
    }

    impl Store {
        skep_proto::renamed! { fn place(&self) -> &StoreLocation = location; }
    }
}

pub mod control {
    use std::time::Instant;

    use skep_proto::Result;
    use skep_proto::transport::RequestOrigin;
    use skep_proto::v1::{IssueOperatorRequest, IssueOperatorResponse};

    use crate::control::ControlService;

    #[deprecated = "use `skep_core::verbs`"]
    pub use skep_core::verbs::{
        ExecutedWrite as Execution, execute, object_for_replayed_request as shown_again,
    };
    #[deprecated = "use the modules of `skep_core`"]
    pub use skep_core::{dry_run as plan, read, redact, resolve, verbs};

    skep_proto::renamed! {
        use EndManager = crate::control::ManagerTerminator;
        use Loads = crate::control::LoadMetricsProvider;
        use Logs = crate::control::LogProvider;
        use Members = crate::control::MemberHealth;
        use Networks = crate::control::NetworkStatusProvider;
        type Parts = crate::control::ControlDependencies;
        use Reaching = crate::control::ContainerConnector;
        type Requests = crate::control::ContainerRequests;
        type Responses = crate::control::ContainerResponses;
    }

    impl ControlService {
        skep_proto::renamed! {
            async fn issue_context(&self, request: &IssueOperatorRequest,
                origin: &RequestOrigin, deadline: Instant)
                -> Result<IssueOperatorResponse> = issue_client_certificate;
        }
    }
}

mod dispatch {
    use crate::dispatch::liveness::MassReconnectDetector;

    impl MassReconnectDetector {
        skep_proto::renamed! {
            fn note(&mut self, arg1: (usize, usize), arg2: (u64, u64), now_ns: u64) = update;
            fn floor_ns(&self) -> u64 = last_end_ns;
        }
    }
}

pub mod dispatch_liveness {
    use skep_proto::v1::{Cluster, NodeState};

    use crate::dispatch::liveness::{HeartbeatTiming, LivenessTransition, NodeLiveness};

    skep_proto::renamed! {
        type Rush = crate::dispatch::liveness::MassReconnectDetector;
        type Vital = crate::dispatch::liveness::NodeLiveness;
        use Step = crate::dispatch::liveness::LivenessTransition;
        type Timing = crate::dispatch::liveness::HeartbeatTiming;
        fn judge(state: NodeState, vital: &NodeLiveness, timing: HeartbeatTiming, now_ns: u64)
            -> (Option<LivenessTransition>, Option<u64>)
            = crate::dispatch::liveness::evaluate_liveness;
    }

    impl NodeLiveness {
        skep_proto::renamed! { fn is_settled(&self) -> bool = is_fully_connected; }
    }

    impl HeartbeatTiming {
        skep_proto::renamed! {
            fn of(cluster: Option<&Cluster>, nodes: usize) -> Self = Self::for_cluster;
        }
    }
}

pub mod identity {
    use std::sync::Arc;
    use std::time::Duration;

    use skep_core::rights::Rights;
    use skep_core::state::World;
    use skep_proto::Result;
    use skep_proto::transport::{Caller, Peer};
    use skep_proto::v1::{
        Cluster, ContextGrant, Error, IssueOperatorRequest, IssueResponse, Node, Role,
    };
    use tokio_util::sync::CancellationToken;

    use crate::identity::{BootstrapOptions, BootstrappedSwarm, OperatorCredentials};
    use crate::seam::{StateReader, StateWriter};

    skep_proto::renamed! {
        type FoundOptions = crate::identity::BootstrapOptions;
        type Founding = crate::identity::BootstrappedSwarm;
        type HostOptions = crate::identity::FirstManagerOptions;
        type Operator = crate::identity::OperatorCredentials;
        type Restored = crate::identity::RestoredSwarm;
        fn found(options: BootstrapOptions) -> Result<BootstrappedSwarm>
            = crate::identity::bootstrap_swarm;
        fn is_removal(error: &Error, node_id: &str) -> bool
            = crate::identity::is_node_removed_error;
        fn issue_context(cluster: &Cluster, request: &IssueOperatorRequest)
            -> Result<(OperatorCredentials, ContextGrant)>
            = crate::identity::issue_client_certificate;
        fn issue_operator(cluster: &Cluster, name: &str, valid_for_ns: i64)
            -> Result<OperatorCredentials> = crate::identity::issue_operator_certificate;
        fn issue_to_itself(world: &World, node_id: &str,
            csr_pem: &[u8], asked_for: Duration, expiry_ns: Option<i64>)
            -> Option<Result<IssueResponse>> = crate::identity::self_issue_certificate;
        fn join_token(root_digest: &str) -> Result<String> = crate::identity::generate_join_token;
        fn refuse(world: &World, peer: &Peer) -> Result<()> = crate::identity::check_not_revoked;
        fn rights(world: &World, caller: &Caller) -> Result<Rights>
            = crate::identity::caller_rights;
        fn token_secret() -> Result<String> = crate::identity::generate_token_secret;
        fn trust_digest(cluster: &Cluster) -> String = crate::identity::trusted_roots_digest;
        fn wanted_role(node: &Node) -> Role = crate::identity::next_certificate_role;
    }

    #[deprecated = "use `authorize_request`"]
    pub fn admit<T>(
        world: &World,
        request: &tonic::Request<T>,
        path: &str,
        action: &str,
    ) -> Result<(Caller, Rights)> {
        crate::identity::authorize_request(world, request, path, action)
    }

    #[deprecated = "use `authorize_raft_member`"]
    pub fn authorize_member<'a>(world: &World, caller: &'a Caller) -> Result<&'a Peer> {
        crate::identity::authorize_raft_member(world, caller)
    }

    #[deprecated = "use `run_root_rotation_finisher`"]
    pub async fn finish_rotations(
        follow: Arc<dyn StateReader>,
        write: Arc<dyn StateWriter>,
        shutdown: CancellationToken,
    ) {
        crate::identity::run_root_rotation_finisher(follow, write, shutdown).await
    }
}

pub mod identity_authorize {
    use skep_core::rights::Rights;
    use skep_core::state::World;
    use skep_proto::Result;
    use skep_proto::transport::{Caller, ExpiredCertificate, Peer};
    use skep_proto::v1::{Error, Node};

    skep_proto::renamed! {
        fn is_removal(error: &Error, node_id: &str) -> bool
            = crate::identity::authorize::is_node_removed_error;
        fn refuse(world: &World, peer: &Peer) -> Result<()>
            = crate::identity::authorize::check_not_revoked;
        fn rights(world: &World, caller: &Caller) -> Result<Rights>
            = crate::identity::authorize::caller_rights;
    }

    #[deprecated = "use `authorize_request`"]
    pub fn admit<T>(
        world: &World,
        request: &tonic::Request<T>,
        path: &str,
        action: &str,
    ) -> Result<(Caller, Rights)> {
        crate::identity::authorize::authorize_request(world, request, path, action)
    }

    #[deprecated = "use `authorize_expired_renewal`"]
    pub fn authorize_expired<'a>(
        world: &'a World,
        expired: &ExpiredCertificate,
    ) -> Result<&'a Node> {
        crate::identity::authorize::authorize_expired_renewal(world, expired)
    }

    #[deprecated = "use `authorize_raft_member`"]
    pub fn authorize_member<'a>(world: &World, caller: &'a Caller) -> Result<&'a Peer> {
        crate::identity::authorize::authorize_raft_member(world, caller)
    }
}

pub mod identity_found {
    use skep_proto::Result;

    use crate::identity::{BootstrapOptions, BootstrappedSwarm};

    skep_proto::renamed! {
        type FoundOptions = crate::identity::found::BootstrapOptions;
        type Founding = crate::identity::found::BootstrappedSwarm;
        fn found(options: BootstrapOptions) -> Result<BootstrappedSwarm>
            = crate::identity::found::bootstrap_swarm;
    }
}

mod images {
    use crate::audit::AuditLog;
    use crate::images::ImagesService;

    impl ImagesService {
        skep_proto::renamed! { fn recorded(self, audit: AuditLog) -> Self = with_audit_log; }
    }
}

pub mod keys {
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use skep_proto::Result;
    use skep_proto::seal::{Key, KeyId};
    use skep_proto::unlock::UnlockKey;
    use tokio::sync::watch;

    use crate::keys::{DataKeys, LockedKeys, ManagerKeys};

    skep_proto::renamed! {
        use Found = crate::keys::LoadedKeys;
        fn path(certificates: &Path) -> PathBuf = crate::keys::key_file_path;
    }

    impl ManagerKeys {
        skep_proto::renamed! {
            fn wrapped_with(&self, key: Option<&Key>) -> Result<()> = retain_only_wrapping_key;
            fn needs_level(&self, level: u32) -> Result<()> = record_schema_level;
            fn node_key(&self) -> watch::Receiver<Option<Key>> = watch_wrapping_key;
            fn node_keys_on_disk(&self) -> Vec<Key> = wrapping_keys_in_use;
            fn settle(&self, newest: KeyId) -> Result<()> = finish_rotation;
            fn lock_with(&self, lock: Option<&UnlockKey>, version: u64) -> Result<bool>
                = apply_autolock_setting;
        }
    }

    impl DataKeys {
        skep_proto::renamed! { fn is_settled(&self) -> bool = is_rotation_complete; }
    }

    impl LockedKeys {
        skep_proto::renamed! {
            fn open(&self, key: &UnlockKey) -> Result<Arc<ManagerKeys>> = unlock;
            fn key_name(&self) -> &str = unlock_key_id;
            fn since(&self) -> String = locked_since;
        }
    }
}

pub mod manager {
    use std::sync::Arc;
    use std::time::{Duration, Instant};

    use skep_core::state::World;
    use skep_proto::Result;
    use skep_proto::v1::{InfoResponse, IssueResponse, WriteRequest};

    use crate::backups::SwarmBackupDestination;
    use crate::consensus;
    use crate::control::ControlService;
    use crate::images::ImagesService;
    use crate::manager::Manager;
    use crate::volume_backups::VolumeDestination;

    impl Manager {
        skep_proto::renamed! {
            fn back_up_to(&self, destination: Arc<dyn SwarmBackupDestination>)
                = start_swarm_backups;
            fn back_up_volumes_to(&self, destination: Arc<dyn VolumeDestination>)
                = start_volume_backups;
            fn control(&self) -> ControlService = control_service;
            fn images(&self) -> ImagesService = images_service;
            fn figures(&self) -> consensus::ConsensusMetrics = consensus_metrics;
            fn issue_to_itself(&self, csr_pem: &[u8], asked_for: Duration)
                -> Option<Result<IssueResponse>> = self_issue_certificate;
            fn leads(&self) -> bool = is_leader;
            fn describe(&self, info: &mut InfoResponse) = fill_swarm_info;
            async fn is_let_go(&self, managers: &[String]) -> Result<bool> = was_removed_from_raft;
            async fn found(&self, request: WriteRequest, deadline: Instant) -> Result<()>
                = bootstrap;
            async fn fresh_world(&self, deadline: Instant) -> Result<Arc<World>>
                = linearizable_read;
            async fn hand_over(&self, deadline: Instant) = transfer_leadership;
            async fn forget_others(&self, deadline: Instant) -> Result<()> = demote_other_managers;
        }
    }

    skep_proto::renamed! {
        type Cut = crate::manager::NetworkPartition;
        use EndMode = crate::manager::InjectedFailure;
    }
}

pub mod seam {
    skep_proto::renamed! {
        use Follow = crate::seam::StateReader;
        use Write = crate::seam::StateWriter;
    }
}

pub mod volume_backups {
    skep_proto::renamed! {
        type VolumeCopy = crate::volume_backups::VolumeBackupJob;
        type Written = crate::volume_backups::CompletedBackup;
    }
}
