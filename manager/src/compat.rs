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

    use crate::audit::AuditLog;
    use crate::audit::Records;

    impl AuditLog {
        #[deprecated = "use `merged_records`"]
        pub async fn of_all(
            &self,
            world: &World,
            own: &str,
            request: &AuditRequest,
        ) -> Result<Records> {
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
    use crate::consensus::store::Store;
    use crate::consensus::store::StoreLocation;

    #[deprecated = "use `StoreLocation`"]
    pub type Place = crate::consensus::store::StoreLocation;

    impl Store {
        #[deprecated = "use `location`"]
        pub fn place(&self) -> &StoreLocation {
            Self::location(self)
        }
    }
}

pub mod control {
    #[deprecated = "use `skep_core::verbs`"]
    pub use skep_core::verbs::{Execution, execute, replayed_object as shown_again};
    #[deprecated = "use the modules of `skep_core`"]
    pub use skep_core::{dry_run as plan, read, redact, resolve, verbs};
}

pub mod dispatch_liveness {
    use skep_proto::v1::Cluster;

    use crate::dispatch::liveness::Timing;

    #[deprecated = "use `MassReconnect`"]
    pub type Rush = crate::dispatch::liveness::MassReconnect;

    #[deprecated = "use `VitalSigns`"]
    pub type Vital = crate::dispatch::liveness::VitalSigns;

    impl Timing {
        #[deprecated = "use `for_cluster`"]
        pub fn of(cluster: Option<&Cluster>, nodes: usize) -> Self {
            Self::for_cluster(cluster, nodes)
        }
    }
}

mod images {
    use crate::audit::AuditLog;
    use crate::images::ImagesService;

    impl ImagesService {
        #[deprecated = "use `with_audit_log`"]
        pub fn recorded(self, audit: AuditLog) -> Self {
            Self::with_audit_log(self, audit)
        }
    }
}

pub mod keys {
    use skep_proto::Result;
    use skep_proto::seal::Key;

    use crate::keys::ManagerKeys;

    #[deprecated = "use `LoadedKeys`"]
    pub use crate::keys::LoadedKeys as Found;

    impl ManagerKeys {
        #[deprecated = "use `record_wrapping_key`"]
        pub fn wrapped_with(&self, key: Option<&Key>) -> Result<()> {
            Self::record_wrapping_key(self, key)
        }

        #[deprecated = "use `record_level`"]
        pub fn needs_level(&self, level: u32) -> Result<()> {
            Self::record_level(self, level)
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
