//! TLS listener of managers.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::admission::AdmissionControl;
use super::connection::TlsConnection;
use super::credentials::Credentials;
use super::http_api::HttpServer;
use super::peer::PeerRole;
use crate::host::Listener;

/// Maximum accepted connections that wait for the gRPC server.
const READY_MAX: usize = 16;

type ConnectionSender = mpsc::Sender<io::Result<TlsConnection>>;

/// Limits on unauthenticated connections. One source address gets three quarters of the pending
/// connections, half of the handshakes, and a quarter of the connections without a certificate.
#[derive(Debug, Clone)]
pub struct AcceptOptions {
    /// Maximum connections before the end of their handshake; more wait in the kernel's accept
    /// queue.
    pub pending_max: usize,
    /// Maximum concurrent TLS handshakes; more wait in order of arrival.
    /// With a higher limit all of them would be slow, and time out together.
    pub handshakes_max: usize,
    /// Timeout for a client's first message, and again for its handshake once that begins.
    pub handshake_timeout: Duration,
    /// Maximum wait for a handshake slot, after which the connection is dropped.
    pub turn_timeout: Duration,
    /// `TCP_USER_TIMEOUT`: maximum time that sent data may stay unacknowledged.
    pub user_timeout: Duration,
    /// Maximum connections of clients without a certificate; more wait, and are then dropped.
    pub strangers_max: usize,
    /// Maximum duration of a connection without a certificate, which
    /// is enough to join but keeps such connections from accumulating.
    pub stranger_timeout: Duration,
}

impl Default for AcceptOptions {
    fn default() -> Self {
        Self {
            pending_max: 16_384,
            handshakes_max: 256,
            handshake_timeout: Duration::from_secs(10),
            turn_timeout: Duration::from_secs(15),
            user_timeout: Duration::from_secs(15),
            strangers_max: 512,
            stranger_timeout: Duration::from_secs(60),
        }
    }
}

/// Accepts connections until the returned stream is dropped. Each uses the current certificate. A
/// failed handshake does not affect other connections.
pub fn accept(
    listener: TcpListener,
    credentials: Credentials,
) -> ReceiverStream<io::Result<TlsConnection>> {
    accept_with_options(listener, credentials, AcceptOptions::default())
}

/// Accepts connections like [`accept`], but with the given limits.
pub fn accept_with_options(
    listener: TcpListener,
    credentials: Credentials,
    options: AcceptOptions,
) -> ReceiverStream<io::Result<TlsConnection>> {
    let (sender, connections) = mpsc::channel(READY_MAX);
    let channels = RoleChannels {
        managers: sender.clone(),
        members: sender.clone(),
        strangers: sender,
    };
    let admission = AdmissionControl::new(credentials, options, None);
    accept_loop(listener.into(), admission, channels, Handle::current());
    ReceiverStream::new(connections)
}

/// Accepts connections like [`accept_with_options`], but with separate streams for managers and for
/// all others, and with handshakes on `threads`. This way other clients cannot delay managers.
pub fn accept_managers_separately(
    listener: TcpListener,
    credentials: Credentials,
    options: AcceptOptions,
    threads: Handle,
) -> [ReceiverStream<io::Result<TlsConnection>>; 2] {
    let (managers, of_managers) = mpsc::channel(READY_MAX);
    let (others, of_others) = mpsc::channel(READY_MAX);
    let channels = RoleChannels {
        managers,
        members: others.clone(),
        strangers: others,
    };
    let admission = AdmissionControl::new(credentials, options, None);
    accept_loop(listener.into(), admission, channels, threads);
    [of_managers, of_others].map(ReceiverStream::new)
}

/// Accepted connections, in one stream per kind of client
/// certificate, so that each kind can be served with its own limits.
#[derive(Debug)]
pub struct IncomingByRole {
    /// Connections from managers.
    pub managers: ReceiverStream<io::Result<TlsConnection>>,
    /// Connections from workers and operators.
    pub members: ReceiverStream<io::Result<TlsConnection>>,
    /// Connections from callers without a certificate.
    pub strangers: ReceiverStream<io::Result<TlsConnection>>,
}

/// Accepts connections like [`accept_managers_separately`], but with one stream per role.
pub fn accept_by_role(
    listener: TcpListener,
    credentials: Credentials,
    options: AcceptOptions,
    threads: Handle,
) -> IncomingByRole {
    accept_by_role_on_listener(listener.into(), credentials, options, threads, None)
}

/// Accepts connections like [`accept_by_role`], on a listener that may be simulated. Those of
/// contexts that speak HTTP/1.1 go to `http`, if it is given.
pub fn accept_by_role_on_listener(
    listener: Listener,
    credentials: Credentials,
    options: AcceptOptions,
    threads: Handle,
    http: Option<Arc<dyn HttpServer>>,
) -> IncomingByRole {
    let admission = AdmissionControl::new(credentials, options, http);
    let (managers, of_managers) = mpsc::channel(READY_MAX);
    let (members, of_members) = mpsc::channel(READY_MAX);
    let (strangers, of_strangers) = mpsc::channel(READY_MAX);
    let channels = RoleChannels {
        managers,
        members,
        strangers,
    };
    accept_loop(listener, admission, channels, threads);
    IncomingByRole {
        managers: ReceiverStream::new(of_managers),
        members: ReceiverStream::new(of_members),
        strangers: ReceiverStream::new(of_strangers),
    }
}

/// Channels for accepted connections, by role.
#[derive(Clone)]
struct RoleChannels {
    managers: ConnectionSender,
    members: ConnectionSender,
    strangers: ConnectionSender,
}

impl RoleChannels {
    async fn route(self, connection: TlsConnection) {
        let channel = match connection.info.peer.as_ref().map(|peer| peer.role) {
            Some(PeerRole::Manager) => self.managers,
            Some(_) => self.members,
            None => self.strangers,
        };
        let _ = channel.send(Ok(connection)).await;
    }

    /// Waits until the receiver of one channel is dropped.
    async fn closed(&self) {
        tokio::select! {
            () = self.managers.closed() => {}
            () = self.members.closed() => {}
            () = self.strangers.closed() => {}
        }
    }
}

/// Accepts connections until the receiver of one of the `channels` is dropped.
fn accept_loop(
    listener: Listener,
    admission: AdmissionControl,
    channels: RoleChannels,
    threads: Handle,
) {
    let admission = Arc::new(admission);
    tokio::spawn(async move {
        loop {
            let next = async {
                let permit = admission.acquire_accept_permit().await;
                (permit, listener.accept().await)
            };
            let (permit, accepted) = tokio::select! {
                next = next => next,
                () = channels.closed() => return,
            };
            match accepted {
                Ok((tcp, remote)) => {
                    let Some(share) = admission.acquire_address_permit(remote) else {
                        tracing::debug!(%remote, "rejected a connection: too many connections from this address");
                        continue;
                    };
                    let (admission, channels) = (admission.clone(), channels.clone());
                    threads.spawn(async move {
                        let _pending = (permit, share);
                        if let Some(connection) = admission.admit(tcp, remote).await {
                            channels.route(connection).await;
                        }
                    });
                }
                Err(error) => {
                    // The process probably has too many open files; the pause lets some be closed.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        }
    });
}
