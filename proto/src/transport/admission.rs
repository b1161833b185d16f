//! Admission of incoming connections: limits, queues and timeouts until the TLS handshake is done.
//!
//! Connections are limited by source address during the TLS handshake, and by certificate after it,
//! so that any number of hosts may share one address.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustls::server::Acceptor;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::connection::{AnonymousTimeouts, TlsConnection};
use super::credentials::Credentials;
use super::http_api::{self, HttpServer};
use super::network::rate_limit_addr;
use super::peer::{Peer, PeerInfo, PeerRole};
use super::serve::AcceptOptions;
use crate::host::Stream;
use crate::shares::KeyedSemaphores;

/// Maximum connections with the certificate of one worker or operator.
const CERTIFIED_MAX: usize = 1_024;
/// Time for a client's first message while many other clients wait.
const GRACE: Duration = Duration::from_secs(1);
/// Polling interval for the rest of a message that has arrived in part.
const PEEK_INTERVAL: Duration = Duration::from_millis(50);
/// First byte of a TLS handshake record, and length of the record's header.
const HANDSHAKE: u8 = 22;
const HEADER_BYTES: usize = 5;
/// Number of bytes after which a long first message counts as complete.
const HELLO_BYTES: usize = 4_096;

pub(super) struct AdmissionControl {
    credentials: Credentials,
    options: AcceptOptions,
    http: Option<Arc<dyn HttpServer>>,
    /// Limits on connections before the end of their handshake: in total, and per address.
    pending: Arc<Semaphore>,
    pending_of: KeyedSemaphores<IpAddr>,
    /// Limit, per address, on connections that get the full timeout for their first message.
    silent_of: KeyedSemaphores<IpAddr>,
    handshakes: Semaphore,
    handshakes_of: KeyedSemaphores<IpAddr>,
    anonymous: Arc<Semaphore>,
    anonymous_of: KeyedSemaphores<IpAddr>,
    certified_of: KeyedSemaphores<String>,
}

impl AdmissionControl {
    pub fn new(
        credentials: Credentials,
        options: AcceptOptions,
        http: Option<Arc<dyn HttpServer>>,
    ) -> Self {
        Self {
            http,
            credentials,
            pending: Arc::new(Semaphore::new(options.pending_max)),
            pending_of: KeyedSemaphores::new(options.pending_max / 4 * 3),
            silent_of: KeyedSemaphores::new(options.pending_max / 8),
            handshakes: Semaphore::new(options.handshakes_max),
            handshakes_of: KeyedSemaphores::new(options.handshakes_max / 2),
            anonymous: Arc::new(Semaphore::new(options.strangers_max)),
            anonymous_of: KeyedSemaphores::new(options.strangers_max / 4),
            certified_of: KeyedSemaphores::new(CERTIFIED_MAX),
            options,
        }
    }

