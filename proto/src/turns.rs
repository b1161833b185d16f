//! Merges sources, each ordered by time, into one order. Used for log
//! lines of many containers, first on their host and then on the leader.
//!
//! A source calls [`TimestampMerger::wait_for_turn`] before it emits an item, and [`TimestampMerger::end_turn`] afterwards. It waits
//! while another source has an older item, or may still get one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub use crate::compat::turns::*;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Order in which concurrent sources emit their items, by time.
#[derive(Debug)]
pub struct TimestampMerger {
    /// Maximum time that other sources wait for an empty one; `None` means until it leaves.
    patience: Option<Duration>,
    sources: Mutex<MergeSources>,
}

/// All sources, by id and in order. A change wakes only the source with the oldest item: to wake
/// every source for every item would cost more than the items.
#[derive(Debug, Default)]
struct MergeSources {
    states: BTreeMap<Arc<str>, SourceState>,
    /// The sources by state, each with the signal that wakes it while it waits.
    order: BTreeMap<(SourceState, Arc<str>), Arc<Notify>>,
}

/// State of a source. Full ones come first, the one with the oldest item at their head; the last of
/// all is the one that became empty most recently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SourceState {
    /// The source has an item with this timestamp, which it is emitting or waiting to emit.
    Full(i64),
    /// The source has had no item since this time.
    Empty(Instant),
}

impl TimestampMerger {
    /// Creates an order without sources.
    #[must_use]
    pub fn new(patience: Option<Duration>) -> Self {
        Self {
            patience,
            sources: Mutex::default(),
        }
    }

    /// Adds a source, for which the others wait from then on.
    pub fn add_source(&self, id: &str) {
        let mut sources = self.sources.lock();
        if !sources.states.contains_key(id) {
            let (id, state) = (Arc::<str>::from(id), SourceState::Empty(Instant::now()));
            sources.states.insert(id.clone(), state);
            sources.order.insert((state, id), Arc::default());
        }
    }

    /// Removes a source that has ended.
    pub fn remove_source(&self, id: &str) {
        let mut sources = self.sources.lock();
        sources.remove(id);
        sources.wake_next();
    }

    /// Removes all sources that `keep` rejects.
    pub fn retain(&self, keep: impl Fn(&str) -> bool) {
        let mut sources = self.sources.lock();
        let all = sources.states.keys();
        let gone: Vec<Arc<str>> = all.filter(|id| !keep(id)).cloned().collect();
        for id in gone {
            sources.remove(&id);
        }
        sources.wake_next();
    }

    /// Waits until no other source has an item older than `at_ns`. Returns the timestamp up to
    /// which this source may emit items before it calls [`Self::end_turn`]. A source that has not
    /// joined, or has left, never waits.
    pub async fn wait_for_turn(&self, id: &str, at_ns: i64) -> i64 {
        let Some(woken) = self.set_state(id, SourceState::Full(at_ns)) else {
            return i64::MAX;
        };
        loop {
            // Created before the check, so that it also reports a change right after it.
            let changed = woken.notified();
            match self.check_ready_to_emit(id, at_ns) {
                EmitReadiness::Now(until_ns) => return until_ns,
                EmitReadiness::Later(None) => changed.await,
                EmitReadiness::Later(Some(at)) => {
                    let _ = tokio::time::timeout_at(at, changed).await;
                }
            }
        }
    }

    /// Marks the source's items as emitted, so that the other sources can continue.
    pub fn end_turn(&self, id: &str) {
        self.set_state(id, SourceState::Empty(Instant::now()));
    }

    /// Changes a source's state. Returns the signal that wakes it; `None` if it is not part of the
    /// order.
    fn set_state(&self, id: &str, state: SourceState) -> Option<Arc<Notify>> {
        let mut sources = self.sources.lock();
        let (id, before) = sources.states.remove_entry(id)?;
        let woken = sources.order.remove(&(before, id.clone()))?;
        sources.states.insert(id.clone(), state);
        sources.order.insert((state, id), woken.clone());
        sources.wake_next();
        Some(woken)
    }

