//! Typed ids, so that a node's id cannot be stored or passed where a task's is expected.
//!
//! Messages have ids as strings. A typed id reads as a `&str`, and a map with such keys can be
//! searched with one, so only code that keeps an id has to convert it.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;

macro_rules! typed_ids {
    ($($(#[$doc:meta])* $name:ident;)+) => {$(
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl $name {
            /// Returns the id as text.
            pub fn as_str(&self) -> &str { &self.0 }
        }

        impl Deref for $name {
            type Target = str;
            fn deref(&self) -> &str { &self.0 }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str { &self.0 }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self { id.0 }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { self.0.fmt(f) }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { self.0.fmt(f) }
        }

        typed_ids!(@text $name: String, &String, &str);
        typed_ids!(@compare $name: String, str, &str);
    )+};
    (@text $name:ident: $($text:ty),+) => {$(
        impl From<$text> for $name {
            fn from(id: $text) -> Self { Self(id.into()) }
        }
    )+};
    (@compare $name:ident: $($text:ty),+) => {$(
        impl PartialEq<$text> for $name {
            fn eq(&self, other: &$text) -> bool { self.0[..] == other[..] }
        }
    )+};
}

typed_ids! {
    /// Id of a node.
    NodeId;
    /// Id of a service.
    ServiceId;
    /// Id of a task.
    TaskId;
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, HashSet};

    use super::*;

    #[test]
    fn typed_keys_are_found_by_text() {
        let id = NodeId::from("n1");
        assert_eq!(BTreeMap::from([(id.clone(), 7)]).get("n1"), Some(&7));
        assert!(HashSet::from([id.clone()]).contains("n1"));
        assert_eq!(id, "n1");
        assert_eq!(format!("{id} {id:?}"), "n1 \"n1\"");
    }
}
