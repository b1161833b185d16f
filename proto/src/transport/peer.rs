//! Identity of a connection's peer, from its certificate.

use std::net::SocketAddr;

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tonic::Request;
#[cfg(unix)]
use tonic::transport::server::UdsConnectInfo;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::origin::DelegatedCaller;
use crate::v1::ContextRole;
use crate::{Error, Result};

/// Time by which certificates are backdated, nanoseconds, to tolerate clock skew.
pub const CERT_BACKDATE_NS: i64 = 3600 * 1_000_000_000;

/// Role in a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PeerRole {
    /// Member of the Raft group, or about to become one.
    Manager,
    /// Host that runs tasks.
    Worker,
    /// Person or script with a client certificate and all rights: an administrator.
    Operator,
    /// Person or script that may read.
    Viewer,
    /// Person or script that may write the objects of a scope.
    Deployer,
    /// Person or script that may run services and nodes.
    LimitedOperator,
}

impl PeerRole {
    /// Returns the certificate's OU for this role.
    pub fn organizational_unit(self) -> &'static str {
        match self {
            Self::Manager => "swarm-manager",
            Self::Worker => "swarm-worker",
            Self::Operator => "swarm-operator",
            // A version of Skep that does not know roles refuses these units.
            Self::Viewer => "context-viewer",
            Self::Deployer => "context-deployer",
            Self::LimitedOperator => "context-operator",
        }
    }

    /// Parses the role from an OU.
    pub fn from_organizational_unit(unit: &str) -> Option<Self> {
        [Self::Manager, Self::Worker]
            .into_iter()
            .chain(CONTEXTS.map(|(role, _)| role))
            .find(|role| role.organizational_unit() == unit)
    }

    /// Returns the role in the certificates of contexts with this role; `None` if it is unknown.
    pub fn from_context_role(role: ContextRole) -> Option<Self> {
        let found = CONTEXTS.iter().find(|(_, given)| *given == role);
        found.map(|(role, _)| *role)
    }

    /// Returns what the owner of a context may do; `None` for nodes.
    pub fn context_role(self) -> Option<ContextRole> {
        let found = CONTEXTS.iter().find(|(role, _)| *role == self);
        found.map(|(_, given)| *given)
    }
}

/// Roles of people and scripts.
const CONTEXTS: [(PeerRole, ContextRole); 4] = [
    (PeerRole::Operator, ContextRole::Administrator),
    (PeerRole::Viewer, ContextRole::Viewer),
    (PeerRole::Deployer, ContextRole::Deployer),
    (PeerRole::LimitedOperator, ContextRole::Operator),
];

/// Identity in a verified certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// CN: the node's id, or an operator's name.
    pub node_id: String,
    /// Role, from the certificate's OU.
    pub role: PeerRole,
    /// Cluster id, from the certificate's O.
    pub cluster_id: String,
    /// End of the certificate's validity, Unix nanoseconds.
    pub not_after_ns: i64,
}

impl Peer {
    /// Reads the identity from a certificate, whose signature must be verified elsewhere. `None` if
    /// a field is missing.
    pub fn from_certificate(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let subject = certificate.subject();
        let text = |value: Option<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
            value.and_then(|v| v.as_str().ok()).map(str::to_owned)
        };
        let not_after = certificate.validity().not_after.timestamp();
        Some(Self {
            node_id: text(subject.iter_common_name().next())?,
            role: PeerRole::from_organizational_unit(&text(
                subject.iter_organizational_unit().next(),
            )?)?,
            cluster_id: text(subject.iter_organization().next())?,
            not_after_ns: not_after.saturating_mul(1_000_000_000),
        })
    }
}

/// Returns the start and end of validity of the first certificate in `cert_pem`, Unix nanoseconds.
pub fn validity_ns(cert_pem: &[u8]) -> Option<(i64, i64)> {
    let der = CertificateDer::from_pem_slice(cert_pem).ok()?;
    let (_, certificate) = X509Certificate::from_der(&der).ok()?;
    let validity = certificate.validity();
    let ns = |seconds: i64| seconds.saturating_mul(1_000_000_000);
    Some((
        ns(validity.not_before.timestamp()),
        ns(validity.not_after.timestamp()),
    ))
}

/// Connection info that the TLS listener adds to the extensions of each request.
#[derive(Debug, Clone)]
pub struct PeerInfo {
    /// `None` for a client without a certificate, which is a host that wants to join.
    pub peer: Option<Peer>,
    /// Remote address of the connection.
    pub remote: SocketAddr,
}

/// Extension that marks a request from within the daemon's process. No listener adds it, so a
/// remote caller cannot forge it. A [`DelegatedCaller`] beside it names the client that it is made for.
#[derive(Debug, Clone, Copy)]
pub struct InProcessRequestMarker;

/// Origin of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caller {
    /// Local socket, or the daemon itself for a client that it has authenticated. Has an
    /// operator's rights, because the socket's file permissions restrict who can open it.
    Local,
    /// Caller with a certificate.
    Certified(Peer, SocketAddr),
    /// Caller without a certificate.
    Unknown(SocketAddr),
}

impl Caller {
    /// Returns the remote address; `None` for a local caller.
    pub fn remote_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Local => None,
            Self::Certified(_, remote) | Self::Unknown(remote) => Some(*remote),
        }
    }

    /// Returns the certified peer if its role is one of `roles`, else an error.
    pub fn require_role(&self, roles: &[PeerRole]) -> Result<&Peer> {
        match self {
            Self::Certified(peer, _) if roles.contains(&peer.role) => Ok(peer),
            Self::Certified(peer, _) => Err(Error::permission(format!(
                "a {} certificate does not allow this call",
                peer.role.organizational_unit()
            ))),
            Self::Local | Self::Unknown(_) => {
                Err(Error::permission("this call requires a node certificate"))
            }
        }
    }
}

/// Returns the origin of a request.
pub fn caller<T>(request: &Request<T>) -> Result<Caller> {
    caller_from_extensions(request.extensions())
}

/// Returns the origin of a request with these extensions.
pub(crate) fn caller_from_extensions(extensions: &http::Extensions) -> Result<Caller> {
    if let Some(info) = extensions.get::<PeerInfo>() {
        return Ok(match &info.peer {
            Some(peer) => Caller::Certified(peer.clone(), info.remote),
            None => Caller::Unknown(info.remote),
        });
    }
    if extensions.get::<InProcessRequestMarker>().is_some() {
        let delegated = extensions.get::<DelegatedCaller>();
        return Ok(delegated.map_or(Caller::Local, |delegated| delegated.caller.clone()));
    }
    #[cfg(unix)]
    if extensions.get::<UdsConnectInfo>().is_some() {
        return Ok(Caller::Local);
    }
    Err(Error::internal("a request arrived on an unknown listener"))
}
