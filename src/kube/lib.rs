//! Kubernetes on a swarm. [`api`] serves its API, [`import`] converts its objects to services, and the
//! other modules are its formats, as functions of JSON and bytes:
//!
//! - [`kinds`]: the resources that are served; [`discovery`] and [`openapi`] describe them to clients.
//! - [`schema`]: the fields of Kubernetes' objects, by which [`wire`] decodes protobuf, [`strict`]
//!   finds unknown fields and [`patch`] merges lists.
//! - [`selector`]: label and field selectors. [`by_label`]: an index for them.
//! - [`table`]: the columns that `kubectl get` prints. [`list`]: long lists of objects and rows.
//! - [`failure`]: errors as a `Status`. [`gzip`]: long answers.
//! - [`socket`] and [`spdy`]: streams into containers, over WebSockets and over SPDY.
//!
//! Invariant: only [`api`] has I/O, a clock or state. Any input is decoded or refused, never a panic.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
pub mod api;
pub mod by_label;
mod compat;
pub mod discovery;
pub mod failure;
pub mod gzip;
pub mod import;
mod json;
pub mod kinds;
pub mod list;
pub mod openapi;
pub mod patch;
pub mod schema;
pub mod selector;
pub mod socket;
pub mod spdy;
pub mod strict;
pub mod table;
pub mod wire;

use serde_json::Value;

pub use crate::compat::root::*;

/// Maximum depth of an object: lists and objects within each other. Kubernetes' own have about 20.
/// `serde_json` reads 127, some of which are around an object where it is stored.
pub const DEPTH_MAX: usize = 100;

/// Whether a value has at most this many levels of lists and objects. Looks no deeper, so that any
/// value can be checked.
pub fn is_within_depth(value: &Value, levels: usize) -> bool {
    let below = levels.checked_sub(1);
    match value {
        Value::Array(items) => {
            below.is_some_and(|below| items.iter().all(|item| is_within_depth(item, below)))
        }
        Value::Object(fields) => {
            below.is_some_and(|below| fields.values().all(|field| is_within_depth(field, below)))
        }
        _ => true,
    }
}

/// Returns the value at a JSON pointer. Tables need thousands of them, and serde's own function copies
/// each name.
pub fn lookup_pointer<'a>(value: &'a Value, pointer: &str) -> Option<&'a Value> {
    if pointer.contains('~') || !pointer.starts_with('/') {
        return value.pointer(pointer);
    }
    let mut names = pointer.split('/').skip(1);
    names.try_fold(value, |value, name| match value {
        Value::Object(fields) => fields.get(name),
        Value::Array(_) => value.pointer(&format!("/{name}")),
        _ => None,
    })
}

/// Returns the text at a JSON pointer; empty if there is none.
pub fn str_at<'a>(value: &'a Value, pointer: &str) -> &'a str {
    lookup_pointer(value, pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::patch::tests::document;

    #[test]
    fn depth_counts_lists_and_objects() {
        for (value, levels) in [
            (json!("text"), 0),
            (json!([]), 1),
            (json!({"a": [1], "b": 2}), 2),
            (json!([{}, [[], {"a": {}}]]), 4),
        ] {
            assert!(is_within_depth(&value, levels), "{value}");
            assert!(
                levels == 0 || !is_within_depth(&value, levels - 1),
                "{value}"
            );
        }
    }

    proptest! {
        #[test]
        fn a_value_is_found_where_serde_finds_it(
            value in document(), pointer in "(/[ab~01]{0,2}){0,4}|[ab/]{0,3}",
        ) {
            prop_assert_eq!(lookup_pointer(&value, &pointer), value.pointer(&pointer));
        }
    }
}
