//! The difference of two documents, as a JSON patch.

use serde_json::{Value, json};

use super::json::OPERATIONS_MAX;

/// Returns the patch that turns `from` into `to`. Lists of different lengths are replaced as a whole.
pub fn diff(from: &Value, to: &Value) -> Value {
    let mut operations = Vec::new();
    collect_operations(from, to, "", &mut operations);
    if operations.len() > OPERATIONS_MAX {
        return json!([{"op": "replace", "path": "", "value": to}]);
    }
    Value::Array(operations)
}

fn collect_operations(from: &Value, to: &Value, path: &str, operations: &mut Vec<Value>) {
    match (from, to) {
        (from, to) if from == to => {}
        (Value::Object(old), Value::Object(new)) => {
            let below = |name: &str| {
                let name = name.replace('~', "~0").replace('/', "~1");
                format!("{path}/{name}")
            };
            for name in old.keys().filter(|name| !new.contains_key(*name)) {
                operations.push(json!({"op": "remove", "path": below(name)}));
            }
            for (name, new) in new {
                match old.get(name) {
                    Some(old) => collect_operations(old, new, &below(name), operations),
                    None => {
                        operations.push(json!({"op": "add", "path": below(name), "value": new}));
                    }
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (at, (old, new)) in old.iter().zip(new).enumerate() {
                collect_operations(old, new, &format!("{path}/{at}"), operations);
            }
        }
        _ => operations.push(json!({"op": "replace", "path": path, "value": to})),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::patch::json_patch;
    use crate::patch::tests::document;

    #[test]
    fn patch_contains_only_differences() {
        let from = json!({"spec": {"containers": [{"image": "web:1", "tty": true}]}, "a/b": 1});
        let to = json!({"spec": {"containers": [{"image": "web:2", "args": ["x"]}]}});
        let wanted = json!([
            {"op": "remove", "path": "/a~1b"},
            {"op": "remove", "path": "/spec/containers/0/tty"},
            {"op": "add", "path": "/spec/containers/0/args", "value": ["x"]},
            {"op": "replace", "path": "/spec/containers/0/image", "value": "web:2"},
        ]);
        assert_eq!(diff(&from, &to), wanted);
        assert_eq!(diff(&to, &to), json!([]));
    }

    proptest! {
        #[test]
        fn applying_the_diff_yields_the_target(from in document(), to in document()) {
            let mut target = from.clone();
            json_patch(&mut target, &diff(&from, &to)).unwrap();
            prop_assert_eq!(target, to);
        }
    }
}
