//! Verifies the certificates of clients of Docker's API over TCP. They are signed by the CA that the
//! daemon was started with, or by the swarm's own root, which signs those of contexts.

use std::sync::Arc;

use parking_lot::Mutex;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use skep_proto::transport::Peer;

/// Returns the root certificates of this host's swarm, PEM; `None` while it is in none.
pub type SwarmRootCaProvider = Arc<dyn Fn() -> Option<Vec<u8>> + Send + Sync>;

type SharedCertVerifier = Arc<dyn ClientCertVerifier>;

/// Verifier of clients' certificates.
pub(super) struct ClientVerifier {
    own: SharedCertVerifier,
    provider: Arc<CryptoProvider>,
    roots: SwarmRootCaProvider,
    /// Verifier for the swarm's roots, and these roots: they change with another swarm or a rotation.
    swarm: Mutex<Option<(Vec<u8>, SharedCertVerifier)>>,
}

impl std::fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ClientVerifier")
            .field("own", &self.own)
            .finish_non_exhaustive()
    }
}

impl ClientVerifier {
    /// Accepts what `own` accepts, and the contexts of the swarm with these `roots`.
    pub fn new(
        own: SharedCertVerifier,
        provider: Arc<CryptoProvider>,
        roots: SwarmRootCaProvider,
    ) -> Self {
        Self {
            own,
            provider,
            roots,
            swarm: Mutex::default(),
        }
    }

    fn swarm_verifier(&self) -> Option<SharedCertVerifier> {
        let pem = (self.roots)()?;
        let mut swarm = self.swarm.lock();
        if let Some((of, verifier)) = &*swarm
            && *of == pem
        {
            return Some(verifier.clone());
        }
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(&pem) {
            roots.add(root.ok()?).ok()?;
        }
        let provider = self.provider.clone();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
        let verifier = verifier.build().ok()?;
        *swarm = Some((pem, verifier.clone()));
        Some(verifier)
    }
}

impl ClientCertVerifier for ClientVerifier {
    /// Names no CA, because Go's clients then show the certificate that they have.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.own.verify_client_cert(certificate, chain, now);
        // A certificate of the swarm without a name and role has no rights.
        if verified.is_ok() || Peer::from_certificate(certificate).is_none() {
            return verified;
        }
        match self.swarm_verifier() {
            Some(swarm) => swarm.verify_client_cert(certificate, chain, now),
            None => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.own
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.own
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.own.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose,
        IsCa, KeyPair,
    };

    use super::*;

    type Authority = CertifiedIssuer<'static, KeyPair>;

    fn authority() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    }

    /// Returns a client's certificate; `unit` is the role of a context.
    fn client(authority: &Authority, unit: &str) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, "ann");
        name.push(DnType::OrganizationName, "c1");
        name.push(DnType::OrganizationalUnitName, unit);
        let key = KeyPair::generate().unwrap();
        params.signed_by(&key, authority).unwrap().der().clone()
    }

    #[test]
    fn contexts_are_accepted_alongside_daemon_ca_clients() {
        let [own, swarm, other] = [(); 3].map(|()| authority());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(own.der().clone()).unwrap();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let pem = swarm.pem().into_bytes();
        let clients = ClientVerifier::new(
            verifier.build().unwrap(),
            provider,
            Arc::new(move || Some(pem.clone())),
        );
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        for (authority, unit, accepted) in [
            (&own, "anything", true),
            (&swarm, "context-viewer", true),
            (&swarm, "anything", false),
            (&other, "context-viewer", false),
        ] {
            let certificate = client(authority, unit);
            let verified = clients.verify_client_cert(&certificate, &[], now);
            assert_eq!(verified.is_ok(), accepted, "{unit}: {verified:?}");
        }
    }
}
