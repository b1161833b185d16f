//! Workers that are gone for good: one that is down for longer than the swarm's setting is removed,
//! as by `skep node rm`.
//!
//! Time counts only as far as leaders were there to see it. While a worker is down, the leader notes
//! every few minutes that it watches. After a longer gap between two notes, as when the swarm was
//! off, the time begins anew. So it does when half of all nodes are lost at once, because that is a
//! fault of the network or of the power, and no departure.

use std::collections::BTreeSet;
use std::sync::Arc;

use skep_proto::objects::Identified;
use skep_proto::v1::{Cluster, ClusterSpec, Node, NodeState, Role, Watch};

use super::dirty::TimerTarget;
use super::draft::Draft;
use super::explain::format_duration;
use super::schedule::display_name;
use super::volumes::{format_volume_names, only_copies};
use super::{Planner, Reason};
use crate::state::change::put;
use crate::state::node::{LEFT, wanted_role};
use crate::state::node_removal::removal_changes;
use crate::state::service::has_homes;
use crate::state::{Nanos, World};

const MINUTE_NS: Nanos = 60_000_000_000;
/// Interval at which a leader notes that it watches. Nodes are removed at these times only.
pub(super) const NOTE_EVERY_NS: Nanos = 5 * MINUTE_NS;
/// Longest time between two notes that counts as watched. It covers a change of leader.
const GAP_NS_MAX: Nanos = 2 * NOTE_EVERY_NS;
/// Nodes that went down within this time were lost at once.
const AT_ONCE_NS: Nanos = 10 * MINUTE_NS;
/// Maximum names in an explanation.
const NAMED_MAX: usize = 3;

/// Returns how long a worker may be down before it is removed; `None`: for ever.
pub(super) fn removal_timeout(spec: Option<&ClusterSpec>) -> Option<Nanos> {
    spec.map(|spec| spec.forget_nodes_after_ns)
        .filter(|ns| *ns > 0)
}

/// Whether the node is a worker that is down, and so may be gone for good.
pub(super) fn is_absent(node: &Node) -> bool {
    node.state() == NodeState::Down && wanted_role(node) == Role::Worker
}

fn down_since(node: &Node) -> Nanos {
    node.status.as_ref().map_or(0, |status| status.since_ns)
}

/// Returns the last note, unless a gap has followed it.
fn current_watch(cluster: &Cluster, now: Nanos) -> Option<&Watch> {
    let watch = cluster.watch.as_ref()?;
    let gap = now.saturating_sub(watch.at_ns);
    (0..=GAP_NS_MAX).contains(&gap).then_some(watch)
}

