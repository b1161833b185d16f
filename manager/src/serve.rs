//! Serves the cluster's listener: the same services for all callers, with limits on a connection
//! that depend on its certificate.

use std::sync::Arc;

use skep_proto::access::AccessLayer;
use skep_proto::transport::IncomingByRole;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::identity;
use crate::seam::StateReader;

/// Limits on one HTTP/2 connection.
#[derive(Debug, Clone, Copy)]
struct ConnectionLimits {
    /// Maximum concurrent calls; a client holds back more.
    streams: Option<u32>,
    /// Maximum unread bytes of one call, and of all calls together.
    windows: Option<(u32, u32)>,
}

/// No limits for managers, because they forward the calls of any number of clients.
const MANAGERS: ConnectionLimits = ConnectionLimits {
    streams: None,
    windows: None,
};
const MEMBERS: ConnectionLimits = ConnectionLimits {
    streams: Some(4_096),
    windows: None,
};
/// Limits for callers without a certificate; a joining host makes two calls.
const STRANGERS: ConnectionLimits = ConnectionLimits {
    streams: Some(8),
    windows: Some((64 << 10, 128 << 10)),
};

/// Serves `accepted` until shutdown. Managers are served on `consensus`, the threads of consensus,
/// so that ten thousand workers cannot delay a vote or a heartbeat.
pub fn serve(
    accepted: IncomingByRole,
    routes: &Routes,
    follow: Arc<dyn StateReader>,
    consensus: &Handle,
    shutdown: &CancellationToken,
) -> Vec<JoinHandle<()>> {
    let access = AccessLayer::new(move |peer| identity::check_not_revoked(&follow.world(), peer));
    let ours = Handle::current();
    [
        (consensus, MANAGERS, accepted.managers),
        (&ours, MEMBERS, accepted.members),
        (&ours, STRANGERS, accepted.strangers),
    ]
    .map(|(threads, limits, incoming)| {
        let (stream, connection) = limits.windows.unzip();
        let (access, routes, shutdown) = (access.clone(), routes.clone(), shutdown.clone());
        threads.spawn(async move {
            let served = tonic::transport::Server::builder()
                .tcp_nodelay(true)
                .max_concurrent_streams(limits.streams)
                .initial_stream_window_size(stream)
                .initial_connection_window_size(connection)
                .layer(access)
                .add_routes(routes)
                .serve_with_incoming_shutdown(incoming, shutdown.cancelled_owned())
                .await;
            if let Err(error) = served {
                tracing::error!(%error, "the gRPC server on this manager's cluster port failed");
            }
        })
    })
    .into()
}
