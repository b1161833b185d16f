//! Proof that a caller has the key of a certificate with which it cannot connect any more, because it
//! has expired. Good for its renewal only.

use std::sync::Arc;
use std::time::Duration;

use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::UnixTime;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::clock_skew::SkewTolerantClientVerifier;
use super::credentials::{parse_certificates, root_store};
use super::peer::{CERT_BACKDATE_NS, Peer, validity_ns};
use crate::clock::to_duration;
use crate::{Error, Result};

/// Start of everything that is signed as such a proof, so that it proves nothing else.
const PURPOSE: &[u8] = b"skep: renew an expired certificate\n";

/// Returns what the owner of an expired certificate signs: its request for a new one.
pub(super) fn renewal_signing_payload(csr_pem: &[u8]) -> Vec<u8> {
    [PURPOSE, csr_pem].concat()
}

/// Certificate whose owner has proved that it has the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiredCertificate {
    /// Identity in the certificate.
    pub peer: Peer,
    /// When it was issued, Unix ns.
    pub issued_ns: i64,
}

impl ExpiredCertificate {
    /// Verifies that one of `roots` issued the certificate, and that `signature` of the signing request
    /// was made with its key. All arguments but the signature are PEM.
    pub fn verify(cert: &[u8], signature: &[u8], csr: &[u8], roots: &[u8]) -> Result<Self> {
        let refused = |why: &dyn std::fmt::Display| {
            Error::permission(format!("the expired certificate was rejected: {why}"))
        };
        let chain = parse_certificates("certificate", cert).map_err(|e| refused(&e))?;
        let Some((leaf, issuers)) = chain.split_first() else {
            return Err(refused(&"no certificate was sent"));
        };
        let (peer, (from_ns, until_ns)) = Peer::from_certificate(leaf)
            .zip(validity_ns(cert))
            .ok_or_else(|| refused(&"the certificate has no node id, role or cluster id"))?;
        let roots = root_store(roots).map_err(|e| refused(&e))?;
        // As of its last second, because it was good until then.
        let last = to_duration(until_ns).saturating_sub(Duration::from_secs(1));
        SkewTolerantClientVerifier::from_roots(Arc::new(roots))
            .map_err(|e| refused(&e))?
            .verify_client_cert(leaf, issuers, UnixTime::since_unix_epoch(last))
            .map_err(|e| refused(&e))?;
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|e| refused(&e))?;
        let key = &parsed.public_key().subject_public_key.data;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key)
            .verify(&renewal_signing_payload(csr), signature)
            .map_err(|_| refused(&"the caller does not have the matching private key"))?;
        Ok(Self {
            peer,
            issued_ns: from_ns.saturating_add(CERT_BACKDATE_NS),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{authority, signed};
    use super::super::{Credentials, PeerRole};
    use super::*;

    #[test]
    fn only_the_key_owner_can_prove_a_swarm_certificate() {
        let (ours, theirs) = (authority(), authority());
        let (cert, key) = signed(&ours, "w1", PeerRole::Worker, 2001);
        let roots = ours.pem.as_bytes();
        let owner = Credentials::from_pem(cert.as_bytes(), key.as_bytes(), roots).unwrap();
        let signature = owner.sign_renewal(b"request").unwrap();
        let verify = |cert: &str, signature: &[u8], csr: &[u8], roots: &[u8]| {
            ExpiredCertificate::verify(cert.as_bytes(), signature, csr, roots)
        };
        let proved = verify(&cert, &signature, b"request", roots).unwrap();
        assert_eq!(proved.peer, owner.peer());
        assert!(proved.issued_ns < proved.peer.not_after_ns);

        let (other, _) = signed(&ours, "w2", PeerRole::Worker, 2001);
        for refused in [
            verify(&other, &signature, b"request", roots),
            verify(&cert, &signature, b"another request", roots),
            verify(&cert, b"", b"request", roots),
            verify(&cert, &signature, b"request", theirs.pem.as_bytes()),
            verify("", &signature, b"request", roots),
        ] {
            assert_eq!(refused.unwrap_err().code(), crate::Code::Permission);
        }
    }
}