/// Returns how many nodes were lost at once, if they are half of all nodes or more; else 0. Those
/// that said that they leave do not count.
fn mass_outage_size(world: &World) -> usize {
    let is_lost = |node: &&Arc<Node>| {
        let said = node.status.as_ref().map_or("", |status| &status.message);
        node.state() == NodeState::Down && said != LEFT
    };
    let mut times: Vec<Nanos> = world
        .nodes()
        .filter(is_lost)
        .map(|n| down_since(n))
        .collect();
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

/// Returns the nodes that have the only volumes of a slot.
fn home_nodes(world: &World) -> BTreeSet<&str> {
    let services = world.services().filter(|service| has_homes(service));
    let homes = services.flat_map(|service| &service.homes);
    homes.map(|home| home.node_id.as_str()).collect()
}

impl Planner {
    /// Removes the workers that are gone for good.
    pub(super) fn remove_absent_nodes(&mut self, draft: &mut Draft) {
        self.dirty.cancel_timer(&TimerTarget::Absent);
        let now = draft.now;
        let (Some(limit), Some(cluster)) =
            (removal_timeout(draft.cluster()), draft.world.cluster())
        else {
            return;
        };
        let absent = draft.world.nodes().filter(|node| is_absent(node));
        let absent: Vec<Arc<Node>> = absent.cloned().collect();
        if absent.is_empty() {
            return;
        }
        let from = match current_watch(cluster, now) {
            Some(watch) if now < watch.at_ns.saturating_add(NOTE_EVERY_NS) => {
                let next = watch.at_ns.saturating_add(NOTE_EVERY_NS);
                return self.dirty.set_timer(next, TimerTarget::Absent);
            }
            Some(watch) if mass_outage_size(&draft.world) == 0 => watch.since_ns,
            _ => now,
        };
        let homes = home_nodes(&draft.world);
        let is_due = |node: &&Arc<Node>| {
            let seen = now.saturating_sub(down_since(node).max(from));
            seen >= limit
                && !homes.contains(node.id())
                && only_copies(&draft.world, node.id()).next().is_none()
        };
        let due: Vec<&Arc<Node>> = absent.iter().filter(is_due).collect();
        for node in due {
            if draft.is_full() {
                // The rest follows in the next decision.
                self.dirty.absent = true;
                return;
            }
            let down = format_duration(now.saturating_sub(down_since(node)));
            let why = format!(
                "it was down for {down}, and this swarm removes workers after {}",
                format_duration(limit)
            );
            for change in removal_changes(&draft.world, node, now, &why) {
                let applied = draft.apply_change(change);
                self.observe(&applied);
            }
            draft.reasons.push(Reason::NodeForgotten {
                node: display_name(node),
                why,
            });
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
        draft.apply_change(put(noted));
        self.dirty
            .set_timer(now.saturating_add(NOTE_EVERY_NS), TimerTarget::Absent);
    }
}

/// Explains when a worker that is down is removed, or why it is not.
pub(super) fn notes(world: &World, node: &Node, now: Nanos) -> Vec<String> {
    let cluster = world.cluster();
    let limit = removal_timeout(cluster.and_then(|cluster| cluster.spec.as_ref()));
    let Some(limit) = limit.filter(|_| is_absent(node)) else {
        return Vec::new();
    };
    let name = display_name(node);
    let copies: Vec<&str> = only_copies(world, node.id())
        .map(|v| v.name.as_str())
        .collect();
    if !copies.is_empty() {
        return vec![
            format!(
                "it is not removed automatically, because it has the only copy of {}",
                format_volume_names(&copies)
            ),
            format!("try: skep node rm {name} if it is gone for good"),
        ];
    }
    let kept = slots_homed_on(world, node.id());
    if let Some((service, slot)) = kept.first() {
        let named: Vec<String> = kept
            .iter()
            .take(NAMED_MAX)
            .map(|(service, slot)| format!("{service}.{slot}"))
            .collect();
        let more = match kept.len().saturating_sub(NAMED_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        return vec![
            format!(
                "it is not removed automatically, because it has the only volumes of {}{more}",
                named.join(", ")
            ),
            format!(
                "try: skep node rm {name} if it is gone for good, or skep service update \
                 --reset-home {slot} {service} to start with an empty volume elsewhere"
            ),
        ];
    }
    let lost = mass_outage_size(world);
    if lost > 0 {
        return vec![
            format!(
                "{lost} of {} nodes were lost at once, which looks like an outage, so automatic \
                 node removal is paused",
                world.node_count()
            ),
            format!("try: skep node rm {name} if it is gone for good"),
        ];
    }
    let from = cluster
        .and_then(|cluster| current_watch(cluster, now))
        .map_or(now, |watch| watch.since_ns);
    let seen = now.saturating_sub(down_since(node).max(from));
    let left = format_duration(limit.saturating_sub(seen));
    vec![format!(
        "it will be removed from the swarm in {left} unless it reconnects"
    )]
}

/// Returns the slots whose volumes are on the node, each with its service's name.
fn slots_homed_on(world: &World, node_id: &str) -> Vec<(String, u64)> {
    let services = world.services().filter(|service| has_homes(service));
    let slots = services.flat_map(|service| {
        let here = service.homes.iter().filter(|h| h.node_id == node_id);
        here.map(|home| (service.name().to_owned(), home.slot))
    });
    slots.collect()
}
