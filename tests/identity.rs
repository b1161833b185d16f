//! Join, certificate renewal, promotion, removal and root CA rotation between the identity service
//! and nodes, over real TLS. There is no Raft log: the replicated state of a single manager applies
//! the writes directly.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
#![allow(clippy::indexing_slicing)]
#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

#[path = "identity/expired.rs"]
mod expired;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair};
use skep_core::state::World;
use skep_manager::identity::{
    BootstrapOptions, IdentityOptions, IdentityService, begin_rotation, bootstrap_swarm,
    needs_renewal, run_root_rotation_finisher,
};
use skep_manager::memory::InMemorySwarm;
use skep_manager::seam::StateReader;
use skep_proto::objects::Identified;
use skep_proto::token::{JoinToken, root_digest};
use skep_proto::transport::{ClientTlsMode, Credentials, DialOptions, accept, dial};
use skep_proto::v1::identity_client::IdentityClient;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{
    Availability, Cluster, IssueRequest, JoinTokens, ManagerPeer, ManagerStatus, Node,
    NodeDescription, NodeSpec, RemoveNode, RenewRequest, Role, RootCa, RotateRootCa, UpdateNode,
    WriteRequest, WriteResponse,
};
use skep_proto::{Code, Error, Result};
use skep_worker::identity::{CertificateFiles, CertificateStore, JoinOutcome, Renewer, join};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

const LIMIT: Duration = Duration::from_secs(60);

/// A swarm with one manager, which serves the identity service.
struct Swarm {
    memory: Arc<InMemorySwarm>,
    addr: SocketAddr,
    credentials: Credentials,
    /// The manager's data folder, kept while it runs.
    data_dir: tempfile::TempDir,
    managers: watch::Sender<Vec<ManagerPeer>>,
    shutdown: CancellationToken,
    _ends: DropGuard,
}

impl Swarm {
    fn verb(&self, verb: Verb) -> Result<WriteResponse> {
        self.memory.commit(&WriteRequest {
            request_id: format!("{:x}", rand::random::<u128>()),
            verb: Some(verb),
            ..WriteRequest::default()
        })
    }

    fn cluster(&self) -> Cluster {
        (**self.memory.world().cluster().unwrap()).clone()
    }

    fn node(&self, id: &str) -> Node {
        (**self.memory.world().node(id).unwrap()).clone()
    }

    async fn found(cert_expiry: Option<Duration>) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let cert_expiry_ns = cert_expiry.map(|d| i64::try_from(d.as_nanos()).unwrap());
        let founding = bootstrap_swarm(BootstrapOptions {
            manager: ManagerStatus {
                raft_id: 1,
                addr: addr.to_string(),
                ..ManagerStatus::default()
            },
            cert_expiry_ns,
            ..BootstrapOptions::default()
        })
        .unwrap();
        let memory = InMemorySwarm::new(World::default(), 64);
        memory.commit(&founding.request).unwrap();
        let files = CertificateFiles {
            cert_pem: founding.cert_pem,
            key_pem: founding.key_pem,
            root_pem: founding.root_pem,
        };
        let data_dir = tempfile::tempdir().unwrap();
        files.save(data_dir.path()).unwrap();
        let credentials = files.credentials().unwrap();
        let service = IdentityService::new(
            memory.clone(),
            memory.clone(),
            IdentityOptions { cert_expiry_ns },
        );
        let shutdown = CancellationToken::new();
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(service.into_server())
                .serve_with_incoming_shutdown(
                    accept(listener, credentials.clone()),
                    shutdown.clone().cancelled_owned(),
                ),
        );
        let managers = watch::channel(vec![ManagerPeer {
            node_id: founding.node_id,
            addr: addr.to_string(),
        }]);
        Self {
            memory,
            addr,
            credentials,
            data_dir,
            managers: managers.0,
            _ends: shutdown.clone().drop_guard(),
            shutdown,
        }
    }

    fn tokens(&self) -> JoinTokens {
        self.cluster().join_tokens.unwrap()
    }

    async fn join(&self, token: &str) -> Result<JoinOutcome> {
        let description = NodeDescription {
            hostname: "host".to_owned(),
            ..NodeDescription::default()
        };
        join(
            &[self.addr.to_string()],
            token,
            Availability::Pause,
            description,
            Instant::now() + Duration::from_secs(5),
        )
        .await
    }

    fn renewer(&self, credentials: &Credentials, data_dir: &tempfile::TempDir) -> Renewer {
        Renewer::start(
            credentials.clone(),
            CertificateStore::new(data_dir.path().to_owned()),
            self.managers.subscribe(),
            self.shutdown.clone(),
        )
    }

    /// Renews a certificate with `credentials`, over a new connection.
    async fn renew_with(&self, credentials: &Credentials) -> Result<Role> {
        let trust = ClientTlsMode::Credentials(credentials.clone());
        let channel = dial(&self.addr.to_string(), &trust, &DialOptions::default()).await?;
        let request = RenewRequest {
            csr_pem: request_pem(),
            saved_trust: None,
        };
        let renewed = IdentityClient::new(channel).renew(request).await?;
        Ok(renewed.into_inner().role())
    }

    fn want_role(&self, node_id: &str, role: Role) {
        let node = self.node(node_id);
        let spec = NodeSpec {
            role: role.into(),
            ..node.spec.clone().unwrap()
        };
        self.verb(Verb::UpdateNode(UpdateNode {
            node: node_id.to_owned(),
            version: node.meta().version,
            spec: Some(spec),
        }))
        .unwrap();
    }
}

