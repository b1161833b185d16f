//! Fair shares of a limited resource, so that no single address or certificate can use it up.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

pub use crate::compat::shares::*;

/// One semaphore per key, which exists for as long as it is in use.
#[derive(Debug)]
pub struct KeyedSemaphores<K> {
    /// Number of permits per key.
    each: usize,
    all: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> KeyedSemaphores<K> {
    /// Creates shares of `each` permits per key, but at least one.
    pub fn new(each: usize) -> Self {
        Self {
            each: each.max(1),
            all: Mutex::default(),
        }
    }

    /// Returns the semaphore of `key`.
    pub fn semaphore_for(&self, key: K) -> Arc<Semaphore> {
        let mut all = self.all.lock();
        if let Some(share) = all.get(&key).and_then(Weak::upgrade) {
            return share;
        }
        if all.len() == all.capacity() {
            all.retain(|_, share| share.strong_count() > 0);
            // Doubles the capacity, so that unused entries are not removed at every call.
            let used = all.len();
            all.reserve(used.max(16));
        }
        let share = Arc::new(Semaphore::new(self.each));
        all.insert(key, Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_its_own_share_and_unused_ones_are_forgotten() {
        let shares = KeyedSemaphores::new(1);
        let taken = shares.semaphore_for(1).try_acquire_owned().unwrap();
        assert!(shares.semaphore_for(1).try_acquire_owned().is_err());
        for key in 2..10_000 {
            assert!(shares.semaphore_for(key).try_acquire_owned().is_ok());
        }
        assert!(shares.all.lock().len() < 100);
        assert!(shares.semaphore_for(1).try_acquire_owned().is_err());
        drop(taken);
        assert!(shares.semaphore_for(1).try_acquire_owned().is_ok());
    }
}
