//! Managers and removed nodes, as workers are told them. All sessions share one list, because a
//! swarm that scales its hosts remembers thousands of removed nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use skep_core::state::World;
use skep_proto::objects::Identified;
use skep_proto::v1::{Cluster, ManagerPeer, Managers};

use super::assignment::manager_addr;

/// Lists from the newest state that was asked about.
#[derive(Debug, Default)]
pub struct MemberCache(Mutex<CachedMembers>);

#[derive(Debug, Default)]
struct CachedMembers {
    /// The cluster object that the list was read from. Kept alive, because it is compared by its address
    /// in memory.
    cluster: Option<Arc<Cluster>>,
    removed: Arc<BTreeSet<String>>,
    list: Arc<Managers>,
}

impl MemberCache {
    /// Returns the managers that a worker may connect to, ordered by node id, and the nodes whose
    /// certificates it has to refuse.
    pub fn manager_list(&self, world: &World) -> Arc<Managers> {
        let managers = world.managers().filter_map(|node| {
            let addr = manager_addr(node)?;
            Some(ManagerPeer {
                node_id: node.id().to_owned(),
                addr: addr.to_owned(),
            })
        });
        let managers: Vec<ManagerPeer> = managers.collect();
        let mut known = self.lock_and_refresh(world);
        if known.list.managers != managers {
            let removed = known.list.removed.clone();
            known.list = Arc::new(Managers { managers, removed });
        }
        known.list.clone()
    }

    /// Returns a function that says whether a node exists and its certificates are not revoked.
    pub fn active_node_filter<'a>(&self, world: &'a World) -> impl Fn(&str) -> bool + use<'a> {
        let removed = self.lock_and_refresh(world).removed.clone();
        move |id| world.node(id).is_some() && !removed.contains(id)
    }

    /// Reads the removed nodes again if the cluster is another one.
    fn lock_and_refresh(&self, world: &World) -> MutexGuard<'_, CachedMembers> {
        let mut known = self.0.lock();
        let cluster = world.cluster();
        if known.cluster.as_ref().map(Arc::as_ptr) == cluster.map(Arc::as_ptr) {
            return known;
        }
        known.cluster = cluster.cloned();
        let removed = cluster.map_or(&[][..], |c| c.removed_nodes.as_slice());
        let ids = || removed.iter().map(|r| &r.node_id);
        if !ids().eq(&known.list.removed) {
            known.removed = Arc::new(ids().cloned().collect());
            known.list = Arc::new(Managers {
                managers: known.list.managers.clone(),
                removed: ids().cloned().collect(),
            });
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use skep_proto::v1::ManagerStatus;

    use super::*;
    use crate::dispatch::testkit::{
        apply, cluster, cluster_with_heartbeat, node, put_node, put_object, remove_node,
        world_from_changes,
    };

    #[test]
    fn only_nodes_that_exist_and_were_not_removed_are_members() {
        let mut world = world_from_changes([put_object(cluster()), put_node("n1"), put_node("n2")]);
        let members = MemberCache::default();
        let are = |world: &World| ["n1", "n2", "n3"].map(members.active_node_filter(world));
        assert_eq!(are(&world), [true, true, false]);
        apply(&mut world, remove_node("n1"));
        assert_eq!(are(&world), [false, true, false]);
        // Its certificate stays revoked, even if there is a node of that name.
        apply(&mut world, [put_node("n1")]);
        assert_eq!(are(&world), [false, true, false]);
        apply(&mut world, [put_object(cluster())]);
        assert_eq!(are(&world), [true, true, false]);
    }

    #[test]
    fn sessions_share_a_list_until_it_changes() {
        let mut world = world_from_changes([put_object(cluster()), put_node("n1"), put_node("n2")]);
        let members = MemberCache::default();
        let first = members.manager_list(&world);
        assert_eq!(*first, Managers::default());
        apply(
            &mut world,
            [put_object(cluster_with_heartbeat(Duration::from_secs(1)))],
        );
        assert!(Arc::ptr_eq(&members.manager_list(&world), &first));

        apply(&mut world, remove_node("n2"));
        let second = members.manager_list(&world);
        assert_eq!(second.removed, ["n2"]);
        assert!(Arc::ptr_eq(&members.manager_list(&world), &second));

        let mut manager = node("n1");
        manager.manager = Some(ManagerStatus {
            addr: "10.0.0.1:2377".to_owned(),
            ..ManagerStatus::default()
        });
        apply(&mut world, [put_object(manager)]);
        let third = members.manager_list(&world);
        assert_eq!(third.managers[0].addr, "10.0.0.1:2377");
        assert_eq!(third.removed, ["n2"]);
        assert!(Arc::ptr_eq(&members.manager_list(&world), &third));
    }
}
