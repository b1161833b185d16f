//! Hash map by id, for O(1) look-ups among a million entries. Offers no iteration, so that
//! nothing can come to depend on an order.

use std::fmt;

use hashbrown::HashMap;
use rustc_hash::FxBuildHasher;

use super::id::Id;

/// Maps ids to values.
#[derive(Clone)]
pub struct IdMap<T>(HashMap<Id, T, FxBuildHasher>);

impl<T> Default for IdMap<T> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<T> fmt::Debug for IdMap<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by id", self.0.len())
    }
}

impl<T> IdMap<T> {
    /// Returns the value for this id.
    pub fn get(&self, id: &Id) -> Option<&T> {
        self.0.get(id)
    }

    /// Returns a mutable reference to the value for this id.
    pub fn get_mut(&mut self, id: &Id) -> Option<&mut T> {
        self.0.get_mut(id)
    }

    /// Whether this id has a value.
    pub fn contains(&self, id: &Id) -> bool {
        self.get(id).is_some()
    }

    /// Inserts a value. Returns the old one.
    pub fn insert(&mut self, id: Id, value: T) -> Option<T> {
        self.0.insert(id, value)
    }

    /// Removes a value and returns it.
    pub fn remove(&mut self, id: &Id) -> Option<T> {
        self.0.remove(id)
    }

    /// Whether the map is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Default> IdMap<T> {
    /// Returns the value for this id, inserting the default if it has none.
    pub fn get_or_default(&mut self, id: &Id) -> &mut T {
        self.0.entry(id.clone()).or_default()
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
