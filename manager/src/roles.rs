//! Reconciles the Raft group with the replicated state, on the leader: adds nodes that announced a
//! manager's address, and removes demoted and deleted ones.
//!
//! Level-triggered: it compares and repairs, so missed events do no harm. If it crashes during a
//! join or a demotion, the next leader finishes the change.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skep_core::resolve::node_name;
use skep_core::state::{ObjectChange, World};
use skep_proto::Result;
use skep_proto::objects::Identified;
use skep_proto::v1::{ManagerStatus, Node, Role, SetManager, write_request::Verb};
use tokio_util::sync::CancellationToken;

use crate::consensus::{Consensus, Member, MemberStatus, RaftId};
use crate::seam::{StateReader, StateWriter, new_write_request, wait_for_change};

/// Interval between two checks of the Raft group without events.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one change of the Raft group.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// Difference between the Raft group and the replicated state, and how to repair it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum MembershipRepair {
    /// Transfer the leadership, because the leader itself is to be removed.
    HandOver,
    /// Add a manager to the Raft group, or change its address there.
    Add(RaftId, Member),
    /// Remove a member from the Raft group.
    Remove(RaftId),
    /// Show or hide the manager status of a node.
    Show(String, Option<ManagerStatus>),
}

/// Repairs the Raft group's membership while this manager leads; ends with `shutdown`.
pub(crate) async fn reconcile_membership(
    consensus: Consensus,
    write: Arc<dyn StateWriter>,
    shutdown: CancellationToken,
) {
    let mut applied = consensus.applied();
    let mut leadership = consensus.leadership();
    // Repairs that have failed, so that each is logged once.
    let mut failed: Vec<MembershipRepair> = Vec::new();
    loop {
        if leadership.borrow_and_update().is_self {
            let group = consensus.members();
            let repairs = plan_membership_repairs(&consensus.world(), &group, consensus.raft_id());
            failed.retain(|repair| repairs.contains(repair));
            for repair in repairs {
                let Err(error) = apply_repair(&consensus, &*write, &repair).await else {
                    continue;
                };
                if failed.contains(&repair) {
                    tracing::debug!(%error, ?repair, "cannot update the Raft membership yet");
                    continue;
                }
                tracing::warn!(
                    %error,
                    ?repair,
                    "cannot update the Raft membership yet; trying again"
                );
                failed.push(repair);
            }
        }
        // Only changes of nodes matter. A check is cheap, so any of them triggers one.
        let is_node = |changed: &ObjectChange| matches!(changed, ObjectChange::Node(..));
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            changed = leadership.changed() => if changed.is_err() { return },
            open = wait_for_change(&mut applied, is_node) => if !open { return },
        }
    }
}

/// Compares the desired members, the actual members and the displayed status.
fn plan_membership_repairs(
    world: &World,
    group: &[MemberStatus],
    own_raft_id: RaftId,
) -> Vec<MembershipRepair> {
    if world.cluster().is_none() {
        return Vec::new();
    }
    let mut repairs = Vec::new();
    let (mut moves, mut hand_over) = (Vec::new(), false);
    for member in group {
        let node = world
            .node(&member.node_id)
            .filter(|n| should_be_raft_member(n));
        match node.map(|n| n.manager.as_ref()) {
            Some(Some(shown)) if shown.raft_id == member.raft_id => {
                if member.voter && shown.addr != member.addr {
                    let moved = Member {
                        node_id: member.node_id.clone(),
                        addr: shown.addr.clone(),
                    };
                    moves.push(MembershipRepair::Add(member.raft_id, moved));
                }
            }
            Some(None) => repairs.push(MembershipRepair::Show(
                member.node_id.clone(),
                Some(ManagerStatus {
                    raft_id: member.raft_id,
                    addr: member.addr.clone(),
                    ..ManagerStatus::default()
                }),
            )),
            // The member's node was removed or demoted, or it is in the group under an outdated
            // Raft id.
            None | Some(Some(_)) if member.raft_id == own_raft_id => hand_over = true,
            None | Some(Some(_)) => repairs.push(MembershipRepair::Remove(member.raft_id)),
        }
    }
    for node in world.managers() {
        let Some(shown) = &node.manager else { continue };
        let entered = |m: &MemberStatus| m.raft_id == shown.raft_id && m.voter;
        if should_be_raft_member(node) && node.role() == Role::Manager {
            if !group.iter().any(entered) {
                let member = Member {
                    node_id: node.id().to_owned(),
                    addr: shown.addr.clone(),
                };
                repairs.push(MembershipRepair::Add(shown.raft_id, member));
            }
        } else if !should_be_raft_member(node) && !group.iter().any(|m| m.node_id == node.id()) {
            // Shown as a manager until the group has removed it, because only then does its
            // certificate become a worker's.
            repairs.push(MembershipRepair::Show(node.id().to_owned(), None));
        }
    }
    // A manager that does not answer at its new address yet delays no other repair.
    repairs.extend(moves);
    // The leadership transfer comes last, because repairs after it are up to the next leader.
    if hand_over {
        repairs.push(MembershipRepair::HandOver);
    }
    repairs
}

