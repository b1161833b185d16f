//! Deprecated public names of earlier releases. Nothing in this workspace uses them.

pub mod identity {
    use std::sync::Arc;

    use skep_proto::Result;
    use skep_proto::seal::Key;
    use skep_proto::transport::Credentials;
    use skep_proto::v1::Error;
    use tokio::sync::watch;
    use tokio_util::sync::CancellationToken;

    use crate::identity::{CertificateStore, LocalIssuer, ManagerAddresses, Renewer};

    skep_proto::renamed! {
        type Joined = crate::identity::JoinOutcome;
        type Keeper = crate::identity::CertificateStore;
        type Managers = crate::identity::ManagerAddresses;
        type Own = crate::identity::LocalIssuer;
    }

    impl CertificateStore {
        skep_proto::renamed! {
            fn wrap_with(&self, wanted: Option<&Key>) -> Result<bool> = set_wrapping_key;
            fn forget(&self) = clear_wrapping_keys;
        }
    }

    impl Renewer {
        skep_proto::renamed! {
            fn trouble(&self) -> watch::Receiver<Option<Error>> = watch_error;
            fn start_with(credentials: Credentials, keeper: Arc<CertificateStore>,
                managers: impl Into<ManagerAddresses>, own: LocalIssuer, shutdown: CancellationToken)
                -> Self = Self::start_with_local_issuer;
        }

        #[deprecated = "use `wait_for_shutdown`"]
        pub async fn ended(self) {
            Self::wait_for_shutdown(self).await
        }
    }
}

pub mod identity_files {
    use std::path::{Path, PathBuf};

    use skep_proto::Result;

    skep_proto::renamed! {
        fn directory(data_dir: &Path) -> PathBuf = crate::identity::files::certificate_dir;
        fn replace(path: &Path, content: &[u8], mode: u32) -> Result<()>
            = crate::identity::files::replace_atomically;
    }
}

mod measure {
    use std::time::Duration;

    use skep_proto::v1::LoadBatch;
    use tokio::sync::watch;

    use crate::RecentLoads;

    impl RecentLoads {
        skep_proto::renamed! {
            fn follow(&self, heartbeat_period: Duration) = set_heartbeat_period;
            fn taken(&self) -> watch::Receiver<u64> = subscribe;
            fn since(&self, sent: u64) -> Option<(LoadBatch, u64)> = readings_since;
        }
    }
}

pub mod network {
    use std::io;
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use skep_proto::v1::{Assignment, Encryption, NetworkReport, NetworkTables, NodeDescription};
    use tokio::sync::watch;

    use crate::network::tables::Tables;
    use crate::network::{BridgeNetworks, Keys, NetworkEndpoint, Networks};
    use crate::runtime::Result;
    use crate::store::Journal;

    impl BridgeNetworks {
        skep_proto::renamed! {
            fn held_for(&self, assignment: &Assignment) -> Option<Duration>
                = connection_hold_timeout;
            async fn of(&self, assignment: &Assignment) -> Result<Vec<NetworkEndpoint>>
                = prepare_for_task;
            async fn join(&self, container: &str, networks: Vec<NetworkEndpoint>) -> Result<()>
                = connect_networks;
            async fn started(&self) -> Result<()> = on_container_started;
            async fn keep_clean(&self) = maintain_networks;
            async fn leave(&self) -> Result<bool> = remove_all_networks;
        }
    }

    impl Keys {
        skep_proto::renamed! {
            fn told(&self) -> Encryption = public_keys;
            fn interface(&self) -> Option<([u8; 32], String)> = interface_config;
        }
    }

    impl Networks {
        skep_proto::renamed! {
            fn tell(&self, change: NetworkTables) -> Result<(), String> = apply_change;
            fn is_told(&self) -> bool = has_tables;
            fn remember(&self, journal: Arc<Journal>, changes: Vec<NetworkTables>)
                = restore_from_journal;
            fn report(&self) -> watch::Receiver<NetworkReport> = subscribe_to_report;
        }
    }

    skep_proto::renamed! {
        type Asked = crate::network::OriginalDestination;
        type Bridges = crate::network::BridgeNetworks;
        type Joined = crate::network::NetworkEndpoint;
        fn attribute(attributes: &[u8], wanted: u16) -> Option<(&[u8], &[u8])>
            = crate::network::find_attribute;
        fn each_connection(look: impl FnMut(&[u8])) -> io::Result<()>
            = crate::network::for_each_connection;
        fn is_of_engine(device: &str) -> bool = crate::network::is_engine_device;
    }

