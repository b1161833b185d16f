//! JSON patches (RFC 6902): lists of operations on paths.

use serde_json::Value;

use super::PatchError;
use crate::DEPTH_MAX;
use crate::is_within_depth;

/// Maximum operations of a patch.
pub(super) const OPERATIONS_MAX: usize = 1_000;
/// Maximum size of all values that a patch copies and moves, in bytes of JSON. Without a limit, copies
/// of copies would double the document with each operation.
const CARRIED_BYTES_MAX: usize = 3 << 20;
/// Maximum items that a patch shifts in their lists, by inserting or removing one before them. Enough for
/// the maximum operations at the front of a list of 10,000.
const SHIFTED_MAX: usize = 10_000_000;

/// How much of its limits a patch has used.
#[derive(Debug, Default)]
struct PatchBudget {
    carried_bytes: usize,
    shifted: usize,
}

impl PatchBudget {
    fn charge_copied_bytes(&mut self, value: &Value) -> Result<(), PatchError> {
        self.carried_bytes += value.to_string().len();
        if self.carried_bytes > CARRIED_BYTES_MAX {
            return Err(PatchError(format!(
                "the patch copies or moves more than {} MiB; split it into several patches",
                CARRIED_BYTES_MAX >> 20
            )));
        }
        Ok(())
    }

    fn charge_shifted_items(&mut self, path: &str, items: usize) -> Result<(), PatchError> {
        self.shifted += items;
        if self.shifted > SHIFTED_MAX {
            return Err(PatchError(format!(
                "{path}: the patch inserts or removes too many items in long lists; replace the \
                 whole list instead"
            )));
        }
        Ok(())
    }
}

/// Applies the operations in order. If one fails, `target` is unspecified.
pub fn json_patch(target: &mut Value, patch: &Value) -> Result<(), PatchError> {
    let Value::Array(operations) = patch else {
        return Err(PatchError(
            "a JSON patch must be a list of operations".to_owned(),
        ));
    };
    if operations.len() > OPERATIONS_MAX {
        return Err(PatchError(format!(
            "the patch has {} operations; at most {OPERATIONS_MAX} are allowed",
            operations.len()
        )));
    }
    let mut used = PatchBudget::default();
    for operation in operations {
        let text = |name: &str| operation.get(name).and_then(Value::as_str);
        let need = |name: &str| {
            text(name).ok_or_else(|| PatchError(format!("a patch operation has no {name} field")))
        };
        let path = need("path")?;
        let value = || {
            let value = operation.get("value").cloned();
            value.ok_or_else(|| PatchError(format!("{path}: the operation has no value")))
        };
        match need("op")? {
            "add" => add_at_path(target, path, value()?, &mut used)?,
            "remove" => drop(remove_at_path(target, path, &mut used)?),
            "replace" => {
                let value = value()?;
                check_depth(path, &value)?;
                *value_at_path_mut(target, path)? = value;
            }
            "test" => {
                if *value_at_path_mut(target, path)? != value()? {
                    return Err(PatchError(format!(
                        "{path}: test failed: the value does not match"
                    )));
                }
            }
            "move" => {
                let from = need("from")?;
                if path.starts_with(&format!("{from}/")) {
                    return Err(PatchError(format!("{from} cannot be moved into itself")));
                }
                let moved = remove_at_path(target, from, &mut used)?;
                used.charge_copied_bytes(&moved)?;
                add_at_path(target, path, moved, &mut used)?;
            }
            "copy" => {
                let value = value_at_path_mut(target, need("from")?)?.clone();
                used.charge_copied_bytes(&value)?;
                add_at_path(target, path, value, &mut used)?;
            }
            other => {
                return Err(PatchError(format!(
                    "{other:?} is not a JSON patch operation"
                )));
            }
        }
    }
    Ok(())
}

fn path_not_found(path: &str) -> PatchError {
    PatchError(format!("{path}: path not found"))
}

fn value_at_path_mut<'a>(target: &'a mut Value, path: &str) -> Result<&'a mut Value, PatchError> {
    target.pointer_mut(path).ok_or_else(|| path_not_found(path))
}

/// Refuses a value that would make the document too deep: functions on it recurse, and copies into
/// copies would double its depth with each operation.
fn check_depth(path: &str, value: &Value) -> Result<(), PatchError> {
    match DEPTH_MAX.checked_sub(path.matches('/').count()) {
        Some(levels) if is_within_depth(value, levels) => Ok(()),
        _ => Err(PatchError(format!(
            "{path}: the value would be nested deeper than {DEPTH_MAX} levels"
        ))),
    }
}

/// Splits a path into the parent and the decoded last part.
fn resolve_parent_and_key<'a>(
    target: &'a mut Value,
    path: &str,
) -> Result<Option<(&'a mut Value, String)>, PatchError> {
    if path.is_empty() {
        return Ok(None);
    }
    let (parent, last) = path.rsplit_once('/').ok_or_else(|| path_not_found(path))?;
    let last = last.replace("~1", "/").replace("~0", "~");
    Ok(Some((value_at_path_mut(target, parent)?, last)))
}

fn add_at_path(
    target: &mut Value,
    path: &str,
    value: Value,
    used: &mut PatchBudget,
) -> Result<(), PatchError> {
    check_depth(path, &value)?;
    match resolve_parent_and_key(target, path)? {
        None => *target = value,
        Some((Value::Object(fields), last)) => drop(fields.insert(last, value)),
        Some((Value::Array(items), last)) => {
            let at = match last.as_str() {
                "-" => items.len(),
                number => number.parse().map_err(|_| path_not_found(path))?,
            };
            let behind = items.len().checked_sub(at);
            used.charge_shifted_items(path, behind.ok_or_else(|| path_not_found(path))?)?;
            items.insert(at, value);
        }
        Some(_) => return Err(path_not_found(path)),
    }
    Ok(())
}

