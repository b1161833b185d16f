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

mod audit {
    use skep_core::state::World;
    use skep_proto::Result;
    use skep_proto::v1::AuditRequest;

    use crate::audit::{AuditLog, AuditRecordStream};

    impl AuditLog {
        #[deprecated = "use `merged_records`"]
        pub async fn of_all(
            &self,
            world: &World,
            own: &str,
            request: &AuditRequest,
        ) -> Result<AuditRecordStream> {
            Self::merged_records(self, world, own, request).await
        }
    }
}

mod consensus {
    use skep_proto::Result;

    use crate::consensus::Consensus;

    impl Consensus {
        #[deprecated = "use `reencrypt`"]
        pub async fn seal_anew(&self) -> Result<()> {
            Self::reencrypt(self).await
        }
    }
}

pub mod consensus_store {
    use crate::consensus::store::{Store, StoreLocation};

    skep_proto::renamed! { type Place = crate::consensus::store::StoreLocation; }

    impl Store {
        skep_proto::renamed! { fn place(&self) -> &StoreLocation = location; }
    }
}

pub mod control {
    #[deprecated = "use `skep_core::verbs`"]
    pub use skep_core::verbs::{
        ExecutedWrite, execute, object_for_replayed_request as shown_again,
    };
    #[deprecated = "use the modules of `skep_core`"]
    pub use skep_core::{dry_run as plan, read, redact, resolve, verbs};
}

pub mod dispatch_liveness {
    use skep_proto::v1::Cluster;

    use crate::dispatch::liveness::HeartbeatTiming;

    skep_proto::renamed! {
        type Rush = crate::dispatch::liveness::MassReconnectDetector;
        type Vital = crate::dispatch::liveness::NodeLiveness;
    }

    impl HeartbeatTiming {
        skep_proto::renamed! {
            fn of(cluster: Option<&Cluster>, nodes: usize) -> Self = Self::for_cluster;
        }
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
    use skep_proto::Result;
    use skep_proto::seal::Key;

    use crate::keys::ManagerKeys;

    skep_proto::renamed! { use Found = crate::keys::LoadedKeys; }

    impl ManagerKeys {
        skep_proto::renamed! {
            fn wrapped_with(&self, key: Option<&Key>) -> Result<()> = record_wrapping_key;
            fn needs_level(&self, level: u32) -> Result<()> = record_schema_level;
        }
    }
}

mod manager {
    use skep_proto::Result;

    use crate::manager::Manager;

    impl Manager {
        #[deprecated = "use `was_removed_from_raft`"]
        pub async fn is_let_go(&self, managers: &[String]) -> Result<bool> {
            Self::was_removed_from_raft(self, managers).await
        }
    }
}
