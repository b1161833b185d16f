//! Updates of the counts and sets in the planner's indexes, which keep no empty entries.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

/// Returns `count` plus one; with a negative `sign`, minus one.
pub(super) fn adjust_count(count: u32, sign: i64) -> u32 {
    count.saturating_add_signed(if sign < 0 { -1 } else { 1 })
}

/// Adjusts the count of `key`, and removes its entry at zero.
pub(super) fn adjust_count_for_key<K: Ord + Clone>(
    counts: &mut BTreeMap<K, u32>,
    key: &K,
    sign: i64,
) {
    let count = counts.entry(key.clone()).or_default();
    *count = adjust_count(*count, sign);
    if *count == 0 {
        counts.remove(key);
    }
}

/// Adds `member` to the set; with a negative `sign`, removes it.
pub(super) fn adjust_set<T: Ord>(set: &mut BTreeSet<T>, member: T, sign: i64) {
    if sign < 0 {
        set.remove(&member);
    } else {
        set.insert(member);
    }
}

/// Removes `member` from the set of `key`, and that set once it is empty.
pub(super) fn remove_member<K: Ord, T: Ord + Borrow<Q>, Q: Ord + ?Sized>(
    sets: &mut BTreeMap<K, BTreeSet<T>>,
    key: &K,
    member: &Q,
) {
    if let Some(set) = sets.get_mut(key) {
        set.remove(member);
        if set.is_empty() {
            sets.remove(key);
        }
    }
}
