//! The four kinds of patches that Kubernetes' clients send.

mod applied;
mod diff;
mod json;
mod strategic;

use std::collections::BTreeSet;

use serde_json::{Map, Value};

pub use applied::server_side_apply;
pub use diff::diff;
pub use json::json_patch;
pub use strategic::strategic_merge;

pub use crate::compat::patch::*;

/// Why a patch cannot be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PatchError(pub String);

/// Applies a JSON merge patch (RFC 7386): null removes a field, objects are merged, and everything
/// else replaces the old value.
pub fn json_merge_patch(target: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else {
        target.clone_from(patch);
        return;
    };
    let Some(fields) = ensure_object(target) else {
        return;
    };
    for (name, change) in changes {
        if change.is_null() {
            fields.remove(name);
        } else {
            json_merge_patch(fields.entry(name).or_insert(Value::Null), change);
        }
    }
}

/// Returns the value as an object; any other value is replaced by an empty one.
fn ensure_object(value: &mut Value) -> Option<&mut Map<String, Value>> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut()
}

/// Returns the text by which an item is found in a map; empty if it has no such key.
fn merge_key_value(item: &Value, key: &str) -> String {
    let value = item.get(key);
    value.map(Value::to_string).unwrap_or_default()
}

/// Returns the values as a set of texts, to look items up without searching the list.
fn string_set(items: &[Value]) -> BTreeSet<String> {
    items.iter().map(Value::to_string).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    /// Returns any small document, for tests of patches.
    pub(crate) fn document() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![Just(Value::Null), (0..3).prop_map(Value::from)];
        leaf.prop_recursive(4, 24, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map("[a~/]{0,2}", inner, 0..4)
                    .prop_map(|fields| Value::Object(fields.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn a_repeated_merge_changes_nothing(target in document(), patch in document()) {
            let mut once = target;
            json_merge_patch(&mut once, &patch);
            let mut twice = once.clone();
            json_merge_patch(&mut twice, &patch);
            prop_assert_eq!(twice, once);
        }
    }

    #[test]
    fn a_merge_patch_merges_objects_and_replaces_the_rest() {
        let mut target = json!({"a": {"b": 1, "c": 2}, "d": [1, 2], "e": "x"});
        json_merge_patch(
            &mut target,
            &json!({"a": {"b": null, "f": {"g": null}}, "d": [3], "e": {"h": 1}}),
        );
        assert_eq!(
            target,
            json!({"a": {"c": 2, "f": {}}, "d": [3], "e": {"h": 1}})
        );
    }
}
