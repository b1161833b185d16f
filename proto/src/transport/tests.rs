//! Tests connections over real TCP, with real certificates.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use super::*;
use crate::access::AccessLayer;
use crate::v1::dispatch_client::DispatchClient;
use crate::v1::identity_client::IdentityClient;
use crate::v1::identity_server::{Identity, IdentityServer};
use crate::v1::{
    IssueRequest, IssueResponse, LogsPublished, RenewExpiredRequest, RenewRequest,
    RootCertificateRequest, RootCertificateResponse,
};

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pub(super) pem: String,
}

pub(super) fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let pem = params.self_signed(&key).unwrap().pem();
    Authority {
        issuer: Issuer::new(params, key),
        pem,
    }
}

pub(super) fn signed(
    authority: &Authority,
    id: &str,
    role: PeerRole,
    until_year: i32,
) -> (String, String) {
    signed_from(authority, id, role, 1975, until_year)
}

fn signed_from(
    authority: &Authority,
    id: &str,
    role: PeerRole,
    from_year: i32,
    until_year: i32,
) -> (String, String) {
    let names = vec![role.organizational_unit().to_owned(), id.to_owned()];
    let mut params = CertificateParams::new(names).unwrap();
    for (kind, text) in [
        (DnType::CommonName, id),
        (DnType::OrganizationalUnitName, role.organizational_unit()),
        (DnType::OrganizationName, "c1"),
    ] {
        params.distinguished_name.push(kind, text);
    }
    params.not_before = date_time_ymd(from_year, 1, 1);
    params.not_after = date_time_ymd(until_year, 1, 1);
    let key = KeyPair::generate().unwrap();
    let certificate = params.signed_by(&key, &authority.issuer).unwrap();
    (certificate.pem(), key.serialize_pem())
}

fn credentials(authority: &Authority, id: &str, role: PeerRole) -> Credentials {
    let (cert, key) = signed(authority, id, role, 2099);
    Credentials::from_pem(cert.as_bytes(), key.as_bytes(), authority.pem.as_bytes()).unwrap()
}

/// Responds to every caller with the identity that the server sees.
struct Mirror;

#[tonic::async_trait]
impl Identity for Mirror {
    async fn root_certificate(
        &self,
        request: Request<RootCertificateRequest>,
    ) -> Result<Response<RootCertificateResponse>, Status> {
        let seen = match caller(&request)? {
            Caller::Certified(peer, _) => {
                format!("{} {}", peer.node_id, peer.role.organizational_unit())
            }
            Caller::Unknown(_) => "unknown".to_owned(),
            Caller::Local => "local".to_owned(),
        };
        let cert_pem = seen.into_bytes();
        Ok(Response::new(RootCertificateResponse { cert_pem }))
    }

    async fn issue(&self, _: Request<IssueRequest>) -> Result<Response<IssueResponse>, Status> {
        Err(Status::unimplemented("a mirror issues nothing"))
    }

    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<IssueResponse>, Status> {
        Err(Status::unimplemented("a mirror renews nothing"))
    }

    async fn renew_expired(
        &self,
        _: Request<RenewExpiredRequest>,
    ) -> Result<Response<IssueResponse>, Status> {
        Err(Status::unimplemented("a mirror renews nothing"))
    }
}

/// Connects to `addr` from another address of this host.
async fn connect_from(source: [u8; 4], addr: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = tokio::net::TcpSocket::new_v4()?;
    socket.bind((source, 0).into())?;
    socket.connect(addr).await
}

async fn serve(credentials: Credentials, options: AcceptOptions) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let incoming = accept_with_options(listener, credentials, options);
    tokio::spawn(
        Server::builder()
            .layer(AccessLayer::new(|_| Ok(())))
            .add_service(IdentityServer::new(Mirror))
            .serve_with_incoming(incoming),
    );
    addr
}

