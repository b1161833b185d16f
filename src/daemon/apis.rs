//! Puts Docker's and Kubernetes' APIs on the same listeners.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use skep_client::Client;
use skep_client::engine::Engine;
use skep_docker::{Router, SecondaryApi, Stream};
use skep_kube::api as kube;
use skep_proto::transport::DelegatedCaller;
use tonic::service::Routes;

/// Timeout for the calls to the swarm behind a request of Kubernetes' API.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the router of both APIs, on top of the daemon's own services.
pub(crate) fn build_api_router(engine_socket: &Path, daemon: Routes) -> Arc<Router> {
    let client = Arc::new(Client::in_process(daemon.clone(), CALL_TIMEOUT));
    let kube = KubeApi {
        router: kube::Router::new(client, Engine::from_socket(engine_socket)),
        daemon: daemon.clone(),
    };
    Router::new(engine_socket, daemon, Some(Box::new(kube)))
}

struct KubeApi {
    router: Arc<kube::Router>,
    daemon: Routes,
}

impl SecondaryApi for KubeApi {
    fn handles(&self, path: &str, user_agent: &[u8]) -> bool {
        kube::is_kube_request(path, user_agent)
    }

    fn serve(
        &self,
        stream: Box<dyn Stream>,
        caller: Option<DelegatedCaller>,
        engine: Engine,
    ) -> BoxFuture<'static, io::Result<()>> {
        let router = self.router.for_caller(caller, self.daemon.clone(), engine);
        Box::pin(kube::serve(stream, router))
    }
}
