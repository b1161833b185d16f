//! Placement preferences: a tree of the groups that nodes form by their labels,
//! one level per preference. The next task goes to the branch with the fewest
//! tasks of its service, level by level; a branch without room is skipped.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::NodeScore;
use super::nodes::SpreadGroup as Leaf;

/// Candidate nodes of one branch of the preference tree, best first.
pub(super) type CandidateHeap = BinaryHeap<Reverse<NodeScore>>;

/// Node for the next task, or the reason why there is none yet.
pub(super) enum NextCandidate {
    /// The candidate nodes of this branch are needed first, through [`PreferenceTree::set_leaf_candidates`].
    Ask(usize),
    /// The chosen node, with its path in the tree, from the leaf up.
    Take(Vec<usize>, NodeScore),
    /// No branch has room.
    Full,
}

#[derive(Debug, Default)]
pub(super) struct PreferenceTree {
    /// Live tasks of the service in this subtree.
    tasks: u32,
    children: Vec<PreferenceTree>,
    /// Children with room, sorted by number of tasks, then by tie-breaker.
    open: BTreeSet<(u32, u64, usize)>,
    /// Tie-breaker among siblings, and the label value that tells this subtree from them.
    tie: u64,
    label: String,
    /// Index of the label group in its node class; leaves only.
    leaf: Option<usize>,
    heap: Option<CandidateHeap>,
    /// Number of tasks that may be placed before the branch is ranked again.
    takes: usize,
}

impl PreferenceTree {
    /// Builds the tree over these label groups, with the number of tasks in each. `tie` generates
    /// tie-breakers.
    pub fn new(leaves: &[Leaf], tasks: &[u32], mut tie: impl FnMut() -> u64) -> Self {
        let mut root = Self::default();
        let mut order: Vec<(usize, &Leaf)> = leaves.iter().enumerate().collect();
        order.sort_by(|(_, a), (_, b)| a.labels.cmp(&b.labels));
        for (i, leaf) in order {
            let tasks = tasks.get(i).copied().unwrap_or(0);
            root.insert_leaf(&leaf.labels, i, tasks, &mut tie);
        }
        root.sort_branches();
        root
    }

    fn insert_leaf(
        &mut self,
        way: &[String],
        leaf: usize,
        tasks: u32,
        tie: &mut impl FnMut() -> u64,
    ) {
        self.tasks = self.tasks.saturating_add(tasks);
        let Some((first, rest)) = way.split_first() else {
            self.leaf = Some(leaf);
            return;
        };
        // Branches are sorted, so a label that differs from the last child's starts a new child.
        if self.children.last().is_none_or(|last| last.label != *first) {
            self.children.push(Self {
                tie: tie(),
                label: first.clone(),
                ..Self::default()
            });
        }
        if let Some(child) = self.children.last_mut() {
            child.insert_leaf(rest, leaf, tasks, tie);
        }
    }

    fn sort_branches(&mut self) {
        for (i, child) in self.children.iter_mut().enumerate() {
            child.sort_branches();
            self.open.insert((child.tasks, child.tie, i));
        }
    }

    /// Returns the best node for one more task.
    pub fn next_candidate(&mut self) -> NextCandidate {
        if let Some(leaf) = self.leaf {
            let Some(heap) = self.heap.as_mut().filter(|_| self.takes > 0) else {
                return NextCandidate::Ask(leaf);
            };
            self.takes -= 1;
            return match heap.pop() {
                Some(Reverse(score)) => NextCandidate::Take(Vec::new(), score),
                None => NextCandidate::Full,
            };
        }
        while let Some(&(tasks, tie, i)) = self.open.first() {
            let Some(child) = self.children.get_mut(i) else {
                return NextCandidate::Full;
            };
            match child.next_candidate() {
                NextCandidate::Take(mut way, score) => {
                    way.push(i);
                    return NextCandidate::Take(way, score);
                }
                NextCandidate::Full => {
                    self.open.remove(&(tasks, tie, i));
                }
                ask @ NextCandidate::Ask(_) => return ask,
            }
        }
        NextCandidate::Full
    }

    /// Supplies the candidates that [`NextCandidate::Ask`] asked for. `takes`: how
    /// many tasks they may take before another node of the branch may be
    /// better. If there are other nodes, that is one per candidate.
    pub fn set_leaf_candidates(&mut self, leaf: usize, heap: CandidateHeap, takes: usize) {
        if self.leaf == Some(leaf) {
            self.heap = Some(heap);
            self.takes = takes;
            return;
        }
        // The request came from the first child with room on each level.
        if let Some(&(_, _, i)) = self.open.first()
            && let Some(child) = self.children.get_mut(i)
        {
            child.set_leaf_candidates(leaf, heap, takes);
        }
    }

