//! Test PKI: a root CA and certificates as in a cluster.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};
use skep_proto::transport::{Credentials, PeerRole};

pub struct Pki {
    root: CertifiedIssuer<'static, KeyPair>,
}

impl Pki {
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
            .distinguished_name
            .push(DnType::CommonName, "swarm-ca");
        let root = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        Self { root }
    }

    /// Issues a worker's credentials.
    pub fn node(&self, node_id: &str) -> Credentials {
        self.credentials(node_id, PeerRole::Worker)
    }

    pub fn credentials(&self, node_id: &str, role: PeerRole) -> Credentials {
        let names = vec![role.organizational_unit().to_owned(), node_id.to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, node_id);
        name.push(DnType::OrganizationalUnitName, role.organizational_unit());
        name.push(DnType::OrganizationName, "cluster-1");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ClientAuth,
            ExtendedKeyUsagePurpose::ServerAuth,
        ];
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.root).unwrap();
        Credentials::from_pem(
            certificate.pem().as_bytes(),
            key.serialize_pem().as_bytes(),
            self.root.pem().as_bytes(),
        )
        .unwrap()
    }
}
