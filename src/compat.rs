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
    pub use skep_kube::import::for_api as kube_objects;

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