/// Returns the identity that the server at `addr` sees.
async fn seen_as(
    addr: SocketAddr,
    trust: &ClientTlsMode,
    options: &DialOptions,
) -> crate::Result<String> {
    let channel = dial(&addr.to_string(), trust, options).await?;
    let answer = tokio::time::timeout(
        Duration::from_secs(5),
        IdentityClient::new(channel).root_certificate(RootCertificateRequest {}),
    )
    .await
    .expect("an answer in time")?;
    Ok(String::from_utf8(answer.into_inner().cert_pem).unwrap())
}

fn manager(authority: &Authority) -> Credentials {
    credentials(authority, "m1", PeerRole::Manager)
}

#[tokio::test]
async fn each_side_knows_the_other_by_its_certificate() {
    let ours = authority();
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    for (id, role) in [
        ("m2", PeerRole::Manager),
        ("w1", PeerRole::Worker),
        ("ann", PeerRole::Operator),
    ] {
        let trust = ClientTlsMode::Credentials(credentials(&ours, id, role));
        let seen = seen_as(addr, &trust, &DialOptions::default())
            .await
            .unwrap();
        assert_eq!(seen, format!("{id} {}", role.organizational_unit()));
    }
}

#[tokio::test]
async fn a_caller_without_a_certificate_is_unknown() {
    let ours = authority();
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    let options = DialOptions::default();
    for trust in [
        ClientTlsMode::Nobody,
        ClientTlsMode::Root(ours.pem.clone().into_bytes()),
    ] {
        assert_eq!(seen_as(addr, &trust, &options).await.unwrap(), "unknown");
    }
}

#[test]
fn in_process_call_is_local_and_unknown_origin_rejected() {
    let mut request = Request::new(());
    assert!(caller(&request).is_err());
    request.extensions_mut().insert(InProcessRequestMarker);
    assert_eq!(caller(&request).unwrap(), Caller::Local);
}

