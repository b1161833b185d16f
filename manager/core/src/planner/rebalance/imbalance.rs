//! Finds the two nodes whose task counts differ most: first between the groups
//! of the first label that tasks are spread over, then within each group.

use std::collections::BTreeMap;

/// Task counts and spread labels of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NodeLoad {
    /// The node's values of the labels that tasks are spread over.
    pub groups: Vec<String>,
    /// Number of the service's tasks on the node.
    pub count: u32,
    /// Number of the service's tasks on the node that may be moved.
    pub movable: u32,
    /// Whether the node may take another task.
    pub open: bool,
}

/// Returns the nodes to move a task from and to, so that
/// their counts become more equal; `None` when all are even.
pub(super) fn most_uneven_pair(loads: &[NodeLoad]) -> Option<(usize, usize)> {
    let all: Vec<usize> = (0..loads.len()).collect();
    find_imbalanced_pair(loads, &all, 0)
}

/// Group of nodes with the same label value, or a single node on the last level.
#[derive(Debug, Default)]
struct LabelGroup {
    members: Vec<usize>,
    count: u32,
    gives: bool,
    takes: bool,
}

fn group_by_label(loads: &[NodeLoad], members: &[usize], level: usize) -> Vec<LabelGroup> {
    let mut groups: BTreeMap<(&str, usize), LabelGroup> = BTreeMap::new();
    for i in members {
        let Some(load) = loads.get(*i) else { continue };
        // Below the last label every node is its own group.
        let key = match load.groups.get(level) {
            Some(value) => (value.as_str(), 0),
            None => ("", *i),
        };
        let group = groups.entry(key).or_default();
        group.members.push(*i);
        group.count = group.count.saturating_add(load.count);
        group.gives |= load.movable > 0;
        group.takes |= load.open;
    }
    groups.into_values().collect()
}

fn find_imbalanced_pair(
    loads: &[NodeLoad],
    members: &[usize],
    level: usize,
) -> Option<(usize, usize)> {
    let groups = group_by_label(loads, members, level);
    if let (Some(most), Some(least)) = (fullest_group(&groups), emptiest_group(&groups))
        && most.count >= least.count.saturating_add(2)
    {
        let from = descend_to_node(loads, most, level, fullest_group)?;
        return Some((from, descend_to_node(loads, least, level, emptiest_group)?));
    }
    groups
        .iter()
        .filter(|g| g.members.len() > 1)
        .find_map(|g| find_imbalanced_pair(loads, &g.members, level + 1))
}

/// Returns the group with the most tasks that can give one up;
/// the first of several, so that the result is deterministic.
fn fullest_group(groups: &[LabelGroup]) -> Option<&LabelGroup> {
    let giving = groups.iter().filter(|g| g.gives);
    giving.rev().max_by_key(|g| g.count)
}

fn emptiest_group(groups: &[LabelGroup]) -> Option<&LabelGroup> {
    groups.iter().filter(|g| g.takes).min_by_key(|g| g.count)
}

/// Returns the node of a group that `pick` leads to, level by level.
fn descend_to_node(
    loads: &[NodeLoad],
    group: &LabelGroup,
    level: usize,
    pick: fn(&[LabelGroup]) -> Option<&LabelGroup>,
) -> Option<usize> {
    if let [one] = group.members.as_slice() {
        return Some(*one);
    }
    let inner = group_by_label(loads, &group.members, level + 1);
    descend_to_node(loads, pick(&inner)?, level + 1, pick)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(zone: &str, count: u32) -> NodeLoad {
        NodeLoad {
            groups: if zone.is_empty() {
                Vec::new()
            } else {
                vec![zone.to_owned()]
            },
            count,
            movable: count,
            open: true,
        }
    }

    fn settle(mut loads: Vec<NodeLoad>) -> (usize, Vec<u32>) {
        for moves in 0.. {
            let Some((from, to)) = most_uneven_pair(&loads) else {
                return (moves, loads.iter().map(|s| s.count).collect());
            };
            loads[from].count -= 1;
            loads[from].movable -= 1;
            loads[to].count += 1;
        }
        unreachable!("it ends");
    }

    #[test]
    fn rebalance_uses_the_fewest_moves() {
        let even = |counts: &[u32]| settle(counts.iter().map(|c| load("", *c)).collect());
        assert_eq!(even(&[3, 3, 0]), (2, vec![2, 2, 2]));
        assert_eq!(even(&[2, 1, 1]), (0, vec![2, 1, 1]), "one more is even");
        assert_eq!(even(&[5]), (0, vec![5]));
        assert_eq!(even(&[]), (0, vec![]));
    }

    #[test]
    fn zones_are_balanced_before_nodes() {
        let loads = vec![load("eu", 3), load("eu", 0), load("us", 1)];
        // Two tasks per zone, and in eu one on each node.
        assert_eq!(settle(loads), (2, vec![1, 1, 2]));
    }

    #[test]
    fn pinned_tasks_stay_and_full_nodes_are_skipped() {
        let mut fixed = vec![load("", 4), load("", 0)];
        fixed[0].movable = 1;
        assert_eq!(settle(fixed), (1, vec![3, 1]));
        let mut full = vec![load("", 4), load("", 0)];
        full[1].open = false;
        assert_eq!(most_uneven_pair(&full), None);
    }
}