    #[deprecated = "use `publish_attached_containers`"]
    pub async fn describe(networks: Arc<Networks>, description: watch::Sender<NodeDescription>) {
        crate::network::publish_attached_containers(networks, description).await
    }

    #[deprecated = "use `run_reconciler`"]
    pub async fn follow(networks: Arc<Networks>, bridges: Arc<BridgeNetworks>) {
        crate::network::run_reconciler(networks, bridges).await
    }

    #[deprecated = "use `tear_down_networks`"]
    pub async fn leave(bridges: &BridgeNetworks, folder: &Path) {
        crate::network::tear_down_networks(bridges, folder).await
    }

    impl Tables {
        skep_proto::renamed! { fn whole(&self) -> NetworkTables = to_snapshot; }
    }
}

pub mod network_tables {
    use skep_proto::v1::NetworkTables;

    use crate::network::tables::{Key, ServiceTasks, SharedTables, Tables};

    impl SharedTables {
        skep_proto::renamed! {
            fn tell(&self, change: NetworkTables) -> Result<(), String> = apply_change;
        }
    }

    impl Tables {
        skep_proto::renamed! {
            fn tell(&mut self, change: NetworkTables) -> Result<(), String> = apply_change;
            fn of(&self, network_id: &str) -> impl Iterator<Item = (&Key, &ServiceTasks)>
                = services_on_network;
        }
    }

    skep_proto::renamed! {
        type Group = crate::network::tables::ServiceTasks;
        use Held = crate::network::tables::SharedTables;
    }
}

pub mod root {
    use skep_proto::v1::NodeDescription;

    skep_proto::renamed! {
        use Heartbeats = crate::HeartbeatMode;
        type Loads = crate::RecentLoads;
        type Named = crate::TaskMetadata;
        fn without_engine(hostname: &str, error: &str) -> NodeDescription
            = crate::describe_without_engine;
    }
}

pub mod runtime {
    use crate::runtime::SimulatedRuntime;

    #[deprecated = "use `skep_worker::docker`"]
    pub use crate::docker::{self, DockerRuntime};

    skep_proto::renamed! {
        type Created = crate::runtime::CreatedContainer;
        type EngineFacts = crate::runtime::EngineInfo;
        type Line = crate::runtime::ContainerLogLine;
        type Listed = crate::runtime::ListedContainer;
        use Meter = crate::runtime::MetricsSource;
        type Owner = crate::runtime::ContainerOwner;
        use Phase = crate::runtime::ContainerPhase;
        type Progress = crate::runtime::PullProgressCallback;
        type Simulated = crate::runtime::SimulatedRuntime;
        type View = crate::runtime::ContainerDetails;
    }

    impl SimulatedRuntime {
        skep_proto::renamed! {
            fn created(&self) -> u64 = created_count;
            fn exit(&self, task_id: &str, exit_code: i32) = simulate_exit;
            fn lose(&self, task_id: &str) = delete_container;
        }
    }
}

pub mod runtime_reached {
    use futures_util::stream::Stream;

    use crate::runtime::Result;
    use crate::runtime::reached::{ContainerStreams, OutputChunk};

    impl ContainerStreams {
        skep_proto::renamed! {
            fn of_output(output: impl Stream<Item = Result<OutputChunk>> + Send + 'static) -> Self
                = Self::from_output;
        }
    }

    skep_proto::renamed! {
        type Contact = crate::runtime::reached::ContainerStreams;
        type Piece = crate::runtime::reached::OutputChunk;
    }
}

pub mod runtime_simulated {
    use crate::runtime::simulated::{Behaviour, SimulatedRuntime};

    impl SimulatedRuntime {
        skep_proto::renamed! {
            fn behave(&self, change: impl FnOnce(&mut Behaviour)) = set_behaviour;
        }
    }

    skep_proto::renamed! { type Simulated = crate::runtime::simulated::SimulatedRuntime; }
}

mod worker {
    use std::sync::Arc;

    use skep_proto::Result;
    use skep_proto::v1::Notice;
    use tokio::sync::mpsc;

    use crate::runtime::Runtime;
    use crate::{RecentLoads, Worker, WorkerConfig};

    impl Worker {
        skep_proto::renamed! {
            fn notices(&self) -> Option<mpsc::Receiver<Notice>> = take_notice_receiver;
            fn loads(&self) -> Arc<RecentLoads> = resource_usage;
        }

        #[deprecated = "use `start_with_runtime`"]
        pub async fn start_on<R: Runtime>(config: WorkerConfig, runtime: Arc<R>) -> Result<Self> {
            Self::start_with_runtime(config, runtime).await
        }
    }
}
