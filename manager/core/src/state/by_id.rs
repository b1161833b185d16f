//! Hash map by id, for O(1) look-ups among a million entries. Offers no iteration, so that
//! nothing can come to depend on an order.

use std::fmt;
use std::hash::BuildHasher;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use rustc_hash::FxBuildHasher;

use super::id::Id;

/// Maps ids to values.
#[derive(Clone)]
pub struct IdMap<T>(HashTable<(Id, T)>);

impl<T> Default for IdMap<T> {
    fn default() -> Self {
        Self(HashTable::new())
    }
}

impl<T> fmt::Debug for IdMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by id", self.0.len())
    }
}

fn hash(id: &Id) -> u64 {
    FxBuildHasher.hash_one(id)
}

impl<T> IdMap<T> {
    /// Returns the value for this id.
    pub fn get(&self, id: &Id) -> Option<&T> {
        let found = self.0.find(hash(id), |(of, _)| of == id);
        found.map(|(_, value)| value)
    }

    /// Returns a mutable reference to the value for this id.
    pub fn get_mut(&mut self, id: &Id) -> Option<&mut T> {
        let found = self.0.find_mut(hash(id), |(of, _)| of == id);
        found.map(|(_, value)| value)
    }

    /// Whether this id has a value.
    pub fn contains(&self, id: &Id) -> bool {
        self.get(id).is_some()
    }

    /// Inserts a value. Returns the old one.
    pub fn insert(&mut self, id: Id, value: T) -> Option<T> {
        let entry = self
            .0
            .entry(hash(&id), |(of, _)| *of == id, |(id, _)| hash(id));
        match entry {
            Entry::Occupied(mut place) => Some(std::mem::replace(&mut place.get_mut().1, value)),
            Entry::Vacant(place) => {
                place.insert((id, value));
                None
            }
        }
    }

    /// Removes a value and returns it.
    pub fn remove(&mut self, id: &Id) -> Option<T> {
        let found = self.0.find_entry(hash(id), |(of, _)| of == id);
        found.ok().map(|entry| entry.remove().0.1)
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Default> IdMap<T> {
    /// Returns the value for this id, inserting the default if it has none.
    pub fn get_or_default(&mut self, id: &Id) -> &mut T {
        let entry = self
            .0
            .entry(hash(id), |(of, _)| of == id, |(id, _)| hash(id));
        let entry = entry.or_insert_with(|| (id.clone(), T::default()));
        &mut entry.into_mut().1
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_an_ordered_map(
            steps in prop::collection::vec(("[a-c]{0,3}|[a-b]{31}", prop::option::of(0u8..9)), 0..80),
        ) {
            let (mut here, mut there) = (IdMap::default(), BTreeMap::new());
            for (id, value) in steps {
                let id = Id::from(id.as_str());
                let (was, is) = match value {
                    Some(value) => (here.insert(id.clone(), value), there.insert(id.clone(), value)),
                    None => (here.remove(&id), there.remove(&id)),
                };
                prop_assert_eq!(was, is);
                prop_assert_eq!(here.get(&id), there.get(&id));
                prop_assert_eq!(here.is_empty(), there.is_empty());
                let default = there.get(&id).copied().unwrap_or_default();
                prop_assert_eq!(*here.get_or_default(&id), default);
                there.entry(id).or_default();
            }
        }
    }
}