    fn check_ready_to_emit(&self, id: &str, at_ns: i64) -> EmitReadiness {
        let sources = self.sources.lock();
        if sources.states.get(id) != Some(&SourceState::Full(at_ns)) {
            return EmitReadiness::Now(i64::MAX);
        }
        let mut order = sources.order.keys();
        if order.next().is_some_and(|(_, first)| **first != *id) {
            return EmitReadiness::Later(None);
        }
        let until_ns = match order.next() {
            Some((SourceState::Full(next_ns), _)) => *next_ns,
            _ => i64::MAX,
        };
        let Some(((SourceState::Empty(since), _), _)) = sources.order.last_key_value() else {
            return EmitReadiness::Now(until_ns);
        };
        match self.patience.map(|patience| *since + patience) {
            None => EmitReadiness::Later(None),
            Some(end) if Instant::now() < end => EmitReadiness::Later(Some(end)),
            // Allows nothing newer, because an empty source may get an older item at any moment.
            Some(_) => EmitReadiness::Now(at_ns),
        }
    }
}

impl MergeSources {
    fn remove(&mut self, id: &str) {
        let Some((id, state)) = self.states.remove_entry(id) else {
            return;
        };
        if let Some(woken) = self.order.remove(&(state, id)) {
            woken.notify_waiters();
        }
    }

    /// Wakes the source with the oldest item, if it waits. No other one can have its turn.
    fn wake_next(&self) {
        if let Some(((SourceState::Full(_), _), woken)) = self.order.first_key_value() {
            woken.notify_waiters();
        }
    }
}

enum EmitReadiness {
    Now(i64),
    /// Try again at this time at the latest; with `None`, only after a change.
    Later(Option<Instant>),
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::{Context, Poll, Wake, Waker};

    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::sync::mpsc;

    use super::*;

    /// Merges sources; each emits its timestamps after a pause of the given milliseconds.
    async fn merged(turns: TimestampMerger, sources: &[(u64, &[i64])]) -> Vec<i64> {
        let turns = Arc::new(turns);
        let (out, mut all) = mpsc::channel(1);
        for n in 0..sources.len() {
            turns.add_source(&n.to_string());
        }
        for (n, (pause, times)) in sources.iter().enumerate() {
            let (turns, out, id) = (turns.clone(), out.clone(), n.to_string());
            let (pause, times) = (Duration::from_millis(*pause), times.to_vec());
            tokio::spawn(async move {
                for at in times {
                    tokio::time::sleep(pause).await;
                    turns.wait_for_turn(&id, at).await;
                    out.send(at).await.unwrap();
                    turns.end_turn(&id);
                }
                turns.remove_source(&id);
            });
        }
        drop(out);
        let mut seen = Vec::new();
        while let Some(at) = all.recv().await {
            seen.push(at);
        }
        seen
    }

    #[tokio::test]
    async fn finite_sources_merge_in_order_however_slow() {
        let sources: &[(u64, &[i64])] =
            &[(0, &[1, 4, 7, 7]), (20, &[2, 3, 9]), (5, &[]), (1, &[5])];
        assert_eq!(
            merged(TimestampMerger::new(None), sources).await,
            [1, 2, 3, 4, 5, 7, 7, 9]
        );
    }

    #[tokio::test]
    async fn silent_source_blocks_others_only_briefly() {
        let turns = TimestampMerger::new(Some(Duration::from_millis(30)));
        turns.add_source("a");
        turns.add_source("silent");
        let begun = Instant::now();
        assert_eq!(
            turns.wait_for_turn("a", 5).await,
            5,
            "something may come of the other one"
        );
        assert!(begun.elapsed() >= Duration::from_millis(30));
        turns.end_turn("a");
        assert_eq!(turns.wait_for_turn("a", 6).await, 6);
    }

    #[tokio::test]
    async fn wait_returns_how_far_the_source_may_proceed() {
        let turns = TimestampMerger::new(None);
        assert_eq!(
            turns.wait_for_turn("a", 1).await,
            i64::MAX,
            "it has not joined"
        );
        turns.add_source("a");
        turns.add_source("b");
        let (first, ()) = tokio::join!(turns.wait_for_turn("a", 1), async {
            let waits =
                tokio::time::timeout(Duration::from_millis(20), turns.wait_for_turn("b", 5));
            assert!(waits.await.is_err());
        });
        assert_eq!(first, 5);
        turns.remove_source("a");
        assert_eq!(turns.wait_for_turn("b", 5).await, i64::MAX);
    }