fn remove_at_path(
    target: &mut Value,
    path: &str,
    used: &mut PatchBudget,
) -> Result<Value, PatchError> {
    match resolve_parent_and_key(target, path)? {
        None => Ok(target.take()),
        Some((Value::Object(fields), last)) => {
            fields.remove(&last).ok_or_else(|| path_not_found(path))
        }
        Some((Value::Array(items), last)) => match last.parse() {
            Ok(at) if at < items.len() => {
                used.charge_shifted_items(path, items.len() - at)?;
                Ok(items.remove(at))
            }
            _ => Err(path_not_found(path)),
        },
        Some(_) => Err(path_not_found(path)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn patched(patch: &Value) -> Result<Value, PatchError> {
        let mut target = json!({"a": [1, 2], "b/c": {"d": 1}});
        json_patch(&mut target, patch)?;
        Ok(target)
    }

    #[test]
    fn operations_are_applied_in_order() {
        let patch = json!([
            {"op": "add", "path": "/a/1", "value": 5},
            {"op": "add", "path": "/a/-", "value": 6},
            {"op": "remove", "path": "/a/0"},
            {"op": "copy", "from": "/b~1c", "path": "/e"},
            {"op": "move", "from": "/b~1c/d", "path": "/f"},
            {"op": "replace", "path": "/e/d", "value": null},
            {"op": "test", "path": "/f", "value": 1},
        ]);
        let wanted = json!({"a": [5, 2, 6], "b/c": {}, "e": {"d": null}, "f": 1});
        assert_eq!(patched(&patch), Ok(wanted));
    }

    #[test]
    fn failed_operation_is_reported() {
        for (operation, words) in [
            (json!({"op": "remove", "path": "/x"}), "path not found"),
            (
                json!({"op": "add", "path": "/a/9", "value": 1}),
                "path not found",
            ),
            (
                json!({"op": "test", "path": "/a/0", "value": 2}),
                "test failed",
            ),
            (
                json!({"op": "move", "from": "/b~1c", "path": "/b~1c/x"}),
                "into itself",
            ),
            (json!({"op": "add", "path": "/a"}), "no value"),
            (
                json!({"op": "sing", "path": "/a"}),
                "not a JSON patch operation",
            ),
            (json!({"path": "/a"}), "no op"),
        ] {
            let said = patched(&json!([operation])).unwrap_err().0;
            assert!(said.contains(words), "{said}");
        }
        assert!(patched(&json!({})).is_err());
    }

    #[test]
    fn copies_of_copies_are_limited() {
        let double = |at| json!({"op": "copy", "from": "", "path": format!("/{at}")});
        let patch = Value::Array((0..60).map(double).collect());
        assert!(patched(&patch).unwrap_err().0.contains("more than 3 MiB"));
    }

    #[test]
    fn nested_copies_respect_the_depth_limit() {
        // Each puts a copy of the value at `/` into its deepest object.
        let double = |step: u32| {
            let path = "/".repeat(2_usize.pow(step) + 1);
            json!({"op": "copy", "from": "/", "path": path})
        };
        let patch = |copies| {
            let first = json!({"op": "add", "path": "/", "value": {}});
            Value::Array(
                std::iter::once(first)
                    .chain((0..copies).map(double))
                    .collect(),
            )
        };
        let deep = patched(&patch(6)).unwrap();
        assert!(is_within_depth(&deep, 65) && !is_within_depth(&deep, 64));
        assert!(patched(&patch(7)).unwrap_err().0.contains("nested deeper"));
    }

    #[test]
    fn no_operation_makes_a_document_too_deep() {
        let nested = |levels| (0..levels).fold(json!(1), |inner, _| json!([inner]));
        let add = |levels| json!({"op": "add", "path": "/x", "value": nested(levels)});
        assert!(patched(&json!([add(DEPTH_MAX - 1)])).is_ok());
        for last in [
            add(DEPTH_MAX),
            json!({"op": "replace", "path": "/a", "value": nested(DEPTH_MAX)}),
            json!({"op": "copy", "from": "/x", "path": "/a/0"}),
            json!({"op": "move", "from": "/x", "path": "/b~1c/d"}),
        ] {
            let refused = patched(&json!([add(DEPTH_MAX - 1), last])).unwrap_err();
            assert!(refused.0.contains("nested deeper"), "{last}: {refused}");
        }
    }

    #[test]
    fn changes_at_the_front_of_long_lists_are_limited() {
        let mut list = json!([1, 2, 3]);
        let mut used = PatchBudget {
            shifted: SHIFTED_MAX - 3,
            ..PatchBudget::default()
        };
        add_at_path(&mut list, "/0", json!(0), &mut used).unwrap();
        let refused = add_at_path(&mut list, "/0", json!(0), &mut used).unwrap_err();
        assert!(refused.0.contains("long lists"), "{refused}");
        used.shifted = SHIFTED_MAX;
        assert!(remove_at_path(&mut list, "/0", &mut used).is_err());
        used.shifted = SHIFTED_MAX;
        add_at_path(&mut list, "/-", json!(4), &mut used).unwrap();
        assert_eq!(list, json!([0, 1, 2, 3, 4]));
    }

    proptest! {
        #[test]
        fn any_operation_is_applied_or_refused(
            op in prop::sample::select(vec!["add", "remove", "replace", "move", "copy", "test"]),
            path in "(/[ab~01c-]{0,3}){0,3}",
            from in "(/[ab~01c-]{0,3}){0,3}",
        ) {
            let _ = patched(&json!([{"op": op, "path": path, "from": from, "value": 1}]));
        }
    }
}
