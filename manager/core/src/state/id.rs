//! Compact id for table keys. Stored inline, so that a look-up follows no pointer, and
//! copying a map's node, which copy-on-write does at every change, only copies bytes.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

use super::seed::ID_LEN;

/// Longest id that is stored inline, in bytes; longer ones are on the heap.
const SHORT_LEN_MAX: usize = 30;

/// Id of an object. Ids of [`ID_LEN`] characters are ordered by their last
/// characters, which encode when a task was created, so that tasks created together
/// are next to each other in a table. All other ids sort before them, in text order.
#[derive(Clone)]
pub struct Id(IdStorage);

#[derive(Clone)]
enum IdStorage {
    Inline(u8, [u8; SHORT_LEN_MAX]),
    Heap(Arc<str>),
}

impl Id {
    fn bytes(&self) -> &[u8] {
        match &self.0 {
            IdStorage::Inline(len, bytes) => bytes.get(..usize::from(*len)).unwrap_or_default(),
            IdStorage::Heap(text) => text.as_bytes(),
        }
    }
}

impl From<&str> for Id {
    fn from(text: &str) -> Self {
        let mut bytes = [0; SHORT_LEN_MAX];
        match (bytes.get_mut(..text.len()), u8::try_from(text.len())) {
            (Some(place), Ok(len)) => {
                place.copy_from_slice(text.as_bytes());
                Self(IdStorage::Inline(len, bytes))
            }
            _ => Self(IdStorage::Heap(text.into())),
        }
    }
}

impl Deref for Id {
    type Target = str;

    fn deref(&self) -> &str {
        match &self.0 {
            // Valid UTF-8, because it was created from a string.
            IdStorage::Inline(..) => std::str::from_utf8(self.bytes()).unwrap_or_default(),
            IdStorage::Heap(text) => text,
        }
    }
}

/// Reads eight bytes as a big-endian number, whose order is that of the text. Comparisons are
/// frequent, and the first number almost always decides.
fn read_u64(bytes: &[u8; SHORT_LEN_MAX], at: usize) -> u64 {
    let bytes = bytes.get(at..at + 8).and_then(|b| b.try_into().ok());
    bytes.map_or(0, u64::from_be_bytes)
}

/// Compares inline ids by the eight bytes at each of the `offsets`.
fn compare_inline(
    a: &[u8; SHORT_LEN_MAX],
    b: &[u8; SHORT_LEN_MAX],
    offsets: [usize; 4],
) -> Ordering {
    for at in offsets {
        match read_u64(a, at).cmp(&read_u64(b, at)) {
            Ordering::Equal => {}
            unequal => return unequal,
        }
    }
    Ordering::Equal
}

/// Offsets for a comparison from front to back; the last two overlap.
const FORWARD: [usize; 4] = [0, 8, 16, SHORT_LEN_MAX - 8];
/// Offsets for ids of [`ID_LEN`] characters, from back to front.
const BACKWARD: [usize; 4] = [ID_LEN - 8, ID_LEN - 16, ID_LEN - 24, 0];

impl PartialEq for Id {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (IdStorage::Inline(a_len, a), IdStorage::Inline(b_len, b)) => a_len == b_len && a == b,
            _ => self.bytes() == other.bytes(),
        }
    }
}

impl Eq for Id {}

impl PartialOrd for Id {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Id {
    fn cmp(&self, other: &Self) -> Ordering {
        const FULL: u8 = ID_LEN as u8;
        match (&self.0, &other.0) {
            (IdStorage::Inline(FULL, a), IdStorage::Inline(FULL, b)) => {
                compare_inline(a, b, BACKWARD)
            }
            (IdStorage::Inline(FULL, _), _) => Ordering::Greater,
            (_, IdStorage::Inline(FULL, _)) => Ordering::Less,
            (IdStorage::Inline(a_len, a), IdStorage::Inline(b_len, b)) => {
                compare_inline(a, b, FORWARD).then(a_len.cmp(b_len))
            }
            _ => self.bytes().cmp(other.bytes()),
        }
    }
}

impl Hash for Id {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match &self.0 {
            IdStorage::Inline(_, bytes) => FORWARD.map(|at| read_u64(bytes, at)).hash(state),
            IdStorage::Heap(text) => text.hash(state),
        }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &**self)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Reference implementation of the order of ids, for comparison.
    fn meant(a: &str, b: &str) -> Ordering {
        match (a.len() == ID_LEN, b.len() == ID_LEN) {
            (true, true) => {
                let parts = |text: &str| {
                    let ends = [ID_LEN, ID_LEN - 8, ID_LEN - 16, ID_LEN - 24];
                    ends.map(|end| text.as_bytes()[end.saturating_sub(8)..end].to_vec())
                };
                parts(a).cmp(&parts(b))
            }
            (false, false) => a.cmp(b),
            (a, b) => a.cmp(&b),
        }
    }

    proptest! {
        #[test]
        fn id_preserves_text_and_ordering(
            start in "[a\0]{0,35}",
            a in ".{0,40}",
            b in ".{0,40}",
            ids in ("[ab]{25}", "[ab]{25}"),
        ) {
            let pairs = [
                (a.clone(), b.clone()),
                (start.clone() + &a, start.clone() + &b),
                (start, a),
                (ids.0.clone(), b),
                ids,
            ];
            for (a, b) in pairs {
                let (x, y) = (Id::from(a.as_str()), Id::from(b.as_str()));
                prop_assert_eq!(&*x, a.as_str());
                prop_assert_eq!(x.cmp(&y), meant(&a, &b));
                prop_assert_eq!(x == y, a == b);
            }
        }
    }

    #[test]
    fn task_ids_sort_in_creation_order() {
        let made = [(1, 2), (1, 35), (1, 36), (2, 0), (1 << 20, 1), (1 << 30, 0)];
        let ids = made.map(|(version, n)| {
            Id::from(crate::state::Seed(n).generate_task_id(version, n).as_str())
        });
        assert!(ids.is_sorted(), "{ids:?}");
    }
}
