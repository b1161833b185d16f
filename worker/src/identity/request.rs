//! Generates the host's key pair and certificate signing request (CSR).

use rcgen::{CertificateParams, KeyPair};
use skep_proto::v1::IssueResponse;
use skep_proto::{Error, Result};

use super::files::CertificateFiles;

/// New ECDSA P-256 private key, and a CSR signed with it.
pub(super) struct KeyAndCsr {
    key_pem: Vec<u8>,
    /// CSR as sent to the manager: PKCS#10 in PEM.
    pub csr_pem: Vec<u8>,
}

impl KeyAndCsr {
    pub fn generate() -> Result<Self> {
        let failed =
            |e: rcgen::Error| Error::internal(format!("failed to generate a private key: {e}"));
        let key = KeyPair::generate().map_err(failed)?;
        // Managers ignore the subject, and assign the identity themselves.
        let csr = CertificateParams::default()
            .serialize_request(&key)
            .and_then(|csr| csr.pem())
            .map_err(failed)?;
        Ok(Self {
            key_pem: key.serialize_pem().into_bytes(),
            csr_pem: csr.into_bytes(),
        })
    }

    /// Combines the key with the certificate issued for it; fails if they do not match.
    pub fn to_certificate_files(&self, response: &IssueResponse) -> Result<CertificateFiles> {
        let files = CertificateFiles {
            cert_pem: response.cert_pem.clone(),
            key_pem: self.key_pem.clone(),
            root_pem: response.root_pem.clone(),
        };
        let peer = files.credentials()?.peer();
        if peer.node_id != response.node_id || peer.cluster_id != response.cluster_id {
            return Err(Error::internal(
                "the certificate from the manager does not match the node identity in its response",
            ));
        }
        Ok(files)
    }
}
