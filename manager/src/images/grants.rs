//! Temporary permissions for nodes to read images that none of their tasks names by id: the manager
//! pushes the image, or has resolved a task's image name to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skep_proto::id::NodeId;

/// Lifetime of a read permission for an image; the node has to start reading within it.
const TTL: Duration = Duration::from_secs(3_600);
/// Maximum read permissions; beyond them, the one that ends first is dropped.
const GRANTS_MAX: usize = 65_536;

/// Expiry of each read permission, by node and image id. Clones share the permissions.
#[derive(Debug, Clone, Default)]
pub struct ImageReadGrants(Arc<Mutex<BTreeMap<(NodeId, String), Instant>>>);

impl ImageReadGrants {
    /// Grants the node access to the image.
    pub fn grant(&self, node_id: &str, image_id: &str, now: Instant) {
        if image_id.is_empty() {
            return;
        }
        let mut grants = self.0.lock();
        if grants.len() >= GRANTS_MAX {
            grants.retain(|_, until| *until > now);
        }
        if grants.len() >= GRANTS_MAX
            && let Some(first) = grants.iter().min_by_key(|(_, until)| **until)
        {
            let first = first.0.clone();
            grants.remove(&first);
        }
        grants.insert((NodeId::from(node_id), image_id.to_owned()), now + TTL);
    }

    /// Whether the node may read an image with one of these ids.
    pub fn allows(&self, node_id: &str, image_ids: &[String], now: Instant) -> bool {
        let grants = self.0.lock();
        image_ids.iter().any(|id| {
            let until = grants.get(&(NodeId::from(node_id), id.clone()));
            until.is_some_and(|until| *until > now)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_is_for_one_node_and_expires() {
        let (grants, now) = (ImageReadGrants::default(), Instant::now());
        grants.grant("a", "sha256:1", now);
        let ids = ["sha256:0".to_owned(), "sha256:1".to_owned()];
        assert!(grants.allows("a", &ids, now));
        assert!(!grants.allows("b", &ids, now));
        assert!(!grants.allows("a", &ids[..1], now));
        assert!(!grants.allows("a", &ids, now + TTL));
    }
}
