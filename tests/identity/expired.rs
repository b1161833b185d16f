//! Renewal of certificates that have expired while their node was off.

use skep_manager::identity::{Csr, RootAuthority, Subject};
use skep_proto::transport::{PeerRole, validity_ns};
use skep_proto::v1::{Change, IssueResponse, NodePatch, RenewExpiredRequest, change};
use skep_worker::identity::ManagerAddresses;

use super::*;

const SECOND_NS: i64 = 1_000_000_000;

impl Swarm {
    fn patch(&self, patch: NodePatch) {
        let change = Change {
            change: Some(change::Change::Node(patch.into())),
        };
        Arc::make_mut(&mut self.memory.state.lock()).apply_change(&change, now_ns());
    }

    /// Returns credentials of a worker whose certificate has expired.
    fn expired(&self, node_id: &str, issued_ns: i64, until_ns: i64) -> Credentials {
        let key = KeyPair::generate().unwrap();
        let csr = CertificateParams::default().serialize_request(&key);
        let csr = Csr::parse(csr.unwrap().pem().unwrap().as_bytes()).unwrap();
        let cluster = self.cluster();
        let subject = Subject {
            name: node_id.to_owned(),
            role: PeerRole::Worker,
            cluster_id: cluster.id().to_owned(),
        };
        let root = cluster.root_ca.unwrap();
        let authority = RootAuthority::from_root_ca(&root).unwrap();
        let cert = authority.sign(&csr, &subject, issued_ns, until_ns);
        let key = key.serialize_pem();
        Credentials::from_pem(&cert.unwrap(), key.as_bytes(), &root.cert_pem).unwrap()
    }

    /// Asks once for a certificate instead of the expired one of `credentials`.
    async fn renew_expired(&self, credentials: &Credentials) -> Result<IssueResponse> {
        let trust = ClientTlsMode::Root(credentials.root_pem());
        let channel = dial(&self.addr.to_string(), &trust, &DialOptions::default()).await?;
        let csr_pem = request_pem();
        let signature = credentials.sign_renewal(&csr_pem).unwrap();
        let request = RenewExpiredRequest {
            csr_pem,
            cert_pem: credentials.cert_pem(),
            signature,
        };
        let renewed = IdentityClient::new(channel).renew_expired(request).await?;
        Ok(renewed.into_inner())
    }
}

#[tokio::test]
async fn only_the_newest_expired_certificate_can_be_renewed() {
    let swarm = Swarm::found(None).await;
    let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
    let now_ns = now_ns();
    let expired =
        |node_id: &str, issued_ns| swarm.expired(node_id, issued_ns, now_ns - 2 * SECOND_NS);
    let renew = |credentials: &Credentials| {
        let dir = tempfile::tempdir().unwrap();
        let renewer = swarm.renewer(credentials, &dir);
        (dir, renewer.watch_error(), renewer)
    };

    let newest = expired(&joined.node_id, now_ns);
    let _renewing = renew(&newest);
    until("it is renewed", || newest.peer().not_after_ns > now_ns).await;

    let copy = expired(&joined.node_id, now_ns - 30 * 60 * SECOND_NS);
    let (_dir, trouble, _renewer) = renew(&copy);
    let refused = || {
        trouble
            .borrow()
            .clone()
            .filter(|e| e.code() == Code::Permission)
    };
    until("an earlier one is refused", || refused().is_some()).await;
    assert!(refused().unwrap().message.contains("newer certificate"));
    assert!(copy.peer().not_after_ns < now_ns);

    let remove = RemoveNode {
        node: joined.node_id.clone(),
        force: true,
    };
    swarm.verb(Verb::RemoveNode(remove)).unwrap();
    let gone = expired(&joined.node_id, now_ns);
    let (_dir, trouble, _renewer) = renew(&gone);
    let refused = || {
        trouble
            .borrow()
            .clone()
            .filter(|e| e.code() == Code::Permission)
    };
    until("a removed node is refused", || refused().is_some()).await;
    assert!(refused().unwrap().message.contains("was removed"));
}

#[tokio::test]
async fn node_renews_at_given_address_if_all_managers_are_gone() {
    let swarm = Swarm::found(None).await;
    // Nobody else gets this port, and nobody listens on it.
    let gone = tokio::net::TcpSocket::new_v4().unwrap();
    gone.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (_sender, listed) = watch::channel(vec![ManagerPeer {
        addr: gone.local_addr().unwrap().to_string(),
        ..ManagerPeer::default()
    }]);
    let managers = ManagerAddresses {
        listed,
        given: vec![format!("localhost:{}", swarm.addr.port())],
    };
    for has_expired in [true, false] {
        let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
        let now_ns = now_ns();
        let credentials = if has_expired {
            swarm.expired(&joined.node_id, now_ns, now_ns - 2 * SECOND_NS)
        } else {
            joined.files.credentials().unwrap()
        };
        let old = credentials.cert_pem();
        let data_dir = tempfile::tempdir().unwrap();
        let renewer = Renewer::start(
            credentials.clone(),
            CertificateStore::new(data_dir.path().to_owned()),
            managers.clone(),
            swarm.shutdown.clone(),
        );
        renewer.renew_now(None);
        until("it has a new certificate", || credentials.cert_pem() != old).await;
        assert!(credentials.peer().not_after_ns > now_ns);
    }
}

#[tokio::test]
async fn expired_node_retries_renewal_after_a_lost_response() {
    const MINUTE_NS: i64 = 60 * SECOND_NS;
    let swarm = Swarm::found(None).await;
    // The time of the newest certificate is not known of nodes that an earlier version registered.
    for is_known in [true, false] {
        let joined = swarm.join(&swarm.tokens().worker).await.unwrap();
        let id = joined.node_id.as_str();
        let now_ns = now_ns();
        let (issued_ns, until_ns) = (now_ns - 60 * MINUTE_NS, now_ns - 2 * SECOND_NS);
        swarm.patch(NodePatch {
            id: id.to_owned(),
            cert_not_after_ns: Some(until_ns),
            newest_cert_at_ns: Some(if is_known { issued_ns } else { 0 }),
            ..NodePatch::default()
        });
        let credentials = swarm.expired(id, issued_ns, until_ns);
        let lost = swarm.renew_expired(&credentials).await.unwrap();
        let life_ns = validity_ns(&lost.cert_pem).unwrap().1 - now_ns;
        assert!(life_ns < 25 * 60 * MINUTE_NS, "it is not recorded");

        let data_dir = tempfile::tempdir().unwrap();
        let renewer = swarm.renewer(&credentials, &data_dir);
        until("a recorded one follows", || {
            swarm.node(id).newest_cert_at_ns >= now_ns
        })
        .await;
        until("the node has it", || {
            credentials.peer().not_after_ns > now_ns + 48 * 60 * MINUTE_NS
        })
        .await;
        assert_eq!(*renewer.watch_error().borrow(), None);
        let again = swarm.expired(id, issued_ns, until_ns);
        let refused = swarm.renew_expired(&again).await.unwrap_err();
        assert!(refused.message.contains("newer certificate"), "{refused}");
    }
}