#[tokio::test]
async fn another_cluster_is_refused_by_both_sides() {
    let (ours, theirs) = (authority(), authority());
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    let options = DialOptions::default();

    let foreign = ClientTlsMode::Credentials(credentials(&theirs, "m9", PeerRole::Manager));
    let refused = seen_as(addr, &foreign, &options).await.unwrap_err();
    assert!(refused.message.contains("certificate"), "{refused}");

    // The server trusts this client, but its own certificate is from another root, so the client
    // must reject it.
    let (cert, key) = signed(&theirs, "m9", PeerRole::Manager, 2099);
    let spy = Credentials::from_pem(cert.as_bytes(), key.as_bytes(), ours.pem.as_bytes()).unwrap();
    assert!(
        seen_as(addr, &ClientTlsMode::Credentials(spy), &options)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn a_worker_cannot_pose_as_a_manager() {
    let ours = authority();
    let impostor = credentials(&ours, "w1", PeerRole::Worker);
    let addr = serve(impostor, AcceptOptions::default()).await;
    let trust = ClientTlsMode::Credentials(manager(&ours));
    let refused = seen_as(addr, &trust, &DialOptions::default())
        .await
        .unwrap_err();
    assert!(refused.message.contains("swarm-manager"), "{refused}");
}

#[tokio::test]
async fn only_the_expected_manager_is_accepted() {
    let ours = authority();
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    let trust = ClientTlsMode::Credentials(credentials(&ours, "m2", PeerRole::Manager));
    let named = |id: &str| DialOptions {
        node_id: Some(id.to_owned()),
        ..DialOptions::default()
    };
    assert!(seen_as(addr, &trust, &named("m1")).await.is_ok());
    assert!(seen_as(addr, &trust, &named("m3")).await.is_err());
}

#[tokio::test]
async fn an_expired_certificate_is_refused() {
    let ours = authority();
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    let (cert, key) = signed(&ours, "w1", PeerRole::Worker, 2001);
    let expired =
        Credentials::from_pem(cert.as_bytes(), key.as_bytes(), ours.pem.as_bytes()).unwrap();
    let trust = ClientTlsMode::Credentials(expired.clone());
    assert!(
        seen_as(addr, &trust, &DialOptions::default())
            .await
            .is_err()
    );
    let old_server = serve(expired, AcceptOptions::default()).await;
    let trust = ClientTlsMode::Credentials(manager(&ours));
    let refused = seen_as(old_server, &trust, &DialOptions::default())
        .await
        .unwrap_err();
    assert!(refused.message.contains("expired"), "{refused}");
}

#[tokio::test]
async fn not_yet_valid_certificate_is_accepted() {
    let ours = authority();
    let early = |id: &str, role| {
        let (cert, key) = signed_from(&ours, id, role, 2098, 2099);
        Credentials::from_pem(cert.as_bytes(), key.as_bytes(), ours.pem.as_bytes()).unwrap()
    };
    let addr = serve(early("m1", PeerRole::Manager), AcceptOptions::default()).await;
    let options = DialOptions::default();
    let trust = ClientTlsMode::Credentials(early("w1", PeerRole::Worker));
    assert!(
        seen_as(addr, &trust, &options)
            .await
            .unwrap()
            .contains("w1")
    );
    let joiner = ClientTlsMode::Root(ours.pem.clone().into_bytes());
    assert_eq!(seen_as(addr, &joiner, &options).await.unwrap(), "unknown");
    let stranger = ClientTlsMode::Credentials(credentials(&authority(), "w1", PeerRole::Worker));
    assert!(seen_as(addr, &stranger, &options).await.is_err());
}

#[tokio::test]
async fn next_connection_uses_the_replaced_certificate() {
    let (ours, next) = (authority(), authority());
    let server = manager(&ours);
    let addr = serve(server.clone(), AcceptOptions::default()).await;
    let client = credentials(&ours, "w1", PeerRole::Worker);
    let (trust, options) = (
        ClientTlsMode::Credentials(client.clone()),
        DialOptions::default(),
    );
    assert_eq!(
        seen_as(addr, &trust, &options).await.unwrap(),
        "w1 swarm-worker"
    );
    // Both sides move to a different root, as at the end of a rotation.
    for (side, id, role) in [
        (&server, "m1", PeerRole::Manager),
        (&client, "w1", PeerRole::Manager),
    ] {
        let (cert, key) = signed(&next, id, role, 2099);
        side.replace(cert.as_bytes(), key.as_bytes(), next.pem.as_bytes())
            .unwrap();
    }
    assert_eq!(
        seen_as(addr, &trust, &options).await.unwrap(),
        "w1 swarm-manager"
    );
}

#[tokio::test]
async fn a_key_of_another_certificate_is_refused() {
    let ours = authority();
    let (cert, _) = signed(&ours, "w1", PeerRole::Worker, 2099);
    let (_, key) = signed(&ours, "w1", PeerRole::Worker, 2099);
    assert!(Credentials::from_pem(cert.as_bytes(), key.as_bytes(), ours.pem.as_bytes()).is_err());
}

#[tokio::test]
async fn a_caller_that_never_finishes_its_handshake_is_dropped() {
    let ours = authority();
    let options = AcceptOptions {
        handshakes_max: 1,
        handshake_timeout: Duration::from_millis(200),
        ..AcceptOptions::default()
    };
    let addr = serve(manager(&ours), options).await;
    let mut silent = TcpStream::connect(addr).await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(5), silent.read(&mut [0; 8]))
        .await
        .expect("dropped in time");
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    // The handshake slot is free again.
    let trust = ClientTlsMode::Credentials(credentials(&ours, "w1", PeerRole::Worker));
    assert!(seen_as(addr, &trust, &DialOptions::default()).await.is_ok());
}

#[tokio::test]
async fn idle_callers_do_not_block_handshakes() {
    let ours = authority();
    let options = AcceptOptions {
        handshakes_max: 1,
        handshake_timeout: Duration::from_secs(600),
        ..AcceptOptions::default()
    };
    let addr = serve(manager(&ours), options).await;
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(TcpStream::connect(addr).await.unwrap());
    }
    let trust = ClientTlsMode::Credentials(credentials(&ours, "w1", PeerRole::Worker));
    assert!(seen_as(addr, &trust, &DialOptions::default()).await.is_ok());
}

