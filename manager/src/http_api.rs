//! Hands the HTTP connections on a manager's port to the daemon's APIs, and issues the server
//! certificate for them. That certificate's key is only in memory.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rustls::sign::CertifiedKey;
use skep_proto::clock::now_ns;
use skep_proto::transport::{HTTP_SERVER_NAME, HttpServer, Peer, TlsConnection, host_without_port};
use tokio_util::sync::CancellationToken;

use crate::identity::RootAuthority;
use crate::seam::StateReader;

const HOUR_NS: i64 = 3600 * 1_000_000_000;
/// Lifetime of the server certificate, and age at which it is replaced.
const VALID_FOR_NS: i64 = 7 * 24 * HOUR_NS;
const REISSUE_AFTER_NS: i64 = HOUR_NS;
/// Time that connections outlive the manager, so that a request that stops it gets its response.
const CLOSE_DELAY: Duration = Duration::from_secs(2);
/// Names by which clients reach any manager: at any address, and through a tunnel.
const COMMON_NAMES: [&str; 4] = [HTTP_SERVER_NAME, "localhost", "127.0.0.1", "::1"];

/// Serves one connection of a context, from the given address.
pub type HttpHandler =
    Box<dyn Fn(TlsConnection, Peer, SocketAddr) -> BoxFuture<'static, ()> + Send + Sync>;

/// HTTP side of a manager's port. It is off until it has a handler.
pub(crate) struct HttpApi {
    node_id: String,
    follow: Arc<dyn StateReader>,
    /// The first handler that is set stays.
    pub handler: OnceLock<HttpHandler>,
    issued: Mutex<Option<IssuedCertificate>>,
    shutdown: CancellationToken,
}

/// Server certificate, with what it depends on.
struct IssuedCertificate {
    key: Arc<CertifiedKey>,
    names: Vec<String>,
    roots_pem: Vec<u8>,
    issued_at_ns: i64,
}

impl HttpApi {
    pub fn new(node_id: String, follow: Arc<dyn StateReader>, shutdown: CancellationToken) -> Self {
        Self {
            node_id,
            follow,
            handler: OnceLock::new(),
            issued: Mutex::default(),
            shutdown,
        }
    }
}

impl HttpServer for HttpApi {
    fn certificate(&self) -> Option<Arc<CertifiedKey>> {
        self.handler.get()?;
        let world = self.follow.world();
        let root = world.cluster()?.root_ca.as_ref()?;
        let mut names = COMMON_NAMES.map(str::to_owned).to_vec();
        if let Some(node) = world.node(&self.node_id) {
            names.push(node.hostname().to_owned());
            names.extend(
                node.manager
                    .iter()
                    .map(|m| host_without_port(&m.addr).to_owned()),
            );
        }
        let (roots_pem, now_ns) = (root.trusted_pem(), now_ns());
        let mut issued = self.issued.lock();
        if let Some(issued) = &*issued
            && (&issued.names, &issued.roots_pem) == (&names, &roots_pem)
            && (0..REISSUE_AFTER_NS).contains(&now_ns.saturating_sub(issued.issued_at_ns))
        {
            return Some(issued.key.clone());
        }
        let not_after_ns = now_ns.saturating_add(VALID_FOR_NS);
        let key = RootAuthority::from_root_ca(root)
            .and_then(|root| root.issue_server_certificate(&names, now_ns, not_after_ns))
            .inspect_err(
                |error| tracing::warn!(%error, "cannot issue the HTTPS server certificate"),
            );
        let key = Arc::new(key.ok()?);
        *issued = Some(IssuedCertificate {
            key: key.clone(),
            names,
            roots_pem,
            issued_at_ns: now_ns,
        });
        Some(key)
    }

    fn serve(&self, connection: TlsConnection, context: Peer, remote: SocketAddr) {
        let Some(handler) = self.handler.get() else {
            return;
        };
        let (served, shutdown) = (handler(connection, context, remote), self.shutdown.clone());
        // A host that is no longer a manager would not learn of a revocation.
        let stopped = async move {
            shutdown.cancelled().await;
            tokio::time::sleep(CLOSE_DELAY).await;
        };
        tokio::spawn(async move {
            tokio::select! {
                () = served => {}
                () = stopped => {}
            }
        });
    }
}
