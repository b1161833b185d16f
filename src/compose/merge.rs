//! Merges an override into a base file, both in long form: mappings by key, lists by appending and
//! replacing items of the same identity, commands and health checks as a whole.

use std::collections::BTreeMap;

use super::schema::{MergeKeyFn, ValueSchema};
use super::tree::{Map, MergeMode, Node, Value};

/// Shape of a value in `KEY=value` pairs, which an override replaces even if its own is null.
const VALUE: ValueSchema = ValueSchema::Whole(&ValueSchema::Text);

/// Merges the override `over` into `base`. The result keeps the override's `!reset` and `!override`
/// tags, because they also apply to whatever lies below `base`; [`strip_merge_tags`] removes them.
pub fn merge(base: Node, over: Node, shape: &ValueSchema) -> Node {
    merge_values(strip_merge_tags(base), over, shape)
}

fn merge_values(base: Node, over: Node, shape: &ValueSchema) -> Node {
    match shape {
        _ if over.over != MergeMode::Merge => return over,
        ValueSchema::Whole(ValueSchema::List(item, Some(identity))) => {
            return replace_list_merging_matches(base, over, item, *identity);
        }
        // A null command in the override restores the image's command.
        ValueSchema::Whole(_) | ValueSchema::Command => return over,
        _ if over.is_null() => return base,
        ValueSchema::Short(_, inner) => return merge_values(base, over, inner),
        // Only nodes of the same kind are merged, so the override's kind selects the shape for both.
        ValueSchema::Either(a, b) => {
            let inner = if over.is_collection() { b } else { a };
            return merge_values(base, over, inner);
        }
        _ => {}
    }
    match (base.value, over.value) {
        (Value::Map(mut entries), Value::Map(new)) => {
            // Discards the old driver's options, because they do not apply to the new one.
            if let (Some(old), Some(new)) = (entries.get("driver"), new.get("driver"))
                && new.over != MergeMode::Remove
                && !new.is_null()
                && old.value != new.value
            {
                entries.remove("options");
            }
            for (key, entry) in new {
                let of_key = match shape {
                    ValueSchema::Keys(_) => shape.schema_for_key(&key).unwrap_or(&ValueSchema::Any),
                    ValueSchema::Names(shape) | ValueSchema::NamesOrList(shape) => shape,
                    ValueSchema::Pairs => &VALUE,
                    _ => &ValueSchema::Any,
                };
                let merged = match entries.remove(&key) {
                    Some(old) => merge_values(old, entry, of_key),
                    None => entry,
                };
                entries.insert(key, merged);
            }
            Node::new(Value::Map(entries), &over.at)
        }
        (Value::Seq(mut items), Value::Seq(new)) => {
            let identity = match shape {
                ValueSchema::List(_, identity) | ValueSchema::OneOrList(_, identity) => *identity,
                _ => None,
            };
            // Only `KEY=value` items that were written as a mapping have tags.
            for tagged in new.iter().filter(|item| item.over != MergeMode::Merge) {
                items.retain(|item| assignment_key(item) != assignment_key(tagged));
            }
            for item in new {
                if identity.is_some() || !items.contains(&item) {
                    items.push(item);
                }
            }
            Node::new(Value::Seq(deduplicate(items, identity)), &over.at)
        }
        (_, value) => Node::new(value, &over.at),
    }
}

fn assignment_key(item: &Node) -> Option<&str> {
    item.as_scalar()?.split('=').next()
}

/// Returns the override's list, with each item merged into the base's item of the same identity.
fn replace_list_merging_matches(
    base: Node,
    over: Node,
    shape: &ValueSchema,
    identity: MergeKeyFn,
) -> Node {
    let Value::Seq(new) = over.value else {
        return base;
    };
    let old = base.as_seq().unwrap_or_default();
    let items = new.into_iter().map(|item| {
        let same = old.iter().find(|old| identity(old) == identity(&item));
        match same {
            Some(old) => merge_values(old.clone(), item, shape),
            None => item,
        }
    });
    Node::new(Value::Seq(items.collect()), &over.at)
}

/// Deduplicates items by identity; the last one wins, in the first one's position.
pub fn deduplicate<T>(items: Vec<T>, identity: Option<MergeKeyFn<T>>) -> Vec<T> {
    let Some(identity) = identity else {
        return items;
    };
    let mut kept: Vec<T> = Vec::with_capacity(items.len());
    let mut places: BTreeMap<String, usize> = BTreeMap::new();
    for item in items {
        let id = identity(&item);
        let place = id.as_ref().and_then(|id| places.get(id));
        match place.and_then(|place| kept.get_mut(*place)) {
            Some(place) => *place = item,
            None => {
                places.extend(id.map(|id| (id, kept.len())));
                kept.push(item);
            }
        }
    }
    kept
}

/// Removes the `!reset` nodes, and the tags of all others.
pub fn strip_merge_tags(node: Node) -> Node {
    let keep = |node: Node| (node.over != MergeMode::Remove).then(|| strip_merge_tags(node));
    let value = match node.value {
        Value::Map(entries) => {
            let entries = entries.into_iter();
            let entries = entries.filter_map(|(key, entry)| Some((key, keep(entry)?)));
            Value::Map(entries.collect::<Map>())
        }
        Value::Seq(items) => Value::Seq(items.into_iter().filter_map(keep).collect()),
        value => value,
    };
    Node::new(value, &node.at)
}
