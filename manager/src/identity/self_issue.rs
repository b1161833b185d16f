//! Certificate that a manager issues to itself. A swarm that was off for longer than its certificates
//! live has no manager that another one trusts, and without a quorum nobody can renew. But each manager
//! holds the root's key, and knows from its own store that it is one.
//!
//! Such a certificate is short-lived: the manager exchanges it for a recorded one as soon as the swarm
//! has a leader.

use std::time::Duration;

use skep_core::state::World;
use skep_proto::clock::now_ns;
use skep_proto::objects::Identified;
use skep_proto::v1::{IssueResponse, Role};
use skep_proto::{Error, Result};

use super::ca::{Csr, issue_node_certificate};
use super::{cert_expiry_ns, next_certificate_role};

/// Maximum lifetime of a certificate that the swarm does not record. Shorter than the time for which a
/// removed node is refused after the end of its last recorded certificate.
pub(super) const EXPIRY_NS_MAX: i64 = 24 * 3600 * 1_000_000_000;
/// How long a manager asks the others first. They know whether it was removed meanwhile.
const ASK_FIRST: Duration = Duration::from_secs(10);

/// Issues a certificate to the manager on node `node_id`, by its own state. `asked_for`: how long the
/// other managers have been asked in vain. `None`: they are to be asked for longer.
pub fn self_issue_certificate(
    world: &World,
    node_id: &str,
    csr_pem: &[u8],
    asked_for: Duration,
    expiry_ns: Option<i64>,
) -> Option<Result<IssueResponse>> {
    let has_others = world.managers().any(|node| node.id() != node_id);
    (asked_for >= ASK_FIRST || !has_others)
        .then(|| issue_own_certificate(world, node_id, csr_pem, expiry_ns))
}

fn issue_own_certificate(
    world: &World,
    node_id: &str,
    csr_pem: &[u8],
    expiry_ns: Option<i64>,
) -> Result<IssueResponse> {
    let not_one = |why: &str| {
        Error::precondition(format!(
            "this manager cannot renew its own certificate: {why}"
        ))
    };
    let cluster = world
        .cluster()
        .filter(|_| !world.is_node_removed(node_id))
        .ok_or_else(|| not_one("the local state shows that this node is not in the swarm"))?;
    let node = world.node(node_id);
    if node.is_none_or(|node| next_certificate_role(node) != Role::Manager) {
        return Err(not_one("the local state shows that this node was demoted"));
    }
    if cluster.root_ca.is_none() {
        return Err(not_one("the local state has no root certificate"));
    }
    let expiry_ns = expiry_ns.unwrap_or_else(|| cert_expiry_ns(cluster.spec.as_ref()));
    let not_after_ns = now_ns().saturating_add(expiry_ns.min(EXPIRY_NS_MAX));
    let csr = Csr::parse(csr_pem)?;
    issue_node_certificate(cluster, &csr, node_id, Role::Manager, not_after_ns)
}

#[cfg(test)]
mod tests {
    use skep_core::testing::Swarm;
    use skep_proto::transport::validity_ns;
    use skep_proto::v1::{ManagerStatus, Node};

    use super::super::{BootstrapOptions, bootstrap_swarm};
    use super::*;

    #[test]
    fn manager_self_issues_only_if_no_other_can() {
        let founding = bootstrap_swarm(BootstrapOptions::default()).unwrap();
        let mut swarm = Swarm::default();
        swarm.ok(founding.request.verb.clone().unwrap());
        let own = founding.node_id.as_str();
        let key = rcgen::KeyPair::generate().unwrap();
        let csr = rcgen::CertificateParams::default().serialize_request(&key);
        let csr = csr.unwrap().pem().unwrap().into_bytes();
        let ask = |world: &World, id: &str, seconds| {
            self_issue_certificate(world, id, &csr, Duration::from_secs(seconds), None)
        };
        let issued = ask(&swarm.world, own, 0).unwrap().unwrap();
        let (_, until_ns) = validity_ns(&issued.cert_pem).unwrap();
        assert!(until_ns <= now_ns() + EXPIRY_NS_MAX);

        let mut other: Node = skep_core::testing::node("n2");
        other.manager = Some(ManagerStatus::default());
        swarm.put(other);
        assert!(
            ask(&swarm.world, own, 0).is_none(),
            "the other one may know more"
        );
        assert!(ask(&swarm.world, own, 10).unwrap().is_ok());
        assert!(ask(&swarm.world, "n3", 10).unwrap().is_err());
        let mut demoted = swarm.node(own);
        demoted.spec.get_or_insert_default().role = Role::Worker.into();
        demoted.manager = None;
        swarm.put(demoted);
        assert!(ask(&swarm.world, own, 10).unwrap().is_err());
    }
}
