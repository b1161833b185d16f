//! Managers that are asked to renew this node's certificate.

use rand::seq::SliceRandom;
use skep_proto::v1::ManagerPeer;
use tokio::sync::watch;

/// Addresses of managers: all those at which a session is sought, too.
#[derive(Debug, Clone)]
pub struct ManagerAddresses {
    /// Managers as the last leader listed them.
    pub listed: watch::Receiver<Vec<ManagerPeer>>,
    /// Addresses (`host:port`) that the operator gave. A name among them may still lead to the swarm
    /// when all listed managers are gone.
    pub given: Vec<String>,
}

impl From<watch::Receiver<Vec<ManagerPeer>>> for ManagerAddresses {
    fn from(listed: watch::Receiver<Vec<ManagerPeer>>) -> Self {
        Self {
            listed,
            given: Vec::new(),
        }
    }
}

impl ManagerAddresses {
    /// Returns each address once, in the order in which to ask. It is random among equals, so that the
    /// nodes of a swarm ask different managers. `was_off`: the certificate expired before it was renewed.
    pub(super) fn addrs_to_try(&self, was_off: bool) -> Vec<String> {
        let peers = self.listed.borrow().clone();
        let listed = peers.into_iter().map(|peer| peer.addr).collect();
        let mut groups: [Vec<String>; 2] = [listed, self.given.clone()];
        if was_off {
            // No leader has sent a list since, and the operator may have named a new address.
            groups.reverse();
        }
        let mut order = Vec::new();
        for mut group in groups {
            group.shuffle(&mut rand::rng());
            for addr in group {
                if !order.contains(&addr) {
                    order.push(addr);
                }
            }
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_addresses_come_last_until_list_is_stale() {
        let peer = |addr: &str| ManagerPeer {
            addr: addr.to_owned(),
            ..ManagerPeer::default()
        };
        let (_sender, listed) = watch::channel(vec![peer("a:1"), peer("b:1")]);
        let managers = ManagerAddresses {
            listed,
            given: vec!["name:1".to_owned()],
        };
        let order = managers.addrs_to_try(false);
        assert_eq!((order.len(), order[2].as_str()), (3, "name:1"));
        assert_eq!(managers.addrs_to_try(true)[0], "name:1");

        let given = vec!["b:1".to_owned()];
        let known = ManagerAddresses { given, ..managers };
        assert_eq!(
            known.addrs_to_try(true),
            ["b:1", "a:1"],
            "nobody is asked twice"
        );
    }
}
