//! Strategic merge patches: as a merge patch, but lists of objects are merged by a key, such as the
//! containers of a pod by their names. Directives (`$patch` and others) delete, replace and order.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{PatchError, ensure_object, json_merge_patch, merge_key_value, string_set};
use crate::schema::{self, Cardinality, Field, Type};

const ORDER: &str = "$setElementOrder/";
const DELETE_ITEMS: &str = "$deleteFromPrimitiveList/";
/// Maximum changes with the same key in a list. Each goes through the whole lists within its item. Ports
/// of one number have a few, by their protocols.
const SAME_MAX: usize = 20;

/// Applies a strategic merge patch to an object of the schema's `message`.
pub fn strategic_merge(message: &str, target: &mut Value, patch: &Value) -> Result<(), PatchError> {
    let Value::Object(changes) = patch else {
        return Err(PatchError(
            "a strategic merge patch must be an object".to_owned(),
        ));
    };
    let Some(fields) = ensure_object(target) else {
        return Ok(());
    };
    match changes.get("$patch").and_then(Value::as_str) {
        Some("replace") => fields.clear(),
        Some("delete") => {
            fields.clear();
            return Ok(());
        }
        Some("merge") | None => {}
        Some(other) => return Err(PatchError(format!("$patch: unknown directive {other:?}"))),
    }
    if let Some(Value::Array(kept)) = changes.get("$retainKeys") {
        let kept: BTreeSet<&str> = kept.iter().filter_map(Value::as_str).collect();
        fields.retain(|name, _| kept.contains(name.as_str()));
    }
    for (name, change) in changes {
        if let Some(list) = name.strip_prefix(DELETE_ITEMS) {
            if let (Some(Value::Array(items)), Value::Array(gone)) = (fields.get_mut(list), change)
            {
                let gone = string_set(gone);
                items.retain(|item| !gone.contains(&item.to_string()));
            }
        } else if change.is_null() {
            fields.remove(name);
        } else if !name.starts_with('$') {
            let target = fields.entry(name).or_insert(Value::Null);
            merge_field(schema::find_field(message, name), name, target, change)?;
        }
    }
    for (name, order) in changes {
        if let (Some(list), Value::Array(order)) = (name.strip_prefix(ORDER), order)
            && let Some(field) = schema::find_field(message, list)
            && let Some(Value::Array(items)) = fields.get_mut(list)
        {
            apply_element_order(items, order, field.merge_key.unwrap_or_default());
        }
    }
    Ok(())
}

/// Applies the change of one field.
fn merge_field(
    field: Option<&'static Field>,
    name: &str,
    target: &mut Value,
    change: &Value,
) -> Result<(), PatchError> {
    match (field.map(|f| (f.shape, f.of, f.merge_key)), change) {
        (Some((Cardinality::One, Type::Message(inner), _)), Value::Object(_)) => {
            strategic_merge(inner, target, change)
        }
        (Some((Cardinality::List, Type::Message(inner), Some(key))), Value::Array(changes)) => {
            merge_items(inner, key, name, target, changes)
        }
        (Some((Cardinality::List, _, Some(_))), Value::Array(new)) => {
            let old = target.as_array_mut().map(std::mem::take);
            let mut all = old.unwrap_or_default();
            let mut known = string_set(&all);
            all.extend(new.iter().filter(|v| known.insert(v.to_string())).cloned());
            *target = Value::Array(all);
            Ok(())
        }
        _ => {
            json_merge_patch(target, change);
            Ok(())
        }
    }
}

/// The items of a list that have the same key.
#[derive(Debug, Default)]
struct MergeKeyGroup {
    places: Vec<usize>,
    /// Changes that had this key so far.
    changes: usize,
}