#[tokio::test]
async fn tls_session_resumes_until_trust_changes() {
    let ours = authority();
    let server = manager(&ours);
    let addr = serve(server.clone(), AcceptOptions::default()).await;
    let client = credentials(&ours, "w1", PeerRole::Worker);
    let (trust, options) = (
        ClientTlsMode::Credentials(client.clone()),
        DialOptions::default(),
    );
    let handshake = || async {
        let tcp = TcpStream::connect(addr).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(client.client_config(&addr.to_string()));
        let name = "swarm-manager".try_into().unwrap();
        let tls = connector.connect(name, tcp).await.unwrap();
        tls.get_ref().1.handshake_kind().unwrap()
    };
    // The first call gets a TLS session ticket; the second uses it and gets another.
    for _ in 0..2 {
        let seen = seen_as(addr, &trust, &options).await.unwrap();
        assert_eq!(seen, "w1 swarm-worker");
    }
    assert_eq!(handshake().await, rustls::HandshakeKind::Resumed);
    assert_eq!(
        seen_as(addr, &trust, &options).await.unwrap(),
        "w1 swarm-worker"
    );
    let (cert, key) = signed(&ours, "m1", PeerRole::Manager, 2099);
    server
        .replace(cert.as_bytes(), key.as_bytes(), ours.pem.as_bytes())
        .unwrap();
    assert_ne!(handshake().await, rustls::HandshakeKind::Resumed);
}

#[tokio::test]
async fn dead_address_times_out_and_is_named() {
    let ours = authority();
    let trust = ClientTlsMode::Credentials(manager(&ours));
    let options = DialOptions {
        connect_timeout: Duration::from_millis(300),
        ..DialOptions::default()
    };
    let closed = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    // Accepts connections, but never sends anything.
    let mute = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (addr, said) in [
        (closed, "refused"),
        (mute.local_addr().unwrap(), "no response within 300ms"),
    ] {
        let began = Instant::now();
        let error = seen_as(addr, &trust, &options).await.unwrap_err();
        assert!(began.elapsed() < Duration::from_secs(3));
        assert!(error.is_retryable());
        assert!(error.message.contains(&addr.to_string()), "{error}");
        assert!(error.message.contains(said), "{error}");
    }
}

#[tokio::test]
async fn caller_without_certificate_is_disconnected() {
    let ours = authority();
    let options = AcceptOptions {
        strangers_max: 1,
        stranger_timeout: Duration::from_millis(300),
        ..AcceptOptions::default()
    };
    let addr = serve(manager(&ours), options).await;
    let trust = ClientTlsMode::Root(ours.pem.clone().into_bytes());
    let connector = tokio_rustls::TlsConnector::from(trust.client_config("").unwrap());
    let stay = || async {
        let tcp = TcpStream::connect(addr).await.unwrap();
        let name = "swarm-manager".try_into().unwrap();
        let mut tls = connector.connect(name, tcp).await.unwrap();
        // An accepted connection receives the server's settings, then nothing until it is closed.
        let mut heard = Vec::new();
        let end = tokio::time::timeout(Duration::from_secs(5), tls.read_to_end(&mut heard));
        let _ = end.await.expect("ended in time");
        !heard.is_empty()
    };
    let began = Instant::now();
    let (one, two) = tokio::join!(stay(), stay());
    assert!(one && two);
    let both = began.elapsed();
    assert!(
        both >= Duration::from_millis(600),
        "one after the other: {both:?}"
    );
    // A node with a certificate needs none of these slots.
    let trust = ClientTlsMode::Credentials(credentials(&ours, "w1", PeerRole::Worker));
    assert!(seen_as(addr, &trust, &DialOptions::default()).await.is_ok());
}

