//! Workers that are gone for good: one that is down for longer than the swarm's setting is removed,
//! as by `skep node rm`.
//!
//! Time counts only as far as leaders were there to see it. While a worker is down, the leader notes
//! every few minutes that it watches. After a longer gap between two notes, as when the swarm was
//! off, the time begins again. So it does when half of all nodes are lost at once, because that is a
//! fault of the network or of the power, and no departure.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Cluster, Node, NodeState, Watch};

use super::dirty::TimerTarget;
use super::draft::PlanDraft;
use super::settings::{is_down_worker, node_removal_timeout};
use super::{DecisionReason, Planner};
use crate::state::change::put_change;
use crate::state::node::LEFT;
use crate::state::node_removal::removal_changes;
use crate::state::service::pins_slots_to_nodes;
use crate::state::volume::volumes_with_current_copy_on;
use crate::state::{Nanos, SECOND_NS, World};
use crate::text::{format_duration, node_display_name};

const MINUTE_NS: Nanos = 60 * SECOND_NS;
/// Interval at which a leader notes that it watches. Nodes are removed at these times only.
pub(super) const NOTE_EVERY_NS: Nanos = 5 * MINUTE_NS;
/// Longest time between two notes that counts as watched. It covers a change of leader.
const GAP_NS_MAX: Nanos = 2 * NOTE_EVERY_NS;
/// Nodes that went down within this time were lost at once.
const AT_ONCE_NS: Nanos = 10 * MINUTE_NS;

pub(crate) fn node_down_since(node: &Node) -> Nanos {
    node.status.as_ref().map_or(0, |status| status.since_ns)
}

/// Returns the last note, unless a gap has followed it.
pub(crate) fn absence_tracking_period(cluster: &Cluster, now: Nanos) -> Option<&Watch> {
    let watch = cluster.watch.as_ref()?;
    let gap = now.saturating_sub(watch.at_ns);
    (0..=GAP_NS_MAX).contains(&gap).then_some(watch)
}

/// Returns how many nodes were lost at once, if they are half of all nodes or more; else 0. Those
/// that said that they leave do not count.
pub(crate) fn mass_outage_size(world: &World) -> usize {
    let is_lost =
        |node: &&Arc<Node>| node.state() == NodeState::Down && node.status_message() != LEFT;
    let lost = world.nodes().filter(is_lost);
    let mut times: Vec<Nanos> = lost.map(|n| node_down_since(n)).collect();
    times.sort_unstable();
    let within = |first: &Nanos| {
        let end = first.saturating_add(AT_ONCE_NS);
        times.partition_point(|at| *at <= end) - times.partition_point(|at| at < first)
    };
    let most = times.iter().map(within).max().unwrap_or(0);
    match most {
        2.. if most * 2 >= world.node_count() => most,
        _ => 0,
    }
}

impl Planner {
    /// Removes the workers that are gone for good.
    pub(super) fn remove_absent_nodes(&mut self, draft: &mut PlanDraft) {
        self.dirty.cancel_timer(&TimerTarget::Absent);
        let now = draft.now;
        let (Some(limit), Some(cluster)) = (
            node_removal_timeout(draft.world.cluster_spec()),
            draft.world.cluster(),
        ) else {
            return;
        };
        let absent = draft.world.nodes().filter(|node| is_down_worker(node));
        let absent: Vec<Arc<Node>> = absent.cloned().collect();
        if absent.is_empty() {
            return;
        }
        let from = match absence_tracking_period(cluster, now) {
            Some(watch) if now < watch.at_ns.saturating_add(NOTE_EVERY_NS) => {
                let next = watch.at_ns.saturating_add(NOTE_EVERY_NS);
                return self.dirty.set_timer(next, TimerTarget::Absent);
            }
            Some(watch) if mass_outage_size(&draft.world) == 0 => watch.since_ns,
            _ => now,
        };
        // The nodes that have the only volumes of a slot.
        let pinned = draft
            .world
            .services()
            .filter(|service| pins_slots_to_nodes(service));
        let homes = pinned.flat_map(|service| &service.homes);
        let homes: BTreeSet<&str> = homes.map(|home| home.node_id.as_str()).collect();
        let is_due = |node: &&Arc<Node>| {
            let seen = now.saturating_sub(node_down_since(node).max(from));
            seen >= limit
                && !homes.contains(node.id())
                && volumes_with_current_copy_on(&draft.world, node.id())
                    .next()
                    .is_none()
        };
        let due: Vec<&Arc<Node>> = absent.iter().filter(is_due).collect();
        for node in due {
            if draft.is_full() {
                // The rest follows in the next decision.
                self.dirty.absent = true;
                return;
            }
            let down = format_duration(now.saturating_sub(node_down_since(node)));
            let limit = format_duration(limit);
            let why = format!(
                "it was down for {down}, and workers are removed after being down for {limit}"
            );
            for change in removal_changes(&draft.world, node, now, &why) {
                self.observe(&draft.apply_change(change));
            }
            let node = node_display_name(node);
            draft
                .reasons
                .push(DecisionReason::NodeForgotten { node, why });
        }
        let Some(cluster) = draft.world.cluster() else {
            return;
        };
        let noted = Cluster {
            watch: Some(Watch {
                since_ns: from,
                at_ns: now,
            }),
            ..Cluster::clone(cluster)
        };
        draft.apply_change(put_change(noted));
        self.dirty
            .set_timer(now.saturating_add(NOTE_EVERY_NS), TimerTarget::Absent);
    }
}