/// Merges the items of a list by their key.
fn merge_items(
    message: &str,
    key: &str,
    name: &str,
    target: &mut Value,
    changes: &[Value],
) -> Result<(), PatchError> {
    let old = target.as_array_mut().map(std::mem::take);
    let mut old = old.unwrap_or_default();
    let directive =
        |change: &Value| change.get("$patch").and_then(Value::as_str) == Some("replace");
    if changes.iter().any(directive) {
        old.clear();
    }
    let mut known: BTreeMap<String, MergeKeyGroup> = BTreeMap::new();
    for (place, item) in old.iter().enumerate() {
        let same = known.entry(merge_key_value(item, key)).or_default();
        same.places.push(place);
    }
    // A deleted item leaves a gap until the end, so that all others keep their places.
    let mut all: Vec<Option<Value>> = old.into_iter().map(Some).collect();
    for change in changes {
        let is_replaced = directive(change);
        if is_replaced && change.as_object().is_some_and(|fields| fields.len() == 1) {
            continue;
        }
        let value = change.get(key).filter(|value| !value.is_null());
        let value = value
            .ok_or_else(|| PatchError(format!("{name}: an item is missing its merge key {key}")))?;
        let same = known.entry(value.to_string()).or_default();
        same.changes += 1;
        if same.changes > SAME_MAX {
            return Err(PatchError(format!(
                "{name}: more than {SAME_MAX} items have the same {key} ({value})"
            )));
        }
        if change.get("$patch").and_then(Value::as_str) == Some("delete") {
            for place in same.places.drain(..) {
                if let Some(item) = all.get_mut(place) {
                    *item = None;
                }
            }
            continue;
        }
        let first = same.places.first();
        match first.and_then(|place| all.get_mut(*place)?.as_mut()) {
            Some(item) => strategic_merge(message, item, change)?,
            None => {
                let mut item = Value::Object(Map::new());
                strategic_merge(message, &mut item, change)?;
                same.places.push(all.len());
                all.push(Some(item));
            }
        }
    }
    *target = all.into_iter().flatten().collect();
    Ok(())
}

