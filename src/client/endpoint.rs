//! Addresses and connections of managers and of this host's daemon.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use skep_proto::platform::UnixStream;
use skep_proto::transport::{
    ClientTlsMode, Credentials, DialOptions, dial, dial_lazy, with_default_port,
};
use skep_proto::{Error, Result};
use tonic::transport::Uri;
use tower::service_fn;

use super::Bundle;
use super::transport::{Transport, from_channel};

/// Default socket of the local daemon.
pub const DEFAULT_SOCKET: &str = "/run/skep/skep.sock";
/// Timeout for TCP and TLS to one manager; after it the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Server to connect to.
#[derive(Debug, Clone)]
pub enum ConnectTarget {
    /// Unix socket of a daemon, by default this host's.
    Socket(PathBuf),
    /// Managers, tried in this order with an operator's certificate.
    Managers {
        /// Managers' addresses, `host:port`.
        addrs: Vec<String>,
        /// Operator's certificate and key, and the swarm's root certificate.
        bundle: Box<Bundle>,
    },
}

impl ConnectTarget {
    /// Creates an endpoint for each address, without connecting yet. Returns them with the
    /// operator's credentials, which a local socket does not need.
    pub(super) fn endpoints(&self) -> Result<(Vec<Endpoint>, Option<Credentials>)> {
        let (addrs, bundle) = match self {
            Self::Socket(path) => return Ok((vec![Endpoint::local(path)], None)),
            Self::Managers { addrs, bundle } => (addrs, bundle),
        };
        let credentials = Credentials::from_pem(
            bundle.cert_pem.as_bytes(),
            bundle.key_pem.as_bytes(),
            bundle.root_pem.as_bytes(),
        )
        .map_err(|e| {
            Error::invalid("context", format!("{}: {e}", bundle.name))
                .hint("create a new one on a manager: skep context create NAME")
        })?;
        let trust = ClientTlsMode::Credentials(credentials.clone());
        let remote = |addr: &String| Endpoint::remote(&with_default_port(addr), &trust);
        Ok((addrs.iter().map(remote).collect(), Some(credentials)))
    }
}

/// A server and its connection, which is opened on first use.
#[derive(Debug)]
pub(super) struct Endpoint {
    server: EndpointKind,
    pub transport: Transport,
}

#[derive(Debug)]
enum EndpointKind {
    Local(PathBuf),
    Remote(String, ClientTlsMode),
    InProcess,
}

impl Endpoint {
    fn local(path: &Path) -> Self {
        let to = path.to_owned();
        let connector = service_fn(move |_: Uri| {
            let to = to.clone();
            async move {
                let stream = UnixStream::connect(&to).await.map(TokioIo::new);
                stream.map_err(|error| connect_error(&to, &error))
            }
        });
        let channel = tonic::transport::Endpoint::from_static("http://skep")
            .connect_with_connector_lazy(connector);
        Self {
            server: EndpointKind::Local(path.to_owned()),
            transport: super::foreign_socket::with_foreign_socket_check(
                from_channel(channel),
                path,
            ),
        }
    }

    fn remote(addr: &str, trust: &ClientTlsMode) -> Self {
        Self {
            server: EndpointKind::Remote(addr.to_owned(), trust.clone()),
            transport: from_channel(dial_lazy(addr, trust, &dial_options())),
        }
    }

    pub(super) fn is_local(&self) -> bool {
        !matches!(self.server, EndpointKind::Remote(..))
    }

    pub(super) fn in_process(transport: Transport) -> Self {
        let server = EndpointKind::InProcess;
        Self { server, transport }
    }

    /// Checks that the server accepts connections; the error says why not and what to do.
    pub(super) async fn probe(&self) -> Result<()> {
        match &self.server {
            EndpointKind::Local(path) => match UnixStream::connect(path).await {
                Ok(_) => Ok(()),
                Err(error) => Err(connect_error(path, &error)),
            },
            EndpointKind::Remote(addr, trust) => {
                let channel = dial(addr, trust, &dial_options()).await;
                channel.map(drop).map_err(with_untrusted_root_hint)
            }
            EndpointKind::InProcess => Ok(()),
        }
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.server {
            EndpointKind::Local(path) => write!(f, "the daemon at {}", path.display()),
            EndpointKind::Remote(addr, _) => write!(f, "the manager at {addr}"),
            EndpointKind::InProcess => f.write_str("this daemon"),
        }
    }
}

fn dial_options() -> DialOptions {
    DialOptions {
        connect_timeout: CONNECT_TIMEOUT,
        ..DialOptions::default()
    }
}

/// Adds a hint if the manager's certificate was issued by a root CA that the context does not trust.
fn with_untrusted_root_hint(error: Error) -> Error {
    // rustls reports a bad signature if the other root has the same subject.
    let causes = ["UnknownIssuer", "BadSignature"];
    if !causes.iter().any(|cause| error.message.contains(cause)) {
        return error;
    }
    error.hint(
        "if the swarm's root CA was rotated, or this address now belongs to another swarm, run \
         skep context create on a manager and import the new context",
    )
}

fn connect_error(path: &Path, error: &std::io::Error) -> Error {
    let failed = Error::unavailable(format!(
        "cannot connect to the daemon at {}: {error}",
        path.display()
    ));
    match error.kind() {
        _ if cfg!(not(target_os = "linux")) => failed.hint(
            "daemons run on Linux only; to connect to a swarm, add a context with skep context \
             import and select it with skep context use",
        ),
        std::io::ErrorKind::PermissionDenied => {
            failed.hint("run as root, or join the socket's group (skep daemon --group)")
        }
        _ => failed.hint(
            "is the daemon running? start it with systemctl start skep, or run skep daemon; to \
             connect elsewhere, use --socket, --host or --context",
        ),
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::GetRequest;
    use skep_proto::v1::control_client::ControlClient;

    use super::*;

    #[tokio::test]
    async fn missing_daemon_is_reported_with_a_hint() {
        let dir = tempfile::tempdir().unwrap();
        let target = ConnectTarget::Socket(dir.path().join("none.sock"));
        let error = super::super::Client::connect(&target, Duration::from_secs(5))
            .await
            .unwrap_err();
        assert!(error.message.contains("none.sock"), "{}", error.message);
        assert!(error.hint.contains("skep daemon"), "{}", error.hint);
    }

    #[tokio::test]
    async fn daemon_lost_after_connecting_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let endpoint = Endpoint::local(&dir.path().join("gone.sock"));
        let mut control = ControlClient::new(endpoint.transport);
        let status = control.get(GetRequest::default()).await.unwrap_err();
        assert!(status.message().contains("gone.sock"), "{status}");
    }
}