    #[tokio::test]
    async fn removed_source_stops_waiting() {
        let turns = TimestampMerger::new(None);
        for id in ["a", "b", "c"] {
            turns.add_source(id);
        }
        let ended = async { turns.retain(|id| id == "a") };
        let all = async {
            tokio::join!(
                turns.wait_for_turn("b", 1),
                turns.wait_for_turn("c", 2),
                ended
            )
        };
        let (b, c, ()) = tokio::time::timeout(Duration::from_secs(10), all)
            .await
            .unwrap();
        assert_eq!((b, c), (i64::MAX, i64::MAX));
    }

    /// Call of [`TimestampMerger::wait_for_turn`] that goes on only when it was woken, as in a runtime.
    struct Waiting<'a> {
        call: Pin<Box<dyn Future<Output = i64> + 'a>>,
        woken: Arc<Woken>,
    }

    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    impl<'a> Waiting<'a> {
        fn new(call: impl Future<Output = i64> + 'a) -> Self {
            Self {
                call: Box::pin(call),
                woken: Arc::new(Woken(AtomicBool::new(true))),
            }
        }

        fn is_woken(&self) -> bool {
            self.woken.0.load(Ordering::Relaxed)
        }

        /// Returns the call's result, if it has one.
        fn go_on(&mut self) -> Option<i64> {
            if !self.woken.0.swap(false, Ordering::Relaxed) {
                return None;
            }
            let waker = Waker::from(self.woken.clone());
            match self.call.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(until_ns) => Some(until_ns),
                Poll::Pending => None,
            }
        }
    }

    /// Returns up to when source `n` may emit items, by a look at all sources; `None`: it waits.
    /// `items` has the oldest item of each.
    fn expected(items: &[Option<i64>], n: usize, is_patient: bool) -> Option<i64> {
        let at_ns = items[n]?;
        let mut until_ns = i64::MAX;
        for (other, item) in items.iter().enumerate().filter(|(other, _)| *other != n) {
            match *item {
                Some(at) if (at, other) < (at_ns, n) => return None,
                Some(at) => until_ns = until_ns.min(at),
                None if is_patient => return None,
                None => until_ns = at_ns,
            }
        }
        Some(until_ns)
    }

    proptest! {
        /// Each step gives a source an item, or ends its items, or replaces it by a new one.
        #[test]
        fn a_change_wakes_only_the_source_whose_turn_it_is(
            is_patient in any::<bool>(),
            steps in vec((0..5_usize, 0..9_i64), 0..80),
        ) {
            let ids = ["a", "b", "c", "d", "e"];
            let turns = TimestampMerger::new((!is_patient).then_some(Duration::ZERO));
            for id in ids {
                turns.add_source(id);
            }
            let mut items = [None; 5];
            let mut calls: [Option<Waiting<'_>>; 5] = [const { None }; 5];
            for (n, step) in steps {
                calls[n] = None;
                items[n] = (step < 7).then_some(step);
                match step {
                    7 => turns.end_turn(ids[n]),
                    8 => {
                        turns.remove_source(ids[n]);
                        turns.add_source(ids[n]);
                    }
                    at_ns => {
                        let mut call = Waiting::new(turns.wait_for_turn(ids[n], at_ns));
                        let until_ns = call.go_on();
                        prop_assert_eq!(until_ns, expected(&items, n, is_patient));
                        calls[n] = until_ns.is_none().then_some(call);
                    }
                }
                let woken = calls.iter().flatten().filter(|call| call.is_woken());
                prop_assert!(woken.count() <= 1);
                for (n, slot) in calls.iter_mut().enumerate() {
                    let Some(call) = slot else { continue };
                    let until_ns = call.go_on();
                    prop_assert_eq!(until_ns, expected(&items, n, is_patient));
                    if until_ns.is_some() {
                        *slot = None;
                    }
                }
            }
        }
    }
}