/// Sorts the items that `order` lists. Each other one stays behind the item that it followed.
fn apply_element_order(items: &mut Vec<Value>, order: &[Value], key: &str) {
    let id = |item: &Value| match key {
        "" => item.to_string(),
        key => merge_key_value(item, key),
    };
    // From the back, so that the first place counts if an item is listed twice.
    let ranks = order.iter().enumerate().rev();
    let ranks: BTreeMap<String, usize> = ranks.map(|(rank, item)| (id(item), rank)).collect();
    let mut last = None;
    let mut ranked: Vec<(Option<usize>, Value)> = std::mem::take(items)
        .into_iter()
        .map(|item| {
            last = ranks.get(&id(&item)).copied().or(last);
            (last, item)
        })
        .collect();
    // Stable, so that an item that is not listed stays behind its predecessor.
    ranked.sort_by_key(|(rank, _)| *rank);
    items.extend(ranked.into_iter().map(|(_, item)| item));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn patched(patch: &Value) -> Value {
        let mut target = json!({
            "metadata": {"finalizers": ["a", "b"]},
            "spec": {
                "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}},
                "template": {"spec": {"containers": [
                    {"name": "web", "image": "web:1", "args": ["a", "b"],
                     "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "2"}]},
                    {"name": "log", "image": "log:1"},
                ]}},
            },
        });
        strategic_merge("Deployment", &mut target, patch).unwrap();
        target
    }

    fn containers(patch: Value) -> Value {
        let patch = json!({"spec": {"template": {"spec": patch}}});
        patched(&patch)["spec"]["template"]["spec"]["containers"].clone()
    }

    #[test]
    fn containers_are_merged_by_name_and_arguments_are_replaced() {
        let got = containers(json!({
            "$setElementOrder/containers": [{"name": "log"}, {"name": "web"}],
            "containers": [{"name": "web", "image": "web:2", "args": ["c"],
                "env": [{"name": "A", "$patch": "delete"}, {"name": "C", "value": "3"}]}],
        }));
        let env = json!([{"name": "B", "value": "2"}, {"name": "C", "value": "3"}]);
        assert_eq!(
            got,
            json!([
                {"name": "log", "image": "log:1"},
                {"name": "web", "image": "web:2", "args": ["c"], "env": env},
            ])
        );
    }

    #[test]
    fn directives_replace_and_retain() {
        let got = containers(json!({"containers": [{"$patch": "replace"}, {"name": "new"}]}));
        assert_eq!(got, json!([{"name": "new"}]));
        let got = patched(&json!({
            "metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "finalizers": ["c", "b"]},
            "spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}},
        }));
        assert_eq!(got["metadata"]["finalizers"], json!(["b", "c"]));
        assert_eq!(got["spec"]["strategy"], json!({"type": "Recreate"}));
    }

    #[test]
    fn items_are_found_after_others_have_been_deleted_and_added() {
        let got = containers(json!({"containers": [
            {"name": "web", "$patch": "delete"},
            {"name": "log", "image": "log:2"},
            {"name": "new", "image": "new:1"},
            {"name": "web", "image": "web:3"},
            {"name": "new", "image": "new:2"},
            {"name": "none", "$patch": "delete"},
        ]}));
        let image = |name: &str, image: &str| json!({"name": name, "image": image});
        let wanted = [("log", "log:2"), ("new", "new:2"), ("web", "web:3")];
        assert_eq!(got, json!(wanted.map(|(name, text)| image(name, text))));
    }

    #[test]
    fn duplicate_keys_update_the_first_and_delete_both() {
        let ports = |change: Value| {
            let both = json!([{"port": 53, "protocol": "TCP"}, {"port": 53, "protocol": "UDP"}]);
            let mut target = json!({"spec": {"ports": both}});
            let patch = json!({"spec": {"ports": [change]}});
            strategic_merge("Service", &mut target, &patch).unwrap();
            target["spec"]["ports"].clone()
        };
        assert_eq!(
            ports(json!({"port": 53, "name": "dns"})),
            json!([{"port": 53, "protocol": "TCP", "name": "dns"}, {"port": 53, "protocol": "UDP"}])
        );
        assert_eq!(ports(json!({"port": 53, "$patch": "delete"})), json!([]));
    }

    #[test]
    fn changes_per_item_are_limited() {
        let patch = |changes| json!({"spec": {"ports": vec![json!({"port": 53}); changes]}});
        let patched = |changes| strategic_merge("Service", &mut json!({}), &patch(changes));
        assert_eq!(patched(SAME_MAX), Ok(()));
        let refused = patched(SAME_MAX + 1).unwrap_err();
        assert!(refused.0.contains("the same port (53)"), "{refused}");
    }

    #[test]
    fn listed_items_are_sorted_and_others_follow_their_predecessors() {
        let mut items: Vec<Value> = ["x", "b", "y", "a"]
            .map(|name| json!({"name": name}))
            .into();
        let order = ["a", "b", "a", "none"].map(|name| json!({"name": name}));
        apply_element_order(&mut items, &order, "name");
        let names: Vec<&Value> = items.iter().map(|item| &item["name"]).collect();
        assert_eq!(names, ["x", "a", "b", "y"]);
        let mut items = vec![json!(1), json!(2), json!(3)];
        apply_element_order(&mut items, &[json!(3), json!(1)], "");
        assert_eq!(items, [3, 1, 2]);
    }

    #[test]
    fn an_item_without_its_key_is_refused() {
        let mut target = json!({});
        let patch = json!({"spec": {"ports": [{"name": "http"}]}});
        let refused = strategic_merge("Service", &mut target, &patch).unwrap_err();
        assert!(
            refused.0.contains("missing its merge key port"),
            "{refused}"
        );
    }

    proptest! {
        #[test]
        fn a_patch_with_a_whole_object_gives_that_object(
            names in prop::collection::btree_set("[a-c]", 0..3), image in "[a-z]{1,3}",
        ) {
            let list: Vec<Value> =
                names.iter().map(|name| json!({"name": name, "image": image})).collect();
            let whole = json!({"spec": {"template": {"spec": {"containers": list}}}});
            let mut target = json!({});
            strategic_merge("Deployment", &mut target, &whole).unwrap();
            prop_assert_eq!(&target, &whole);
            strategic_merge("Deployment", &mut target, &whole).unwrap();
            prop_assert_eq!(target, whole);
        }
    }
}