/// Describes members that cannot return, each with the remedy. A host that lost its disk has joined
/// again at the same address; its earlier member never answers and only counts against the quorum.
pub(crate) fn describe_stale_members(world: &World, group: &[MemberStatus]) -> Vec<String> {
    let name = |id: &str| world.node(id).map_or("?", |node| node_name(node));
    group
        .iter()
        .filter(|member| !member.reachable)
        .filter_map(|old| {
            let new = group
                .iter()
                .find(|other| other.addr == old.addr && other.reachable)?;
            Some(format!(
                "manager {} ({id}) is gone: {} ({}) is now at its address {}. It counts against \
                 the quorum until it is removed: skep node demote {id}, then skep node rm --force \
                 {id}",
                name(&old.node_id),
                name(&new.node_id),
                new.node_id,
                old.addr,
                id = old.node_id,
            ))
        })
        .collect()
}

/// Whether the node's spec asks for a manager.
pub(crate) fn should_be_raft_member(node: &Node) -> bool {
    node.desired_role() == Role::Manager
}

async fn apply_repair(
    consensus: &Consensus,
    write: &dyn StateWriter,
    repair: &MembershipRepair,
) -> Result<()> {
    let deadline = Instant::now() + REPAIR_TIMEOUT;
    match repair {
        MembershipRepair::HandOver => consensus.transfer_leadership(deadline).await,
        MembershipRepair::Add(raft_id, member) => {
            consensus
                .add_member(*raft_id, member.clone(), deadline)
                .await
        }
        MembershipRepair::Remove(raft_id) => consensus.remove_member(*raft_id, deadline).await,
        MembershipRepair::Show(node_id, manager) => {
            let request = new_write_request(Verb::SetManager(SetManager {
                node_id: node_id.clone(),
                manager: manager.clone(),
            }));
            write.write(request, deadline).await.map(|_| ())
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{Change, Cluster, Meta, NodeSpec, Object, Transaction, change};

    use super::*;

    fn node(id: &str, role: Role, raft_id: Option<u64>) -> Node {
        Node {
            meta: Some(Meta {
                id: id.into(),
                ..Meta::default()
            }),
            spec: Some(NodeSpec {
                role: role.into(),
                ..NodeSpec::default()
            }),
            role: Role::Manager.into(),
            manager: raft_id.map(|raft_id| ManagerStatus {
                raft_id,
                addr: format!("{id}:1"),
                ..ManagerStatus::default()
            }),
            ..Node::default()
        }
    }

    fn world(nodes: Vec<Node>) -> World {
        let cluster = Cluster {
            meta: Some(Meta {
                id: "c".into(),
                ..Meta::default()
            }),
            ..Cluster::default()
        };
        let mut objects = vec![Object::from(cluster)];
        objects.extend(nodes.into_iter().map(Object::from));
        let mut world = World::default();
        world.apply(&Transaction {
            at_ns: 1,
            changes: objects
                .into_iter()
                .map(|o| Change {
                    change: Some(change::Change::Put(Box::new(o))),
                })
                .collect(),
            outcomes: Vec::new(),
        });
        world
    }

    fn member(id: &str, raft_id: u64) -> MemberStatus {
        MemberStatus {
            raft_id,
            node_id: id.into(),
            addr: format!("{id}:1"),
            voter: true,
            leader: false,
            reachable: true,
            lag: None,
        }
    }

    #[test]
    fn correct_membership_is_left_unchanged() {
        let world = world(vec![
            node("a", Role::Manager, Some(1)),
            node("b", Role::Worker, None),
        ]);
        assert_eq!(plan_membership_repairs(&world, &[member("a", 1)], 1), []);
    }

    #[test]
    fn demoted_manager_leaves_raft_before_showing_as_worker() {
        let world = world(vec![
            node("a", Role::Manager, Some(1)),
            node("b", Role::Worker, Some(2)),
        ]);
        let both = [member("a", 1), member("b", 2)];
        assert_eq!(
            plan_membership_repairs(&world, &both, 1),
            [MembershipRepair::Remove(2)]
        );
        assert_eq!(
            plan_membership_repairs(&world, &both, 2),
            [MembershipRepair::HandOver]
        );
        assert_eq!(
            plan_membership_repairs(&world, &[member("a", 1)], 1),
            [MembershipRepair::Show("b".into(), None)]
        );
    }

    #[test]
    fn a_removed_node_leaves_the_group() {
        let world = world(vec![node("a", Role::Manager, Some(1))]);
        let both = [member("a", 1), member("gone", 2)];
        assert_eq!(
            plan_membership_repairs(&world, &both, 1),
            [MembershipRepair::Remove(2)]
        );
    }

    #[test]
    fn manager_joins_raft_once_it_reports_its_address() {
        let world = world(vec![
            node("a", Role::Manager, Some(1)),
            node("b", Role::Manager, Some(2)),
            node("c", Role::Manager, None),
        ]);
        let there = Member {
            node_id: "b".into(),
            addr: "b:1".into(),
        };
        assert_eq!(
            plan_membership_repairs(&world, &[member("a", 1)], 1),
            [MembershipRepair::Add(2, there)]
        );
    }

    #[test]
    fn moved_manager_updates_its_raft_address() {
        let mut moved = node("b", Role::Manager, Some(2));
        moved.manager.get_or_insert_default().addr = "b.example:1".into();
        let world = world(vec![node("a", Role::Manager, Some(1)), moved]);
        let there = Member {
            node_id: "b".into(),
            addr: "b.example:1".into(),
        };
        let both = [member("a", 1), member("b", 2)];
        assert_eq!(
            plan_membership_repairs(&world, &both, 1),
            [MembershipRepair::Add(2, there)]
        );
    }

    #[test]
    fn manager_whose_address_was_reused_is_reported_gone() {
        let world = world(vec![
            node("a", Role::Manager, Some(1)),
            node("old", Role::Manager, Some(2)),
            node("new", Role::Manager, Some(3)),
        ]);
        let at = |id: &str, raft_id, addr: &str, reachable| MemberStatus {
            addr: addr.into(),
            reachable,
            ..member(id, raft_id)
        };
        let a = at("a", 1, "a:1", true);
        let group = |old: bool, new: &str| {
            let old = at("old", 2, "b:1", old);
            describe_stale_members(&world, &[a.clone(), old, at("new", 3, new, true)])
        };
        let said = group(false, "b:1").concat();
        for part in [
            "(old) is gone",
            "(new)",
            "node demote old",
            "node rm --force old",
        ] {
            assert!(said.contains(part), "{said}");
        }
        assert_eq!(group(false, "c:1").len(), 0, "it may come back");
        assert_eq!(group(true, "b:1").len(), 0, "it is there");
    }

    #[test]
    fn stale_raft_id_is_removed_from_the_group() {
        let world = world(vec![
            node("a", Role::Manager, Some(1)),
            node("b", Role::Manager, Some(3)),
        ]);
        let repairs = plan_membership_repairs(&world, &[member("a", 1), member("b", 2)], 1);
        assert_eq!(repairs.first(), Some(&MembershipRepair::Remove(2)));
        assert!(matches!(repairs.get(1), Some(MembershipRepair::Add(3, _))));
    }
}
