//! gRPC service that issues certificates to authorized callers. Any manager answers, since all of
//! them hold the root's key; the issue is committed through the leader before a certificate is
//! returned. Only the short-lived one that replaces an expired certificate is not recorded.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_core::state::World;
use skep_proto::clock::now_ns;
use skep_proto::objects::Identified;
use skep_proto::transport::{Caller, ExpiredCertificate, PeerRole, caller};
use skep_proto::v1::identity_server::{Identity, IdentityServer};
use skep_proto::v1::{
    CertificateIssued, Cluster, IssueRequest, IssueResponse, ManagerPeer, Node,
    RenewExpiredRequest, RenewRequest, Role, RootCertificateRequest, RootCertificateResponse,
    write_request::Verb,
};
use skep_proto::{Error, Result};
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::{Request, Response};

use super::authorize::{authorize, authorize_expired_renewal, require_cluster};
use super::ca::{Csr, issue_node_certificate, require_root_ca};
use super::random::write_request_with_id;
use super::self_issue::EXPIRY_NS_MAX;
use super::{cert_expiry_ns, next_certificate_role, register, trusted_roots_digest};
use crate::seam::{RpcResult, StateReader, StateWriter};

/// Maximum message size: a token, a signing request and a description.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Maximum certificates issued or renewed concurrently; further callers are told to retry.
const ISSUING_MAX: usize = 128;
/// Timeout of a call; longer than an election takes.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings for tests.
#[derive(Debug, Clone, Default)]
pub struct IdentityOptions {
    /// Lifetime of node certificates, ns, instead of the cluster's value. May be below the minimum
    /// of an hour, to test renewal.
    pub cert_expiry_ns: Option<i64>,
}

/// Identity service of one manager.
pub struct IdentityService {
    follow: Arc<dyn StateReader>,
    write: Arc<dyn StateWriter>,
    options: IdentityOptions,
    slots: Semaphore,
}

impl IdentityService {
    /// Creates a service that reads through `follow` and commits through `write`.
    pub fn new(
        follow: Arc<dyn StateReader>,
        write: Arc<dyn StateWriter>,
        options: IdentityOptions,
    ) -> Self {
        Self {
            follow,
            write,
            options,
            slots: Semaphore::new(ISSUING_MAX),
        }
    }

    /// Returns the gRPC server, with its limit on message size.
    pub fn into_server(self) -> IdentityServer<Self> {
        IdentityServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn acquire_permit(&self) -> Result<SemaphorePermit<'_>> {
        self.slots.try_acquire().map_err(|_| {
            Error::unavailable(format!(
                "{ISSUING_MAX} certificates are already being issued"
            ))
            .hint("try again in a moment")
        })
    }

    fn cert_lifetime_ns(&self, cluster: &Cluster) -> i64 {
        self.options
            .cert_expiry_ns
            .unwrap_or_else(|| cert_expiry_ns(cluster.spec.as_ref()))
    }

    async fn handle_issue(&self, request: IssueRequest, from: IpAddr) -> Result<IssueResponse> {
        let wanted = register::ValidatedJoinRequest::parse(request)?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        // Linearizable read, because a token that was just rotated must not work anywhere.
        let world = self.follow.fresh_world(deadline).await?;
        let cluster = require_cluster(&world)?;
        let granted = register::authorize_join_token(&wanted.token, cluster)?;
        let (role, labels) = (granted.role, granted.labels.len());
        let (now_ns, expiry_ns) = (now_ns(), self.cert_lifetime_ns(cluster));
        let not_after_ns = now_ns.saturating_add(expiry_ns);
        let trust = trusted_roots_digest(cluster);
        let (csr, write) =
            wanted.into_registration_request(granted, from, now_ns, not_after_ns, &trust)?;
        let node = register::registered_node(self.write.write(write, deadline).await?, role)?;
        // A retry finds the node that the first attempt registered, and its expiry.
        let not_after_ns = if node.cert_not_after_ns.saturating_sub(now_ns) > expiry_ns / 2 {
            node.cert_not_after_ns
        } else {
            self.record_cert_expiry(&node, role, trust, not_after_ns, deadline)
                .await?;
            not_after_ns
        };
        tracing::info!(
            node = node.id(),
            ?role,
            hostname = node.hostname(),
            labels,
            "node joining"
        );
        self.sign_node_certificate(&world, &csr, &node, role, not_after_ns)
    }

    async fn handle_renew(&self, request: &RenewRequest, caller: &Caller) -> Result<IssueResponse> {
        let peer = caller.require_role(&[PeerRole::Manager, PeerRole::Worker])?;
        let csr = Csr::parse(&request.csr_pem)?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let world = self.follow.fresh_world(deadline).await?;
        authorize(&world, caller, &[PeerRole::Manager, PeerRole::Worker])?;
        let node = world
            .node(&peer.node_id)
            .ok_or_else(|| Error::not_found("node", &peer.node_id))?;
        let cluster = require_cluster(&world)?;
        let (role, trust) = (next_certificate_role(node), trusted_roots_digest(cluster));
        // The answer may be lost, or the node unable to save it. If it counted as trusting a new root
        // all the same, the old one would be dropped, and the node locked out.
        let is_unsaved = request.saved_trust.as_ref().is_some_and(|s| *s != trust);
        let confirm = is_unsaved && node.cert_trust != trust;
        let recorded = if confirm {
            node.cert_trust.clone()
        } else {
            trust
        };
        let not_after_ns = now_ns().saturating_add(self.cert_lifetime_ns(cluster));
        self.record_cert_expiry(node, role, recorded, not_after_ns, deadline)
            .await?;
        let mut response = self.sign_node_certificate(&world, &csr, node, role, not_after_ns)?;
        response.confirm = confirm;
        Ok(response)
    }

