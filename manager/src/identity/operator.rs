//! Client certificates for people and scripts that connect to managers remotely: contexts.

use skep_core::verbs::contexts::{VALID_FOR_NS_MAX, validate};
use skep_proto::clock::now_ns;
use skep_proto::objects::Identified;
use skep_proto::transport::PeerRole;
use skep_proto::v1::{Cluster, ContextGrant, ContextRole, IssueOperatorRequest};
use skep_proto::{Error, Result};

use super::ca::{RootAuthority, Subject, generate_key_and_csr, require_root_ca};

const SECOND_NS: i64 = 1_000_000_000;
/// Default lifetime of a context's certificate: a year.
const VALID_FOR_NS: i64 = 365 * 24 * 3600 * SECOND_NS;
const VALID_FOR_NS_MIN: i64 = 60 * SECOND_NS;

/// Certificate of a context, PEM, with everything that a client needs.
#[derive(Clone)]
pub struct OperatorCredentials {
    /// The certificate.
    pub cert_pem: Vec<u8>,
    /// Its private key; no other copy is kept.
    pub key_pem: Vec<u8>,
    /// Root certificates to trust.
    pub root_pem: Vec<u8>,
    /// Id of the swarm.
    pub cluster_id: String,
    /// Expiry, Unix ns.
    pub not_after_ns: i64,
}

/// Issues a certificate for the administrator `name`, valid for `valid_for_ns` (0: a year).
pub fn issue_operator_certificate(
    cluster: &Cluster,
    name: &str,
    valid_for_ns: i64,
) -> Result<OperatorCredentials> {
    let request = IssueOperatorRequest {
        name: name.to_owned(),
        valid_for_ns,
        ..IssueOperatorRequest::default()
    };
    issue_client_certificate(cluster, &request).map(|(operator, _)| operator)
}

/// Issues a certificate for a context. Its rights have to be recorded in the World before its owner
/// can use them.
pub fn issue_client_certificate(
    cluster: &Cluster,
    request: &IssueOperatorRequest,
) -> Result<(OperatorCredentials, ContextGrant)> {
    let role = match request.role {
        // Requests from before contexts had roles.
        0 => ContextRole::Administrator,
        _ => request.role(),
    };
    let valid_for_ns = match request.valid_for_ns {
        0 => VALID_FOR_NS,
        ns if (VALID_FOR_NS_MIN..=VALID_FOR_NS_MAX).contains(&ns) => ns,
        _ => {
            let why = "must be between 1 minute and 10 years";
            return Err(Error::invalid("valid_for_ns", why));
        }
    };
    let now_ns = now_ns();
    let name = &request.name;
    let mut grant = ContextGrant {
        name: name.clone(),
        role: role.into(),
        stacks: request.stacks.clone(),
        prefixes: request.prefixes.clone(),
        // Certificates have whole seconds.
        not_after_ns: now_ns.saturating_add(valid_for_ns) / SECOND_NS * SECOND_NS,
        ..ContextGrant::default()
    };
    validate(&grant)?;
    let is_taken = |at_ns: i64| {
        let mut others = cluster.contexts.iter();
        others.any(|other| other.name == *name && other.not_after_ns == at_ns)
    };
    while is_taken(grant.not_after_ns) {
        grant.not_after_ns -= SECOND_NS;
    }
    let role = PeerRole::from_context_role(role)
        .ok_or_else(|| Error::invalid("role", "is not supported by this version"))?;
    let root = require_root_ca(cluster)?;
    let (key_pem, csr) = generate_key_and_csr()?;
    let subject = Subject::new(name, role, cluster.id());
    let authority = RootAuthority::from_root_ca(root)?;
    let operator = OperatorCredentials {
        cert_pem: authority.sign(&csr, &subject, now_ns, grant.not_after_ns)?,
        key_pem,
        root_pem: root.trusted_pem(),
        cluster_id: cluster.id().to_owned(),
        not_after_ns: grant.not_after_ns,
    };
    Ok((operator, grant))
}

#[cfg(test)]
mod tests {
    use skep_proto::transport::Credentials;
    use skep_proto::v1::write_request::Verb;

    use super::*;
    use crate::identity::{BootstrapOptions, bootstrap_swarm};

    fn cluster() -> Cluster {
        match bootstrap_swarm(BootstrapOptions::default())
            .unwrap()
            .request
            .verb
        {
            Some(Verb::InitCluster(init)) => init.cluster.unwrap(),
            _ => panic!("not an InitCluster"),
        }
    }

    #[test]
    fn an_operator_gets_a_certificate_of_its_own_kind() {
        let cluster = cluster();
        let made = issue_operator_certificate(&cluster, "ann@example.org", 0).unwrap();
        let credentials =
            Credentials::from_pem(&made.cert_pem, &made.key_pem, &made.root_pem).unwrap();
        assert_eq!(credentials.peer().role, PeerRole::Operator);
        assert_eq!(credentials.peer().node_id, "ann@example.org");
        assert_eq!(credentials.peer().cluster_id, cluster.id());
    }

    #[test]
    fn a_certificate_has_the_role_and_an_expiry_of_its_own() {
        let mut cluster = cluster();
        let request = IssueOperatorRequest {
            name: "ann".to_owned(),
            role: ContextRole::Deployer.into(),
            stacks: vec!["shop".to_owned()],
            ..IssueOperatorRequest::default()
        };
        for _ in 0..3 {
            let (made, grant) = issue_client_certificate(&cluster, &request).unwrap();
            let credentials =
                Credentials::from_pem(&made.cert_pem, &made.key_pem, &made.root_pem).unwrap();
            assert_eq!(credentials.peer().role, PeerRole::Deployer);
            assert_eq!(credentials.peer().not_after_ns, grant.not_after_ns);
            assert_eq!(grant.stacks, ["shop"]);
            let same = |other: &ContextGrant| other.not_after_ns == grant.not_after_ns;
            assert!(!cluster.contexts.iter().any(same));
            cluster.contexts.push(grant);
        }
    }

    #[test]
    fn invalid_name_or_expiry_is_rejected() {
        let cluster = cluster();
        for (name, ns, field) in [
            ("", 0, "name"),
            ("a b", 0, "name"),
            ("ann", 1, "valid_for_ns"),
            ("ann", -5, "valid_for_ns"),
            ("ann", i64::MAX, "valid_for_ns"),
        ] {
            let error = issue_operator_certificate(&cluster, name, ns)
                .err()
                .unwrap();
            assert_eq!(error.field, field);
        }
    }
}
