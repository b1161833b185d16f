//! HTTP/1.1 on a manager's port, beside gRPC: Kubernetes' and Docker's clients use it with the
//! certificate of a context.
//!
//! A client's first TLS message decides between the two. HTTP has a server certificate of its own,
//! because Docker's clients verify the address that they connect to, which a node's certificate lacks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::server::ClientHello;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, ServerConfig};
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::connection::TlsConnection;
use super::credentials::Credentials;
use super::peer::{Peer, PeerRole};
use crate::{Error, Result, host};

/// DNS name in every manager's certificate for HTTP, which lets a client use any address.
pub const HTTP_SERVER_NAME: &str = "swarm-api";
const ALPN_HTTP1: &[u8] = b"http/1.1";
/// Timeout for TCP and TLS to one manager.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Server for the HTTP connections on a manager's port.
pub trait HttpServer: Send + Sync {
    /// Returns the server certificate; `None` while HTTP cannot be served.
    fn certificate(&self) -> Option<Arc<CertifiedKey>>;

    /// Serves a connection in the background. `context` is from a verified certificate, which may
    /// have been revoked.
    fn serve(&self, connection: TlsConnection, context: Peer, remote: SocketAddr);
}

/// Whether a client wants HTTP/1.1. gRPC clients offer only `h2`, or name the node's certificate.
pub(super) fn client_requests_http1(hello: &ClientHello<'_>) -> bool {
    let offers_http1 = hello
        .alpn()
        .is_none_or(|mut offered| offered.any(|protocol| protocol == ALPN_HTTP1));
    offers_http1 && hello.server_name() != Some(PeerRole::Manager.organizational_unit())
}

/// Returns the TLS configuration for HTTP. It verifies clients like the one for gRPC.
pub(super) fn server_config(
    credentials: &Credentials,
    certificate: Arc<CertifiedKey>,
) -> Arc<ServerConfig> {
    let mut config = ServerConfig::clone(&credentials.server_config());
    config.cert_resolver = Arc::new(SingleCertAndKey::from(certificate));
    config.alpn_protocols = vec![ALPN_HTTP1.to_vec()];
    Arc::new(config)
}

/// Returns the host of `host:port`, without the brackets of an IPv6 address.
pub fn host_without_port(addr: &str) -> &str {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Checks that the manager at `addr` (`host:port`) serves HTTP with a certificate that is valid for
/// `server_name`. It does not show that the manager accepts `credentials`.
pub async fn probe_https_handshake(
    addr: &str,
    server_name: &str,
    credentials: &Credentials,
) -> Result<()> {
    let mut config = ClientConfig::clone(&credentials.client_config(addr));
    config.alpn_protocols = vec![ALPN_HTTP1.to_vec()];
    config.resumption = Resumption::disabled();
    let handshake = async {
        let name = ServerName::try_from(server_name.to_owned()).map_err(io::Error::other)?;
        let tcp = host::connect(addr).await?;
        let connector = TlsConnector::from(Arc::new(config));
        connector.connect(name, tcp).await
    };
    let error = match tokio::time::timeout(PROBE_TIMEOUT, handshake).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error,
        Err(_) => io::ErrorKind::TimedOut.into(),
    };
    Err(match error.get_ref().and_then(|tls| tls.downcast_ref()) {
        Some(rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            Error::unsupported(format!(
                "the manager at {addr} does not serve the Kubernetes and Docker APIs on that port"
            ))
            .hint("upgrade Skep on that host, or choose another manager with --server")
        }
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => Error::precondition(format!(
            "the certificate of the manager at {addr} is not valid for {server_name}"
        ))
        .hint(format!(
            "use --server with the manager's advertised address or hostname, with localhost for a \
             tunnel, or with {HTTP_SERVER_NAME} after adding that name to your hosts file"
        )),
        _ => Error::unavailable(format!("cannot connect to {addr}: {error}"))
            .hint("check that the manager is running, or choose another with --server"),
    })
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Handle;

    use super::*;
    use crate::Code;
    use crate::transport::tests::{authority, signed};
    use crate::transport::{AcceptOptions, accept_by_role, listen};

    #[tokio::test]
    async fn manager_without_http_is_reported_as_outdated() {
        let authority = authority();
        let [manager, viewer] = [PeerRole::Manager, PeerRole::Viewer].map(|role| {
            let (cert, key) = signed(&authority, "a", role, 2100);
            let roots = authority.pem.as_bytes();
            Credentials::from_pem(cert.as_bytes(), key.as_bytes(), roots).unwrap()
        });
        let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let options = AcceptOptions::default();
        let _accepted = accept_by_role(listener, manager, options, Handle::current());
        let error = probe_https_handshake(&addr, HTTP_SERVER_NAME, &viewer).await;
        assert_eq!(error.unwrap_err().code(), Code::Unsupported);
    }

    #[test]
    fn host_has_neither_port_nor_brackets() {
        assert_eq!(host_without_port("alpha:2377"), "alpha");
        assert_eq!(host_without_port("[fd00::1]:2377"), "fd00::1");
    }
}
