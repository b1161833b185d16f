//! Certificate verification that tolerates clock skew. A certificate that is not valid yet
//! is verified as of the start of its validity, because its signature is good even if the
//! issuer's clock or this host's was wrong. So a swarm that was created while a clock was
//! ahead keeps working when the clock is corrected. Expired certificates are still rejected.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::default_provider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::credentials::CredentialError;

/// Maximum certificates in one chain that each become valid later than the one before.
const CHAIN_MAX: usize = 8;

/// Verifies a chain as of now. If certificates are not valid yet, because the issuer's clock was
/// ahead, verifies it as of the latest start of their validity.
fn verify_with_skew<T>(
    mut now: UnixTime,
    verify: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<T, Error> {
    for _ in 0..CHAIN_MAX {
        match verify(now) {
            Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                not_before,
                ..
            })) if not_before > now => now = not_before,
            result => return result,
        }
    }
    verify(now)
}

/// Implements the checks of handshake signatures by those of the wrapped verifier.
macro_rules! forward_signature_checks {
    () => {
        forward_signature_checks!(verify_tls12_signature, verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_verify_schemes()
        }
    };
    ($($method:ident),+) => {$(
        fn $method(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.$method(message, cert, dss)
        }
    )+};
}

/// Verifier for managers' certificates.
#[derive(Debug)]
pub(super) struct SkewTolerantServerVerifier(Arc<WebPkiServerVerifier>);

impl SkewTolerantServerVerifier {
    /// Creates a verifier for certificates that `roots` signed.
    pub fn from_roots(roots: Arc<RootCertStore>) -> Result<Arc<Self>, CredentialError> {
        let provider = Arc::new(default_provider());
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build()?;
        Ok(Arc::new(Self(verifier)))
    }
}

impl ServerCertVerifier for SkewTolerantServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_with_skew(now, |at| {
            self.0
                .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, at)
        })
    }

    forward_signature_checks!();
}

/// Verifier for clients' certificates. A client may also have none.
#[derive(Debug)]
pub(super) struct SkewTolerantClientVerifier(Arc<dyn ClientCertVerifier>);

impl SkewTolerantClientVerifier {
    /// Creates a verifier for certificates that `roots` signed.
    pub fn from_roots(roots: Arc<RootCertStore>) -> Result<Arc<Self>, CredentialError> {
        let provider = Arc::new(default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider)
            .allow_unauthenticated()
            .build()?;
        Ok(Arc::new(Self(verifier)))
    }
}

impl ClientCertVerifier for SkewTolerantClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_with_skew(now, |at| {
            self.0.verify_client_cert(end_entity, intermediates, at)
        })
    }

    forward_signature_checks!();
}