    /// Replaces an expired certificate by a short-lived one, with which the node asks for its next one
    /// as usual. Nothing is recorded until then, so the expired one stays the newest: without it, a node
    /// whose answer got lost could not ask again.
    async fn handle_renew_expired(&self, request: &RenewExpiredRequest) -> Result<IssueResponse> {
        let csr = Csr::parse(&request.csr_pem)?;
        let roots = require_root_ca(require_cluster(&self.follow.world())?)?.trusted_pem();
        let (cert, signature) = (&request.cert_pem, &request.signature);
        let expired = ExpiredCertificate::verify(cert, signature, &request.csr_pem, &roots)?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        let world = self.follow.fresh_world(deadline).await?;
        let node = authorize_expired_renewal(&world, &expired)?;
        tracing::info!(
            node = node.id(),
            hostname = node.hostname(),
            "renewing a node's expired certificate"
        );
        let cluster = require_cluster(&world)?;
        let expiry_ns = self.cert_lifetime_ns(cluster).min(EXPIRY_NS_MAX);
        let not_after_ns = now_ns().saturating_add(expiry_ns);
        let role = next_certificate_role(node);
        self.sign_node_certificate(&world, &csr, node, role, not_after_ns)
    }

    /// Commits a certificate's expiry before the certificate is returned, so that a removed node is
    /// refused until then.
    async fn record_cert_expiry(
        &self,
        node: &Node,
        role: Role,
        trust: String,
        not_after_ns: i64,
        deadline: Instant,
    ) -> Result<()> {
        let verb = Verb::CertificateIssued(CertificateIssued {
            node_id: node.id().to_owned(),
            not_after_ns,
            role: role.into(),
            trust,
        });
        let request = write_request_with_id(0, verb)?;
        self.write.write(request, deadline).await.map(|_| ())
    }

    /// Signs a node's certificate. The response lists all managers, the leader first.
    fn sign_node_certificate(
        &self,
        world: &World,
        csr: &Csr,
        node: &Node,
        role: Role,
        not_after_ns: i64,
    ) -> Result<IssueResponse> {
        let issued =
            issue_node_certificate(require_cluster(world)?, csr, node.id(), role, not_after_ns)?;
        let leader = self.follow.leadership().borrow().leader.clone();
        let leads = |id: &str| leader.as_ref().is_some_and(|leader| leader.node_id == id);
        let mut managers = manager_peers(world);
        managers.sort_by_key(|manager| !leads(&manager.node_id));
        Ok(IssueResponse { managers, ..issued })
    }
}

/// Returns the ids and addresses of all managers.
pub(crate) fn manager_peers(world: &World) -> Vec<ManagerPeer> {
    let managers = world.nodes().filter_map(|node| {
        let addr = node.manager.as_ref()?.addr.clone();
        let node_id = node.id().to_owned();
        Some(ManagerPeer { node_id, addr })
    });
    managers.collect()
}

fn caller_ip(caller: &Caller) -> IpAddr {
    let local = IpAddr::V4(Ipv4Addr::LOCALHOST);
    caller.remote_addr().map_or(local, |remote| remote.ip())
}

#[tonic::async_trait]
impl Identity for IdentityService {
    async fn root_certificate(
        &self,
        _: Request<RootCertificateRequest>,
    ) -> RpcResult<RootCertificateResponse> {
        let world = self.follow.world();
        let cert_pem = require_root_ca(require_cluster(&world)?)?.cert_pem.clone();
        Ok(Response::new(RootCertificateResponse { cert_pem }))
    }

    async fn issue(&self, request: Request<IssueRequest>) -> RpcResult<IssueResponse> {
        let from = caller_ip(&caller(&request)?);
        let _slot = self.acquire_permit()?;
        let issued = self.handle_issue(request.into_inner(), from).await;
        if let Err(error) = &issued {
            tracing::info!(%from, %error, "rejected a join request");
        }
        Ok(Response::new(issued?))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> RpcResult<IssueResponse> {
        let caller = caller(&request)?;
        let _slot = self.acquire_permit()?;
        let renewed = self.handle_renew(request.get_ref(), &caller).await?;
        Ok(Response::new(renewed))
    }

    async fn renew_expired(
        &self,
        request: Request<RenewExpiredRequest>,
    ) -> RpcResult<IssueResponse> {
        let from = caller_ip(&caller(&request)?);
        let _slot = self.acquire_permit()?;
        let renewed = self.handle_renew_expired(request.get_ref()).await;
        if let Err(error) = &renewed {
            tracing::info!(%from, %error, "refused to renew an expired certificate");
        }
        Ok(Response::new(renewed?))
    }
}
