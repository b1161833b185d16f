//! Completes a project once all of its files are merged: a default that was filled in earlier would
//! override the value of an earlier file.

use super::canonical::ValuePosition;
use super::tree::{Map, Node, Value};

/// Fills in the defaults of a merged project, whose folder is that of `root`.
pub fn fill_defaults(tree: &mut Node, root: &ValuePosition<'_>) {
    for service in tree.values_mut("services") {
        let at = service.at.clone();
        if let Some(build) = service.get_map_mut("build") {
            let context = Node::new_string(root.absolute_path("."), &at);
            set_default(build, "context", context);
        }
        for dependency in service.values_mut("depends_on") {
            let at = dependency.at.clone();
            if dependency.is_null() {
                dependency.value = Value::Map(Map::new());
            }
            if let Some(keys) = dependency.as_map_mut() {
                set_default(keys, "condition", Node::new_string("service_started", &at));
                set_default(keys, "required", Node::from_plain_scalar(true, &at));
            }
        }
    }
    // The device of a volume that binds a folder is a path like any other.
    for volume in tree.values_mut("volumes") {
        if volume.get_text("driver") == Some("local")
            && let Some(options) = volume.get_map_mut("driver_opts")
            && options.get("o").and_then(Node::as_scalar) == Some("bind")
            && let Some(device) = options.get_mut("device")
            && let Some(path) = device.as_scalar()
        {
            device.value = Value::Text(root.absolute_path(path));
        }
    }
}

fn set_default(keys: &mut Map, key: &str, default: Node) {
    if keys.get(key).is_none_or(Node::is_null) {
        keys.insert(key.to_owned(), default);
    }
}
