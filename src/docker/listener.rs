//! Listeners for clients: a Unix socket, protected by its file permissions, or TCP with client
//! certificates.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use skep_proto::platform::{UnixListener, UnixStream};
use skep_proto::transport::{Caller, DelegatedCaller, Peer, RequestOrigin, configure_tcp_socket};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::connection::Stream;

/// Timeout for the TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Connection of an authenticated client.
pub(super) type ClientStream = Pin<Box<dyn Stream>>;

/// API names for the audit log.
const VIA_SOCKET: &str = "docker";
const VIA_TCP: &str = "docker-tcp";

/// Listener for clients of Docker's API.
pub enum Listener {
    /// Unix socket.
    Socket(UnixListener),
    /// TCP with mutual TLS.
    Tcp(TcpListener, TlsAcceptor),
}

/// Accepted connection before its TLS handshake.
pub(super) enum PendingConnection {
    Local(UnixStream),
    Remote(TcpStream, SocketAddr, TlsAcceptor),
}

impl Listener {
    /// Listens at `addr`; `config` defines which client certificates are trusted.
    pub async fn tcp(addr: SocketAddr, config: Arc<ServerConfig>) -> io::Result<Self> {
        Ok(Self::Tcp(TcpListener::bind(addr).await?, config.into()))
    }

    pub(super) async fn accept(&self) -> io::Result<PendingConnection> {
        match self {
            Self::Socket(listener) => Ok(PendingConnection::Local(listener.accept().await?.0)),
            Self::Tcp(listener, acceptor) => {
                let (stream, remote) = listener.accept().await?;
                Ok(PendingConnection::Remote(stream, remote, acceptor.clone()))
            }
        }
    }
}

impl std::fmt::Debug for Listener {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Socket(_) => "Socket",
            Self::Tcp(..) => "Tcp",
        })
    }
}

impl PendingConnection {
    /// Completes the TLS handshake of a TCP client; a local client needs none. Returns the client's
    /// identity, too.
    pub async fn handshake(self) -> io::Result<(ClientStream, DelegatedCaller)> {
        let (stream, remote, acceptor) = match self {
            Self::Local(stream) => {
                #[cfg(unix)]
                let uid = stream.peer_cred().ok().map(|peer| peer.uid());
                #[cfg(windows)]
                let uid = None;
                let behalf = DelegatedCaller {
                    caller: Caller::Local,
                    origin: RequestOrigin::local(uid, VIA_SOCKET),
                };
                let client: ClientStream = Box::pin(stream);
                return Ok((client, behalf));
            }
            Self::Remote(stream, remote, acceptor) => (stream, remote, acceptor),
        };
        // Notices clients that are gone while nothing is sent, as in `docker events`.
        configure_tcp_socket(&stream, Duration::ZERO)?;
        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream));
        match handshake.await {
            Ok(Ok(stream)) => {
                let shown = stream.get_ref().1.peer_certificates();
                let behalf = client_identity(shown.and_then(<[_]>::first), remote);
                let client: ClientStream = Box::pin(stream);
                Ok((client, behalf))
            }
            Ok(Err(error)) => {
                tracing::warn!(%remote, %error, "TLS handshake with a Docker client failed");
                Err(error)
            }
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }
}

/// Returns the identity in a client's certificate. One of the swarm's has the rights of its context;
/// one of the CA that the daemon was started with has all rights.
fn client_identity(
    certificate: Option<&CertificateDer<'_>>,
    remote: SocketAddr,
) -> DelegatedCaller {
    if let Some(peer) = certificate.and_then(Peer::from_certificate) {
        return peer_identity(peer, remote);
    }
    let origin = RequestOrigin {
        user: certificate.and_then(common_name).unwrap_or_default(),
        from: Some(remote),
        ..RequestOrigin::local(None, VIA_TCP)
    };
    let caller = Caller::Local;
    DelegatedCaller { caller, origin }
}

/// Returns the identity of a client with one of the swarm's certificates.
pub(super) fn peer_identity(peer: Peer, remote: SocketAddr) -> DelegatedCaller {
    let origin = RequestOrigin {
        user: peer.node_id.clone(),
        role: peer.role.context_role().unwrap_or_default(),
        via: VIA_TCP.to_owned(),
        from: Some(remote),
    };
    let caller = Caller::Certified(peer, remote);
    DelegatedCaller { caller, origin }
}

fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = X509Certificate::from_der(certificate).ok()?;
    let name = certificate.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
    use rustls::pki_types::{PrivateKeyDer, ServerName};
    use rustls::server::WebPkiClientVerifier;
    use rustls::{ClientConfig, RootCertStore};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::TlsConnector;

    use super::*;

    type Authority = CertifiedIssuer<'static, KeyPair>;
    type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

    fn authority() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    fn identity(authority: &Authority) -> Identity {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        let cert = params.signed_by(&key, authority).unwrap();
        (
            vec![cert.der().clone()],
            key.serialize_der().try_into().unwrap(),
        )
    }

    fn trusts(authority: &Authority) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone()).unwrap();
        roots.into()
    }

    /// Waits until the kernel's timer for the server's end of a connection is the one for keep-alives.
    async fn notices_silence(port: u16) {
        let local = format!(":{port:04X}");
        let is_kept = |line: &str| {
            let mut columns = line.split_whitespace().skip(1);
            let is_ours = columns.next().is_some_and(|addr| addr.ends_with(&local));
            // After the other address: state, queues, timer.
            is_ours && columns.nth(3).is_some_and(|timer| timer.starts_with("02:"))
        };
        let kept = async {
            while !std::fs::read_to_string("/proc/self/net/tcp")
                .unwrap()
                .lines()
                .any(is_kept)
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        let kept = tokio::time::timeout(Duration::from_secs(20), kept).await;
        kept.expect("a client that is gone is noticed");
    }

    /// Returns what a client with this identity receives after its request.
    async fn greeted(ours: &Authority, shows: Option<Identity>) -> io::Result<String> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(trusts(ours), provider.clone())
            .build()
            .unwrap();
        let (chain, key) = identity(ours);
        let config = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, key)
            .unwrap();
        let api = Listener::tcp(([127, 0, 0, 1], 0).into(), config.into()).await?;
        let Listener::Tcp(listener, _) = &api else {
            panic!("a socket")
        };
        let addr = listener.local_addr()?;
        tokio::spawn(async move {
            if let Ok((mut client, behalf)) = api.accept().await.unwrap().handshake().await {
                assert_eq!(behalf.caller, Caller::Local);
                notices_silence(addr.port()).await;
                let mut hello = [0; 5];
                client.read_exact(&mut hello).await.unwrap();
                client.write_all(b"welcome").await.unwrap();
                client.shutdown().await.unwrap();
            }
        });
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(trusts(ours));
        let config = match shows {
            Some((chain, key)) => config.with_client_auth_cert(chain, key).unwrap(),
            None => config.with_no_client_auth(),
        };
        let stream = TcpStream::connect(addr).await?;
        let name = ServerName::try_from("localhost").unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let mut stream = connector.connect(name, stream).await?;
        stream.write_all(b"hello").await?;
        let mut said = String::new();
        stream.read_to_string(&mut said).await?;
        Ok(said)
    }

    #[tokio::test]
    async fn only_clients_with_a_trusted_certificate_are_accepted() {
        let (ours, theirs) = (authority(), authority());
        let friend = greeted(&ours, Some(identity(&ours))).await;
        assert_eq!(friend.unwrap(), "welcome");
        assert!(greeted(&ours, None).await.is_err());
        assert!(greeted(&ours, Some(identity(&theirs))).await.is_err());
    }
}
