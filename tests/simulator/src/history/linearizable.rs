//! Decides whether the history of one object is linearizable: whether each call can be given a moment
//! between its start and its end, so that the calls in that order are right for a sequential model.
//!
//! A depth-first search that remembers where it has been (Wing and Gong, with Lowe's cache). It uses
//! only the standard library, because the test of histories on real hosts includes this file.

use std::collections::BTreeSet;

/// Call of a client, with its answer.
#[derive(Debug, Clone)]
pub struct Call<O> {
    /// When it was made, by a clock that all clients share.
    pub began: u64,
    /// When it was answered. `None`: the outcome is unknown, so it may take effect at any later time,
    /// or never.
    pub ended: Option<u64>,
    /// The request and its answer.
    pub operation: O,
}

/// Checks a history against a model. `step` returns the state after an operation, or `None` if its
/// answer is impossible in that state.
///
/// # Errors
/// The index of the call that the longest valid order could not get past.
pub fn check<S: Clone + Ord, O>(
    initial: S,
    calls: &[Call<O>],
    step: impl Fn(&S, &O) -> Option<S>,
) -> Result<(), usize> {
    let mut seen = BTreeSet::new();
    let mut stack = vec![(vec![false; calls.len()], initial)];
    let mut furthest = (0, 0);
    while let Some((done, state)) = stack.pop() {
        let open = || calls.iter().zip(&done).enumerate().filter(|(_, c)| !c.1);
        let ends = open().filter_map(|(index, (call, _))| Some((call.ended?, index)));
        let Some(first_end) = ends.min() else {
            return Ok(());
        };
        furthest = furthest.max(first_end);
        // Calls with an unknown outcome go onto the stack first, so that they are tried last.
        let mut next: Vec<_> = open().filter(|(_, c)| c.0.began <= first_end.0).collect();
        next.sort_by_key(|(_, (call, _))| std::cmp::Reverse(call.ended.unwrap_or(u64::MAX)));
        for (index, (call, _)) in next {
            let Some(after) = step(&state, &call.operation) else {
                continue;
            };
            if call.ended.is_none() && after == state {
                continue;
            }
            let marked = done.iter().enumerate().map(|(at, is)| *is || at == index);
            let next = (marked.collect::<Vec<_>>(), after);
            if seen.insert(next.clone()) {
                stack.push(next);
            }
        }
    }
    Err(furthest.1)
}