    /// Waits until one more connection may be accepted.
    pub async fn acquire_accept_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.pending.clone().acquire_owned().await.ok()
    }

    /// Counts a connection of this address; `None` if it has too many.
    pub fn acquire_address_permit(&self, remote: SocketAddr) -> Option<OwnedSemaphorePermit> {
        let share = self.pending_of.semaphore_for(rate_limit_addr(remote.ip()));
        share.try_acquire_owned().ok()
    }

    /// Completes the TLS handshake, and returns a connection for gRPC. `None` if it was given to the
    /// HTTP server, or after a failure, which is logged.
    pub async fn admit(&self, tcp: Stream, remote: SocketAddr) -> Option<TlsConnection> {
        if let Err(error) = tcp.set_socket_options(self.options.user_timeout) {
            // The client has already closed the connection.
            tracing::debug!(%remote, %error, "cannot set socket options on an incoming connection");
            return None;
        }
        let source = rate_limit_addr(remote.ip());
        if self.wait_for_client_hello(&tcp, source).await.is_none() {
            tracing::debug!(%remote, "client sent no data, or data that is not TLS");
            return None;
        }
        // The handshake is on the heap, so that waiting connections stay small.
        Box::pin(self.handshake(tcp, remote, source)).await
    }

    async fn handshake(
        &self,
        tcp: Stream,
        remote: SocketAddr,
        source: IpAddr,
    ) -> Option<TlsConnection> {
        let Some(slot) = self.acquire_handshake_slot(&tcp, source).await else {
            tracing::debug!(%remote, "client disconnected or timed out before the handshake");
            return None;
        };
        let handshake = self.accept_tls(tcp);
        let (stream, http) = match timeout(self.options.handshake_timeout, handshake).await {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(error)) => {
                tracing::debug!(%remote, %error, "TLS handshake failed");
                return None;
            }
            Err(_) => {
                tracing::debug!(%remote, "TLS handshake timed out");
                return None;
            }
        };
        drop(slot);
        let info = peer_info(&stream, remote);
        if info.peer.as_ref().is_some_and(is_certificate_expired) {
            // A full handshake rejects an expired certificate, but a resumed session does not check
            // it.
            tracing::debug!(%remote, "rejected a connection: the client certificate has expired");
            return None;
        }
        let (anonymous, permits) = match &info.peer {
            Some(peer) => (None, self.admit_with_certificate(peer)?),
            None => {
                let permits =
                    timeout(self.options.turn_timeout, self.admit_anonymous(source)).await;
                let Ok(Some(permits)) = permits else {
                    tracing::debug!(%remote, "rejected a connection: too many clients without a certificate");
                    return None;
                };
                let timeouts = AnonymousTimeouts::new(self.options.stranger_timeout);
                (Some(timeouts), permits)
            }
        };
        let connection = TlsConnection {
            stream,
            info,
            anonymous,
            _permits: permits,
        };
        // Only contexts get HTTP: the gRPC server refuses such requests of nodes and anonymous clients.
        match (http, connection.info.peer.clone()) {
            (Some(http), Some(peer)) if peer.role.context_role().is_some() => {
                // A user timeout would disconnect a person who reads logs in a pager.
                let tcp = connection.stream.get_ref().0;
                tcp.set_socket_options(Duration::ZERO).ok()?;
                http.serve(connection, peer, remote);
                None
            }
            _ => Some(connection),
        }
    }

    /// Runs the TLS handshake for the protocol that the client wants. Returns the HTTP server, too, if
    /// that is HTTP.
    async fn accept_tls(
        &self,
        tcp: Stream,
    ) -> io::Result<(TlsStream<Stream>, Option<&Arc<dyn HttpServer>>)> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), tcp).await?;
        let wants_http = http_api::client_requests_http1(&start.client_hello());
        let http = self.http.as_ref().filter(|_| wants_http);
        let (config, http) = match http.and_then(|http| http.certificate()) {
            Some(key) => (http_api::server_config(&self.credentials, key), http),
            None => (self.credentials.server_config(), None),
        };
        Ok((start.into_stream(config).await?, http))
    }

    /// Waits for the client's whole first message, so that a silent client does not occupy a
    /// handshake slot. `None` if it does not come in time. The timeout is shorter if many
    /// clients are silent, above all on this address, because a working client sends at once.
    async fn wait_for_client_hello(&self, tcp: &Stream, source: IpAddr) -> Option<()> {
        let permit = self.silent_of.semaphore_for(source).try_acquire_owned();
        let step = if permit.is_ok() { GRACE } else { GRACE / 4 };
        let began = Instant::now();
        let hello = peek_client_hello(tcp);
        tokio::pin!(hello);
        loop {
            if let Ok(received) = timeout(step, &mut hello).await {
                return received;
            }
            let is_crowded = self.pending.available_permits() < self.options.pending_max / 4;
            let is_late = began.elapsed() >= self.options.handshake_timeout;
            if permit.is_err() || is_crowded || is_late {
                return None;
            }
        }
    }

    /// Waits for a handshake slot, first among the connections of the same address, then among all.
    async fn acquire_handshake_slot(
        &self,
        tcp: &Stream,
        source: IpAddr,
    ) -> Option<(OwnedSemaphorePermit, SemaphorePermit<'_>)> {
        let slot = async {
            let share = self.handshakes_of.semaphore_for(source);
            let share = share.acquire_owned().await.ok()?;
            Some((share, self.handshakes.acquire().await.ok()?))
        };
        let slot = timeout(self.options.turn_timeout, slot).await.ok()??;
        // A client that has closed the connection meanwhile needs no handshake.
        (!tcp.is_closed_by_peer().await).then_some(slot)
    }

    /// Waits until the limits admit another client without a certificate.
    async fn admit_anonymous(&self, source: IpAddr) -> Option<Vec<OwnedSemaphorePermit>> {
        let share = self.anonymous_of.semaphore_for(source);
        let share = share.acquire_owned().await.ok()?;
        let permit = self.anonymous.clone().acquire_owned().await.ok()?;
        Some(vec![share, permit])
    }

    /// Counts a connection with this certificate; `None` if it has too many.
    /// Managers have no limit, because they forward the calls of others.
    fn admit_with_certificate(&self, peer: &Peer) -> Option<Vec<OwnedSemaphorePermit>> {
        if peer.role == PeerRole::Manager {
            return Some(Vec::new());
        }
        let share = self.certified_of.semaphore_for(peer.node_id.clone());
        let Ok(permit) = share.try_acquire_owned() else {
            tracing::info!(
                name = peer.node_id,
                "rejected a connection: too many connections use the same certificate"
            );
            return None;
        };
        Some(vec![permit])
    }
}

/// Waits until the first TLS record is there in full, or `HELLO_BYTES` of a long
/// one. `None` if the client closes the connection or speaks another protocol.
async fn peek_client_hello(tcp: &Stream) -> Option<()> {
    loop {
        let mut header = [0; HEADER_BYTES];
        let read = tcp.peek(&mut header).await.ok()?;
        let [kind, _, _, high, low] = header;
        if read == 0 || kind != HANDSHAKE {
            return None;
        }
        if read == HEADER_BYTES {
            let whole = HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]));
            // On the heap, so that connections that wait for their first byte stay small.
            let there = tcp.peek(&mut vec![0; HELLO_BYTES]).await.ok()?;
            if there >= whole.min(HELLO_BYTES) {
                return Some(());
            }
        }
        sleep(PEEK_INTERVAL).await;
    }
}

fn is_certificate_expired(peer: &Peer) -> bool {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.is_ok_and(|now| i128::from(peer.not_after_ns) < i128::try_from(now.as_nanos()).unwrap_or(0))
}

fn peer_info(stream: &TlsStream<Stream>, remote: SocketAddr) -> PeerInfo {
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let peer = chain.first().and_then(Peer::from_certificate);
    PeerInfo { peer, remote }
}
