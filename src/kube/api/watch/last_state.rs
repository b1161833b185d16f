//! Last state of the objects of a watch, because clients are told it when one of them is removed.

use std::collections::BTreeMap;

use serde_json::Value;

use super::super::limits::Reservation;
use super::super::list::ListSnapshot;
use crate::json::object_key;

/// Maximum size of all objects that a watch keeps, bytes. Of removed ones beyond it, only the metadata
/// is told.
const BYTES_MAX: usize = 2 << 20;

/// Maximum objects that are tried in vain: to know its size, each has to be written as text.
const MISSES_MAX: usize = 16;

/// Stored objects.
#[derive(Debug)]
pub(super) struct LastKnownObjects {
    /// By namespace and name.
    objects: BTreeMap<(String, String), LastKnownObject>,
    /// Their part of the memory that all watches share.
    reservation: Reservation,
}

#[derive(Debug)]
struct LastKnownObject {
    digest: u64,
    /// JSON: parsed, an object takes several times the memory.
    text: Box<str>,
}

impl LastKnownObjects {
    /// Creates it for objects that fit in this reservation.
    pub fn new(reservation: Reservation) -> Self {
        Self {
            objects: BTreeMap::new(),
            reservation,
        }
    }

    /// Returns an object as it was; `None` if it is not kept.
    pub fn get(&self, key: &(String, String)) -> Option<Value> {
        let last = self.objects.get(key)?;
        serde_json::from_str(&last.text).ok()
    }

    /// Keeps as many of the present objects as there is room for.
    pub fn update(&mut self, items: &[Value], now: &ListSnapshot) {
        let most = self.reservation.resize_up_to(BYTES_MAX);
        let mut left = most;
        let mut before = std::mem::take(&mut self.objects);
        let mut misses = 0;
        for item in items {
            if misses == MISSES_MAX {
                break;
            }
            let key = object_key(item);
            let Some(digest) = now.get(&key).map(|seen| seen.digest) else {
                continue;
            };
            let same = before.remove(&key).filter(|last| last.digest == digest);
            let last = same.unwrap_or_else(|| LastKnownObject {
                digest,
                text: item.to_string().into(),
            });
            if let Some(rest) = left.checked_sub(last.text.len()) {
                left = rest;
                self.objects.insert(key, last);
            } else {
                misses += 1;
            }
        }
        self.reservation.resize_up_to(most - left);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::super::limits::CapacityPool;
    use super::super::super::list::build_snapshot;
    use super::*;

    #[test]
    fn retained_state_is_limited_by_capacity() {
        let object = |name: &str, data: &str| {
            let metadata = json!({"namespace": "shop", "name": name});
            json!({"kind": "Secret", "metadata": metadata, "data": {"a": data}})
        };
        let mut last = LastKnownObjects::new(CapacityPool::new(600).new_reservation("ann"));
        let mut follow = |items: &[Value]| {
            last.update(items, &build_snapshot(items));
            let key = |name: &str| ("shop".to_owned(), name.to_owned());
            ["a", "b", "c"].map(|name| last.get(&key(name)))
        };
        let (a, c) = (object("a", "1"), object("c", "1"));
        let large = object("b", &"x".repeat(300));
        let kept = follow(&[a.clone(), large, c.clone()]);
        assert_eq!(kept, [Some(a), None, Some(c.clone())]);
        let (changed, small) = (object("a", "2"), object("b", "1"));
        let kept = follow(&[changed.clone(), small.clone()]);
        assert_eq!(kept, [Some(changed), Some(small), None]);
    }
}