fn now_ns() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(now.as_nanos()).unwrap()
}

fn request_pem() -> Vec<u8> {
    let key = rcgen::KeyPair::generate().unwrap();
    let csr = rcgen::CertificateParams::default().serialize_request(&key);
    csr.unwrap().pem().unwrap().into_bytes()
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !holds() {
        assert!(Instant::now() < deadline, "not in time: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_host_joins_in_the_role_of_its_token() {
    let swarm = Swarm::found(None).await;
    let tokens = swarm.tokens();
    for (token, role) in [
        (&tokens.worker, Role::Worker),
        (&tokens.manager, Role::Manager),
    ] {
        let joined = swarm.join(token).await.unwrap();
        assert_eq!(joined.role, role);
        assert_eq!(joined.managers[0].addr, swarm.addr.to_string());
        let node = swarm.node(&joined.node_id);
        assert_eq!(node.spec.as_ref().unwrap().role(), role);
        assert_eq!(node.availability(), Availability::Pause);
        assert_eq!(node.hostname(), "host");
        assert_eq!(needs_renewal(&swarm.cluster(), &node), None);
        let credentials = joined.files.credentials().unwrap();
        assert_eq!(credentials.peer().node_id, joined.node_id);
        assert_eq!(swarm.renew_with(&credentials).await.unwrap(), role);
        // The swarm records when the certificate expires, so that it can revoke it until
        // then.
        let known_ns = swarm.node(&joined.node_id).cert_not_after_ns;
        assert!(known_ns >= credentials.peer().not_after_ns);
    }
    assert_eq!(swarm.memory.world().node_count(), 3);
}

#[tokio::test]
async fn a_wrong_token_and_a_foreign_root_are_told_apart() {
    let swarm = Swarm::found(None).await;
    let root = swarm.cluster().root_ca.unwrap();
    let guessed = JoinToken::new(&root.digest, [9; 16]).to_string();
    let refused = swarm.join(&guessed).await.unwrap_err();
    assert_eq!(
        refused.message,
        "A valid join token is necessary to join this cluster"
    );
    assert!(refused.hint.contains("join-token"), "{}", refused.hint);

    let foreign = JoinToken::new(&root_digest(b"another root"), [9; 16]).to_string();
    let refused = swarm.join(&foreign).await.unwrap_err();
    assert!(
        refused
            .message
            .contains("remote CA does not match fingerprint"),
        "{refused}"
    );
    assert!(
        refused.message.contains(&swarm.addr.to_string()),
        "{refused}"
    );
    assert_eq!(swarm.memory.world().node_count(), 1);
}

#[tokio::test]
async fn repeated_join_is_idempotent_and_stolen_request_fails() {
    let swarm = Swarm::found(None).await;
    let root = swarm.cluster().root_ca.unwrap();
    let channel = dial(
        &swarm.addr.to_string(),
        &ClientTlsMode::Root(root.cert_pem),
        &DialOptions::default(),
    )
    .await
    .unwrap();
    let mut client = IdentityClient::new(channel);
    let request = IssueRequest {
        request_id: "the-same".to_owned(),
        token: swarm.tokens().worker,
        csr_pem: request_pem(),
        ..IssueRequest::default()
    };
    let first = client.issue(request.clone()).await.unwrap().into_inner();
    let again = client.issue(request.clone()).await.unwrap().into_inner();
    assert_eq!(first.node_id, again.node_id);
    let stolen = IssueRequest {
        csr_pem: request_pem(),
        ..request.clone()
    };
    let other = client.issue(stolen).await.unwrap().into_inner();
    assert_ne!(first.node_id, other.node_id);

    for (spoil, field) in [
        (
            (|r: &mut IssueRequest| r.token = "SWMTKN-1-x".to_owned()) as fn(&mut IssueRequest),
            "token",
        ),
        (|r| r.csr_pem = b"rubbish".to_vec(), "csr_pem"),
        (|r| r.request_id.clear(), "request_id"),
        (|r| r.availability = 77, "availability"),
    ] {
        let mut bad = request.clone();
        spoil(&mut bad);
        let refused = Error::from(client.issue(bad).await.unwrap_err());
        assert_eq!(
            (refused.code(), refused.field.as_str()),
            (Code::Invalid, field)
        );
    }
    // A renewal needs a client certificate.
    let refused = client
        .renew(RenewRequest {
            csr_pem: request_pem(),
            saved_trust: None,
        })
        .await
        .unwrap_err();
    assert_eq!(Error::from(refused).code(), Code::Permission);
}

#[tokio::test]
async fn node_outlives_its_first_certificate() {
    let swarm = Swarm::found(Some(Duration::from_secs(4))).await;
    let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
    let data_dir = tempfile::tempdir().unwrap();
    joined.files.save(data_dir.path()).unwrap();
    let credentials = joined.files.credentials().unwrap();
    let _managers = swarm.renewer(&swarm.credentials, &swarm.data_dir);
    let _workers = swarm.renewer(&credentials, &data_dir);
    let first_ns = credentials.peer().not_after_ns;
    let first_end = UNIX_EPOCH + Duration::from_nanos(u64::try_from(first_ns).unwrap());
    until("the first certificate has ended", || {
        SystemTime::now() > first_end + Duration::from_millis(500)
    })
    .await;
    assert!(credentials.peer().not_after_ns > first_ns);
    // The newest certificate is saved to disk, and the manager accepts it.
    let saved = CertificateFiles::load(data_dir.path()).unwrap().unwrap();
    let saved = saved.credentials().unwrap();
    assert!(saved.peer().not_after_ns > first_ns);
    assert_eq!(swarm.renew_with(&credentials).await.unwrap(), Role::Worker);
}

#[tokio::test]
async fn promotion_and_demotion_come_with_the_renewed_certificate() {
    let swarm = Swarm::found(None).await;
    let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
    let data_dir = tempfile::tempdir().unwrap();
    let credentials = joined.files.credentials().unwrap();
    let renewer = swarm.renewer(&credentials, &data_dir);
    let role = renewer.role();
    for wanted in [Role::Manager, Role::Worker] {
        swarm.want_role(&joined.node_id, wanted);
        let node = swarm.node(&joined.node_id);
        let due = needs_renewal(&swarm.cluster(), &node);
        assert_eq!(due, Some(wanted));
        renewer.renew_now(due);
        until("the role changes", || *role.borrow() == wanted).await;
        let node = || swarm.node(&joined.node_id);
        assert_eq!(node().role(), wanted);
        let is_settled = || needs_renewal(&swarm.cluster(), &node()).is_none();
        until("the node confirms its certificate", is_settled).await;
    }
}

#[tokio::test]
async fn a_removed_node_is_refused_at_once() {
    let swarm = Swarm::found(None).await;
    let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
    let credentials = joined.files.credentials().unwrap();
    swarm.renew_with(&credentials).await.unwrap();
    swarm
        .verb(Verb::RemoveNode(RemoveNode {
            node: joined.node_id.clone(),
            force: true,
        }))
        .unwrap();
    let refused = swarm.renew_with(&credentials).await.unwrap_err();
    assert_eq!(refused.code(), Code::Permission);
    assert!(refused.message.contains("removed"), "{refused}");
}

#[tokio::test]
async fn root_ca_rotates_without_interrupting_traffic() {
    exchange(RotateRootCa::default()).await;
}

#[tokio::test]
async fn a_node_trusts_a_new_root_only_once_it_has_saved_it() {
    let swarm = Swarm::found(None).await;
    let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
    let data_dir = tempfile::tempdir().unwrap();
    let obstacle = data_dir.path().join("certificates");
    std::fs::write(&obstacle, "").unwrap();
    let renewer = swarm.renewer(&joined.files.credentials().unwrap(), &data_dir);
    let begin = begin_rotation(&swarm.cluster(), &RotateRootCa::default()).unwrap();
    swarm.verb(Verb::RotateRootCa(begin)).unwrap();
    let both = swarm.cluster().root_ca.unwrap();
    let is_recorded = || swarm.node(&joined.node_id).cert_trust == both.trust_digest();

    renewer.renew_now(None);
    until("saving fails", || renewer.watch_error().borrow().is_some()).await;
    assert!(!is_recorded());

    std::fs::remove_file(&obstacle).unwrap();
    until("the new root is recorded", is_recorded).await;
    let saved = CertificateFiles::load(data_dir.path()).unwrap().unwrap();
    assert_eq!(saved.root_pem, both.trusted_pem());
}

#[tokio::test]
async fn custom_root_ca_can_be_rotated_in_and_out() {
    let own = own_root("Acme root");
    let root = exchange(own.clone()).await;
    assert_eq!(root.cert_pem, own.ca_cert);
    let held = Cluster {
        root_ca: Some(root.clone()),
        ..Cluster::default()
    };
    // Repeating the rotation to the same root is idempotent. Its key in another certificate
    // is refused.
    let again = begin_rotation(&held, &own).unwrap();
    assert_eq!(again.root_ca, Some(root.clone()));
    let key = KeyPair::from_pem(std::str::from_utf8(&own.ca_key).unwrap()).unwrap();
    let renamed = begin_rotation(&held, &brought("Other name", &key)).unwrap_err();
    assert_eq!(renamed.field, "ca_key");
    // Rotates back to a generated root.
    let back = begin_rotation(&held, &RotateRootCa::default()).unwrap();
    assert_eq!(back.root_ca.unwrap().previous_pem, root.cert_pem);
}

fn own_root(name: &str) -> RotateRootCa {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    brought(name, &key)
}

fn brought(name: &str, key: &KeyPair) -> RotateRootCa {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    RotateRootCa {
        ca_cert: params.self_signed(key).unwrap().pem().into_bytes(),
        ca_key: key.serialize_pem().into_bytes(),
        ..RotateRootCa::default()
    }
}

/// Rotates the root CA completely in a live swarm, and returns the new root.
async fn exchange(asked: RotateRootCa) -> RootCa {
    let swarm = Swarm::found(None).await;
    let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
    let data_dir = tempfile::tempdir().unwrap();
    let worker = joined.files.credentials().unwrap();
    let renewers = [
        swarm.renewer(&swarm.credentials, &swarm.data_dir),
        swarm.renewer(&worker, &data_dir),
    ];
    let ending = run_root_rotation_finisher(
        swarm.memory.clone(),
        swarm.memory.clone(),
        swarm.shutdown.clone(),
    );
    let ending = tokio::spawn(ending);
    let (old_root, old_tokens) = (swarm.cluster().root_ca.unwrap(), swarm.tokens());

    let begin = begin_rotation(&swarm.cluster(), &asked).unwrap();
    swarm.verb(Verb::RotateRootCa(begin)).unwrap();
    let twice = begin_rotation(&swarm.cluster(), &RotateRootCa::default()).unwrap_err();
    assert_eq!(twice.code(), Code::Precondition);
    assert!(swarm.join(&old_tokens.worker).await.is_err());

    // The worker renews first, while the manager still trusts and presents the old root only.
    renewers[1].renew_now(None);
    let both = swarm.cluster().root_ca.unwrap().trusted_pem();
    until("the worker trusts both roots", || worker.root_pem() == both).await;
    swarm.renew_with(&worker).await.unwrap();
    assert!(!swarm.cluster().root_ca.unwrap().previous_pem.is_empty());

    renewers[0].renew_now(None);
    until("the old root is dropped", || {
        let root = swarm.cluster().root_ca.unwrap();
        root.previous_pem.is_empty() && root.digest != old_root.digest
    })
    .await;
    swarm.renew_with(&worker).await.unwrap();
    for renewer in &renewers {
        renewer.renew_now(None);
    }
    let alone = swarm.cluster().root_ca.unwrap().cert_pem;
    until("everybody trusts the new root alone", || {
        worker.root_pem() == alone && swarm.credentials.root_pem() == alone
    })
    .await;
    swarm.renew_with(&worker).await.unwrap();
    let new = swarm.join(&swarm.tokens().worker).await.unwrap();
    assert_eq!(new.files.root_pem, alone);

    swarm.shutdown.cancel();
    tokio::time::timeout(LIMIT, ending).await.unwrap().unwrap();
    for renewer in renewers {
        tokio::time::timeout(LIMIT, renewer.wait_for_shutdown())
            .await
            .unwrap();
    }
    swarm.cluster().root_ca.unwrap()
}
