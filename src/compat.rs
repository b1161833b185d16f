//! Deprecated public paths of earlier releases. Nothing in this workspace uses them.

#![allow(deprecated)]

pub mod root {
    #[deprecated = "use `skep_compose::text`"]
    pub use skep_compose::text;
    #[deprecated = "use `skep_docker::json`"]
    pub use skep_docker::{json, json as shape};
    #[deprecated = "use `skep_proto::suggest`"]
    pub use skep_proto::suggest;

    #[deprecated = "use the crate `skep_client`"]
    pub mod client {
        pub use skep_client::*;
        pub type Line = ContainerStream;
        pub type Heard = ContainerMessage;
    }

    #[deprecated = "use the crate `skep_compose`"]
    pub mod stack {
        pub use skep_compose::*;
        pub type Wanted = DesiredService;
    }

    #[deprecated = "use the crate `skep_docker`"]
    #[cfg(feature = "daemon")]
    pub mod docker {
        use std::path::Path;
        use std::sync::Arc;

        pub use skep_docker::Listener;
        use tokio_util::sync::CancellationToken;
        use tonic::service::Routes;

        pub type Door = Listener;
        pub type Face = Router;

        pub struct Router(Arc<skep_docker::Router>);

        impl Router {
            pub fn new(engine_socket: &Path, daemon: Routes) -> Arc<Self> {
                Arc::new(Self(crate::daemon::apis::build_api_router(
                    engine_socket,
                    daemon,
                )))
            }
        }

        pub async fn serve(listener: Listener, router: Arc<Router>, shutdown: CancellationToken) {
            skep_docker::serve(listener, router.0.clone(), shutdown).await;
        }
    }
}

pub mod import {
    #[deprecated = "use `skep_compose::import`"]
    pub use skep_compose::import::{file, remarks};
    #[deprecated = "use `skep_kube::import::for_api`"]
    pub use skep_kube::import::import_for_api as kube_objects;

    #[deprecated = "use `skep_docker::import::plan`"]
    pub mod docker {
        pub use skep_docker::import::plan::*;
        pub type There = DockerObjects;
        pub type Here = ExistingNames;
    }
}

pub mod ui {
    #[deprecated = "use `skep_proto::human`"]
    pub use skep_proto::human;
}

mod backup {
    use std::path::Path;

    use skep_proto::{Result, backup};

    use crate::backup::{BackupInput, BackupKind, DecryptedContent};

    impl BackupInput {
        skep_proto::renamed! {
            fn open_of(path: &Path, subject: BackupKind) -> Result<Self> = Self::open_with_kind;
        }
    }

    impl DecryptedContent {
        skep_proto::renamed! {
            fn items(self, each: impl FnMut(backup::Item)) -> Result<()> = for_each_item;
        }
    }
}

mod cli {
    use crate::cli::{CommandError, Exit};

    impl CommandError {
        skep_proto::renamed! { fn said(exit: Exit) -> Self = Self::already_reported; }
    }
}

#[cfg(feature = "daemon")]
pub mod daemon {
    skep_proto::renamed! { fn small_pages() = crate::daemon::disable_huge_pages; }
}

#[cfg(feature = "daemon")]
pub mod daemon_addr {
    use std::net::SocketAddr;

    use skep_proto::Result;

    use crate::daemon::addr::Interface;

    #[deprecated = "use `current_listen_addr`"]
    pub fn still_here(
        stored: &str,
        setting: Option<&str>,
        interfaces: &[Interface],
    ) -> Result<SocketAddr> {
        crate::daemon::addr::current_listen_addr(stored, setting, interfaces)
    }
}
