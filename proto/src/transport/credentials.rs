//! TLS certificate, key and trusted roots of a node, replaceable at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::client::{Resumption, Tls12Resumption};
use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::sign::SigningKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig, SignatureScheme};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::clock_skew::{SkewTolerantClientVerifier, SkewTolerantServerVerifier};
use super::expired::renewal_signing_payload;
use super::peer::Peer;

/// Error in the PEM files of credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialError {
    /// Invalid PEM, or PEM of another type.
    #[error("{0}: invalid PEM: {1}")]
    Pem(&'static str, rustls_pki_types::pem::Error),
    /// File without a certificate.
    #[error("{0}: no certificate found")]
    Empty(&'static str),
    /// Certificate without a node id, role or cluster id.
    #[error("the certificate has no node id, role or cluster id")]
    Subject,
    /// Unusable certificate or key, for example because they do not match.
    #[error("invalid certificate or key: {0}")]
    Tls(#[from] rustls::Error),
    /// Unusable root certificates.
    #[error("invalid root certificates: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// Maximum addresses with cached session tickets, which is more than any swarm has managers.
const KNOWN_MAX: usize = 32;

struct TlsMaterial {
    peer: Peer,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// Client configurations by manager address, each with its cache of session tickets.
    known: Mutex<BTreeMap<String, Arc<ClientConfig>>>,
    key: Arc<dyn SigningKey>,
    root_pem: Vec<u8>,
    cert_pem: Vec<u8>,
}

/// Shared handle to a node's TLS credentials. After [`Credentials::replace`], all clones use the
/// new ones for new connections.
#[derive(Clone)]
pub struct Credentials(Arc<ArcSwap<TlsMaterial>>);

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Credentials").field(&self.peer()).finish()
    }
}

impl Credentials {
    /// Creates credentials from PEM: the certificate with its chain up to the root, its private
    /// key, and the roots to trust.
    pub fn from_pem(cert: &[u8], key: &[u8], roots: &[u8]) -> Result<Self, CredentialError> {
        let material = parse_tls_material(cert, key, roots)?;
        Ok(Self(Arc::new(ArcSwap::from_pointee(material))))
    }

    /// Replaces the credentials; open connections keep the old ones.
    pub fn replace(&self, cert: &[u8], key: &[u8], roots: &[u8]) -> Result<(), CredentialError> {
        self.0
            .store(Arc::new(parse_tls_material(cert, key, roots)?));
        Ok(())
    }

    /// Returns this node's identity.
    pub fn peer(&self) -> Peer {
        self.0.load().peer.clone()
    }

    /// Returns the trusted roots, PEM.
    pub fn root_pem(&self) -> Vec<u8> {
        self.0.load().root_pem.clone()
    }

    /// Returns this node's certificate chain, PEM.
    pub fn cert_pem(&self) -> Vec<u8> {
        self.0.load().cert_pem.clone()
    }

    /// Signs a request to renew this certificate once it has expired; [`super::ExpiredCertificate`]
    /// verifies it.
    pub fn sign_renewal(&self, csr_pem: &[u8]) -> Result<Vec<u8>, CredentialError> {
        let key = self.0.load().key.clone();
        let signer = key
            .choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])
            .ok_or_else(|| {
                rustls::Error::General("the key is not an ECDSA P-256 key".to_owned())
            })?;
        Ok(signer.sign(&renewal_signing_payload(csr_pem))?)
    }

    pub(super) fn server_config(&self) -> Arc<ServerConfig> {
        self.0.load().server.clone()
    }

    /// Returns the client configuration for `addr`. It resumes the last TLS session if the manager
    /// still accepts the ticket.
    pub(super) fn client_config(&self, addr: &str) -> Arc<ClientConfig> {
        let material = self.0.load();
        let mut known = material.known.lock();
        if let Some(client) = known.get(addr) {
            return client.clone();
        }
        if known.len() >= KNOWN_MAX {
            return material.client.clone();
        }
        let mut client = ClientConfig::clone(&material.client);
        client.resumption =
            Resumption::in_memory_sessions(1).tls12_resumption(Tls12Resumption::Disabled);
        let client = Arc::new(client);
        known.insert(addr.to_owned(), client.clone());
        client
    }
}

pub(super) fn parse_certificates(
    what: &'static str,
    pem: &[u8],
) -> Result<Vec<CertificateDer<'static>>, CredentialError> {
    let certificates = CertificateDer::pem_slice_iter(pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|e| CredentialError::Pem(what, e))?;
    if certificates.is_empty() {
        return Err(CredentialError::Empty(what));
    }
    Ok(certificates)
}

pub(super) fn root_store(pem: &[u8]) -> Result<RootCertStore, CredentialError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates("root certificate", pem)? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

fn parse_tls_material(
    cert: &[u8],
    key: &[u8],
    roots: &[u8],
) -> Result<TlsMaterial, CredentialError> {
    let chain = parse_certificates("certificate", cert)?;
    let private =
        || PrivateKeyDer::from_pem_slice(key).map_err(|e| CredentialError::Pem("private key", e));
    let store = Arc::new(root_store(roots)?);
    let peer = chain
        .first()
        .and_then(Peer::from_certificate)
        .ok_or(CredentialError::Subject)?;
    let provider = Arc::new(default_provider());
    let signing_key = provider.key_provider.load_private_key(private()?)?;

    // Clients without a certificate may connect, because they need
    // the identity service to join; each RPC checks its caller.
    let mut server = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(SkewTolerantClientVerifier::from_roots(store.clone())?)
        .with_single_cert(chain.clone(), private()?)?;
    server.alpn_protocols = vec![b"h2".to_vec()];
    // Session resumption skips the verification of certificates, the most expensive part of
    // a handshake, so that many hosts can reconnect quickly. A resumed session keeps the
    // identity of its ticket. Tickets therefore expire when the trusted roots change (the
    // ticket key belongs to these credentials), with the certificate (see [`super::serve`]),
    // and within half a day; and each call checks that the node is still a member.
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    server.ticketer = Ticketer::new()?;
    server.send_tls13_tickets = 1;

    let mut client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(SkewTolerantServerVerifier::from_roots(store)?)
        .with_client_auth_cert(chain, private()?)?;
    client.alpn_protocols = vec![b"h2".to_vec()];
    client.resumption = Resumption::disabled();

    Ok(TlsMaterial {
        peer,
        server: Arc::new(server),
        client: Arc::new(client),
        known: Mutex::default(),
        key: signing_key,
        root_pem: roots.to_vec(),
        cert_pem: cert.to_vec(),
    })
}