#[tokio::test]
async fn a_call_over_a_lazy_channel_says_why_it_failed() {
    let ours = authority();
    let trust = ClientTlsMode::Credentials(manager(&ours));
    let closed = TcpListener::bind("127.0.0.1:0")
        .await
        .unwrap()
        .local_addr()
        .unwrap();
    let channel = dial_lazy(&closed.to_string(), &trust, &DialOptions::default());
    let status = IdentityClient::new(channel)
        .root_certificate(RootCertificateRequest {})
        .await
        .unwrap_err();
    let error = crate::Error::from(status);
    assert!(error.is_retryable());
    assert!(error.message.contains("refused"), "{error}");
}

#[tokio::test]
async fn idle_callers_do_not_lock_out_others() {
    let ours = authority();
    let options = AcceptOptions {
        pending_max: 16,
        handshake_timeout: Duration::from_secs(600),
        ..AcceptOptions::default()
    };
    let addr = serve(manager(&ours), options).await;
    let mut silent = Vec::new();
    for n in 0..60 {
        let mut tcp = connect_from([127, 0, 0, 2], addr).await.unwrap();
        if n % 2 == 0 {
            // The beginning of a TLS record, and nothing more.
            let _ = tcp.write_all(&[22, 3, 1, 2, 0, 1]).await;
        }
        silent.push(tcp);
    }
    let trust = ClientTlsMode::Credentials(credentials(&ours, "w1", PeerRole::Worker));
    for _ in 0..3 {
        let seen = seen_as(addr, &trust, &DialOptions::default()).await;
        assert_eq!(seen.unwrap(), "w1 swarm-worker");
    }
}

#[tokio::test]
async fn unauthorised_caller_is_rejected_before_body_is_read() {
    let ours = authority();
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let operator = ClientTlsMode::Credentials(credentials(&ours, "ann", PeerRole::Operator));
    for trust in [ClientTlsMode::Root(ours.pem.clone().into_bytes()), operator] {
        let options = DialOptions::default();
        let channel = dial(&addr.to_string(), &trust, &options).await.unwrap();
        let counted = sent.clone();
        let endless = tokio_stream::iter(std::iter::repeat_with(move || {
            counted.fetch_add(1, Ordering::Relaxed);
            LogsPublished {
                subscription_id: "x".repeat(64 << 10),
                ..LogsPublished::default()
            }
        }));
        let began = Instant::now();
        let mut client = DispatchClient::new(channel);
        let refused = client.publish_logs(endless).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{refused}");
        assert!(began.elapsed() < Duration::from_secs(1));
    }
    // The server took only as many messages as fit into the buffers of two connections.
    let sent = sent.load(Ordering::Relaxed);
    assert!(sent < 200, "{sent} messages of 64 KiB were taken");
}

#[tokio::test]
async fn unauthenticated_messages_have_a_small_size_limit() {
    let ours = authority();
    let addr = serve(manager(&ours), AcceptOptions::default()).await;
    let trust = ClientTlsMode::Root(ours.pem.clone().into_bytes());
    let channel = dial(&addr.to_string(), &trust, &DialOptions::default()).await;
    let mut client = IdentityClient::new(channel.unwrap());
    let request = |bytes| IssueRequest {
        token: "x".repeat(bytes),
        ..IssueRequest::default()
    };
    let reached = client.issue(request(60 << 10)).await.unwrap_err();
    assert_eq!(reached.code(), tonic::Code::Unimplemented, "{reached}");
    let refused = client.issue(request(70 << 10)).await.unwrap_err();
    assert!(refused.message().contains("at most 65536"), "{refused}");
}
