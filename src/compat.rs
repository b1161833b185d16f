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
                Arc::new(Self(crate::daemon::apis::router(engine_socket, daemon)))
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
    use crate::backup::Content;
    use crate::backup::Input;
    use crate::backup::Subject;
    use skep_proto::Result;
    use skep_proto::backup;
    use std::path::Path;

    impl Input {
        #[deprecated = "use `open_as`"]
        pub fn open_of(path: &Path, subject: Subject) -> Result<Self> {
            Self::open_as(path, subject)
        }
    }

    impl Content {
        #[deprecated = "use `for_each_item`"]
        pub fn items(self, each: impl FnMut(backup::Item)) -> Result<()> {
            Self::for_each_item(self, each)
        }
    }
}

mod cli {
    use crate::cli::CommandError;
    use crate::cli::Exit;

    impl CommandError {
        #[deprecated = "use `already_reported`"]
        pub fn said(exit: Exit) -> Self {
            Self::already_reported(exit)
        }
    }
}

pub mod daemon {

    #[deprecated = "use `disable_huge_pages`"]
    pub fn small_pages() {
        crate::daemon::disable_huge_pages()
    }
}

pub mod daemon_addr {
    use crate::daemon::addr::Interface;
    use skep_proto::Result;
    use std::net::SocketAddr;

    #[deprecated = "use `current_listen_addr`"]
    pub fn still_here(
        stored: &str,
        setting: Option<&str>,
        interfaces: &[Interface],
    ) -> Result<SocketAddr> {
        crate::daemon::addr::current_listen_addr(stored, setting, interfaces)
    }
}