    /// Puts a node back into the heap because its score is worse by now.
    pub fn reinsert_node(&mut self, way: &[usize], score: NodeScore) {
        match way.split_last() {
            Some((&i, rest)) => {
                if let Some(child) = self.children.get_mut(i) {
                    child.reinsert_node(rest, score);
                }
            }
            None => {
                if let Some(heap) = &mut self.heap {
                    heap.push(Reverse(score));
                    self.takes = self.takes.saturating_add(1);
                }
            }
        }
    }

    /// Records that the node took a task. `again`: its new score, if it
    /// has room for another one. `way`: the path from [`NextCandidate::Take`].
    pub fn record_placement(&mut self, way: &[usize], again: Option<NodeScore>) {
        self.tasks = self.tasks.saturating_add(1);
        let Some((&i, rest)) = way.split_last() else {
            if let (Some(heap), Some(score)) = (&mut self.heap, again) {
                heap.push(Reverse(score));
            }
            return;
        };
        if let Some(child) = self.children.get_mut(i) {
            self.open.remove(&(child.tasks, child.tie, i));
            child.record_placement(rest, again);
            self.open.insert((child.tasks, child.tie, i));
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn leaves(paths: &[&[&str]]) -> Vec<Leaf> {
        paths
            .iter()
            .map(|path| Leaf {
                labels: path.iter().map(|l| (*l).to_owned()).collect(),
                nodes: BTreeSet::new(),
            })
            .collect()
    }

    fn score(here: u64, number: usize) -> NodeScore {
        NodeScore {
            here,
            number,
            ..NodeScore::default()
        }
    }

    /// Places `count` tasks. Each leaf is one node, with room for this many.
    fn place(leaves: &[Leaf], before: &[u32], room: &[u32], count: u32) -> Vec<u32> {
        let mut tree = PreferenceTree::new(leaves, before, || 0);
        let mut tasks = before.to_vec();
        let mut left = room.to_vec();
        for _ in 0..count {
            loop {
                match tree.next_candidate() {
                    NextCandidate::Ask(leaf) => {
                        let mut heap = CandidateHeap::new();
                        if left[leaf] > 0 {
                            heap.push(Reverse(score(0, leaf)));
                        }
                        tree.set_leaf_candidates(leaf, heap, usize::MAX);
                    }
                    NextCandidate::Take(way, score) => {
                        tasks[score.number] += 1;
                        left[score.number] -= 1;
                        let again = (left[score.number] > 0).then_some(score);
                        tree.record_placement(&way, again);
                        break;
                    }
                    NextCandidate::Full => return tasks,
                }
            }
        }
        tasks
    }

    #[test]
    fn branches_even_out_from_any_initial_state() {
        let zones = leaves(&[&["a"], &["b"], &["c"]]);
        assert_eq!(place(&zones, &[4, 0, 1], &[9, 9, 9], 7), [4, 4, 4]);
        assert_eq!(place(&zones, &[0, 0, 0], &[9, 1, 9], 7), [3, 1, 3]);
        assert_eq!(place(&zones, &[0, 0, 0], &[1, 1, 1], 7), [1, 1, 1]);
    }

    #[test]
    fn levels_are_balanced_in_order() {
        let racks = leaves(&[&["a", "1"], &["a", "2"], &["a", "3"], &["b", "1"]]);
        assert_eq!(place(&racks, &[0; 4], &[9; 4], 6), [1, 1, 1, 3]);
    }

    proptest! {
        #[test]
        fn branch_with_capacity_lags_by_at_most_one(
            before in prop::collection::vec(0u32..6, 4),
            room in prop::collection::vec(0u32..8, 4),
            count in 0u32..30,
        ) {
            let zones = leaves(&[&["a"], &["b"], &["c"], &["d"]]);
            let after = place(&zones, &before, &room, count);
            let placed: u32 = after.iter().sum::<u32>() - before.iter().sum::<u32>();
            prop_assert_eq!(placed, count.min(room.iter().sum()));
            for i in 0..4 {
                let grown = after[i] - before[i];
                prop_assert!(grown <= room[i]);
                for j in 0..4 {
                    // `j` got a task although `i` had room and fewer tasks.
                    if after[j] > before[j] && grown < room[i] {
                        prop_assert!(after[j] <= after[i] + 1, "{:?} {:?}", before, after);
                    }
                }
            }
        }
    }
}
