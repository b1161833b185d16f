//! Server-side apply: merges what a manager wants into the object, and removes what the same manager
//! wanted before and does not want now.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{PatchError, merge_key_value, strategic_merge, string_set};
use crate::schema::{self, Cardinality, Field, Type};

/// Applies `wanted`, the whole of a manager's wishes, to an object of the schema's `message`.
/// `before` is what the same manager applied last; null if it never did.
pub fn server_side_apply(
    message: &str,
    target: &mut Value,
    before: &Value,
    wanted: &Value,
) -> Result<(), PatchError> {
    remove_dropped_fields(message, target, before, wanted);
    strategic_merge(message, target, wanted)
}

/// Removes the fields of `before` that are not in `wanted`.
fn remove_dropped_fields(message: &str, target: &mut Value, before: &Value, wanted: &Value) {
    let (Value::Object(fields), Value::Object(before)) = (target, before) else {
        return;
    };
    for (name, old) in before {
        let Some(new) = wanted.get(name).filter(|new| !new.is_null()) else {
            fields.remove(name);
            continue;
        };
        let Some(target) = fields.get_mut(name) else {
            continue;
        };
        match schema::find_field(message, name).map(|f: &Field| (f.shape, f.of, f.merge_key)) {
            Some((Cardinality::One, Type::Message(inner), _)) => {
                remove_dropped_fields(inner, target, old, new)
            }
            Some((Cardinality::Map, ..)) => remove_dropped_fields("", target, old, new),
            Some((Cardinality::List, Type::Message(inner), Some(key))) => {
                remove_dropped_items(inner, key, target, old, new);
            }
            Some((Cardinality::List, _, Some(_))) => {
                if let (Value::Array(items), Value::Array(old), Value::Array(new)) =
                    (target, old, new)
                {
                    let (old, new) = (string_set(old), string_set(new));
                    items.retain(|item| {
                        let item = item.to_string();
                        !old.contains(&item) || new.contains(&item)
                    });
                }
            }
            // Replaced as a whole by the merge.
            _ => {}
        }
    }
}

fn remove_dropped_items(message: &str, key: &str, target: &mut Value, old: &Value, new: &Value) {
    let (Value::Array(items), Value::Array(old), Value::Array(new)) = (target, old, new) else {
        return;
    };
    let (mut old, new) = (index_by_key(old, key), index_by_key(new, key));
    items.retain_mut(|item| {
        let id = merge_key_value(item, key);
        let Some(before) = old.get(&id) else {
            return true;
        };
        let Some(after) = new.get(&id) else {
            return false;
        };
        remove_dropped_fields(message, item, before, after);
        // A merge changes only the first item of a key. Others are not the manager's.
        old.remove(&id);
        true
    });
}

/// Returns the first item of each key.
fn index_by_key<'a>(items: &'a [Value], key: &str) -> BTreeMap<String, &'a Value> {
    let items = items.iter().rev();
    items
        .map(|item| (merge_key_value(item, key), item))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    /// Returns what a manager may want: labels, and containers with arguments.
    fn wishes() -> impl Strategy<Value = Value> {
        let labels = prop::collection::btree_map("[a-c]", "[a-c]", 0..3);
        let containers = prop::collection::btree_map("[a-c]", "[a-c]", 0..3);
        (labels, containers).prop_map(|(labels, containers)| {
            let containers = containers.iter();
            let containers: Vec<Value> = containers
                .map(|(name, word)| json!({"name": name, "args": [word]}))
                .collect();
            json!({
                "metadata": {"labels": labels},
                "spec": {"template": {"spec": {"containers": containers}}},
            })
        })
    }

    proptest! {
        #[test]
        fn nothing_is_left_of_an_earlier_apply(first in wishes(), second in wishes()) {
            let others = json!({
                "metadata": {"labels": {"other": "1"}},
                "spec": {"template": {"spec": {"containers": [{"name": "other"}]}}},
            });
            let mut straight = others.clone();
            server_side_apply("Deployment", &mut straight, &Value::Null, &second).unwrap();
            let mut around = others;
            server_side_apply("Deployment", &mut around, &Value::Null, &first).unwrap();
            server_side_apply("Deployment", &mut around, &first, &second).unwrap();
            // Items that were there before keep their places.
            for object in [&mut straight, &mut around] {
                let list = object.pointer_mut("/spec/template/spec/containers").unwrap();
                let list = list.as_array_mut().unwrap();
                list.sort_by_key(|item| item["name"].to_string());
            }
            prop_assert_eq!(around, straight);
        }
    }

    #[test]
    fn apply_removes_only_fields_the_manager_dropped() {
        let spec = |container: Value| json!({"template": {"spec": {"containers": [container]}}});
        let before = json!({
            "metadata": {"labels": {"a": "1", "b": "1"}},
            "spec": spec(json!({"name": "web", "image": "web:1", "command": ["x"],
                "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "1"}]})),
        });
        let mut live = before.clone();
        live["spec"]["replicas"] = json!(3);
        live["metadata"]["labels"]["other"] = json!("2");
        let env = live
            .pointer_mut("/spec/template/spec/containers/0/env")
            .unwrap();
        env.as_array_mut()
            .unwrap()
            .push(json!({"name": "C", "value": "2"}));
        let wanted = json!({
            "metadata": {"labels": {"a": "2"}},
            "spec": spec(json!({"name": "web", "image": "web:2",
                "env": [{"name": "B", "value": "1"}]})),
        });
        server_side_apply("Deployment", &mut live, &before, &wanted).unwrap();
        let env = json!([{"name": "B", "value": "1"}, {"name": "C", "value": "2"}]);
        let mut whole = spec(json!({"name": "web", "image": "web:2", "env": env}));
        whole["replicas"] = json!(3);
        let labels = json!({"a": "2", "other": "2"});
        assert_eq!(live, json!({"metadata": {"labels": labels}, "spec": whole}));
    }

    #[test]
    fn manager_owns_the_first_of_duplicate_keys() {
        let port = |protocol: &str| json!({"port": 53, "name": "dns", "protocol": protocol});
        let spec = |ports: &[Value]| json!({"spec": {"ports": ports}});
        let both = [port("TCP"), port("UDP")];
        let before = spec(&[json!({"port": 53, "name": "dns"})]);
        let mut live = spec(&both);
        let wanted = spec(&[json!({"port": 53})]);
        server_side_apply("Service", &mut live, &before, &wanted).unwrap();
        let first = json!({"port": 53, "protocol": "TCP"});
        assert_eq!(live, spec(&[first, port("UDP")]));

        let mut live = spec(&both);
        let wanted = spec(&[json!({"port": 80})]);
        server_side_apply("Service", &mut live, &before, &wanted).unwrap();
        assert_eq!(live, wanted);
    }

    #[test]
    fn the_first_apply_only_merges() {
        let mut live = json!({"spec": {"replicas": 1}});
        let wanted = json!({"spec": {"paused": true}});
        server_side_apply("Deployment", &mut live, &Value::Null, &wanted).unwrap();
        assert_eq!(live, json!({"spec": {"replicas": 1, "paused": true}}));
    }
}
