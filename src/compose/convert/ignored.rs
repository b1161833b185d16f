//! Warnings about ignored keys: one for each key, with all services or sections that use it.

use std::collections::{BTreeMap, BTreeSet};

use super::OF_THE_ENGINE;
use super::companion::service_from_network_mode;
use crate::schema::{self, ValueSchema};
use crate::tree::{Node, Value, join_path};
use crate::view::NodeView;

/// Ignored keys, each with the reason and the names of the services or sections that use it.
type IgnoredKeys<'a> = BTreeMap<String, (&'static str, BTreeSet<&'a str>)>;

/// Returns one warning for each ignored key.
pub fn ignored_key_warnings(root: &NodeView<'_>) -> Vec<String> {
    let mut found = IgnoredKeys::new();
    for key in schema::FILE.keys() {
        let section = root.get(key.name);
        let Some(node) = section.node() else {
            continue;
        };
        match (key.ignored, key.shape) {
            (Some(why), _) => record_ignored_key(&mut found, key.name, why, "the file"),
            (None, ValueSchema::Names(shape)) => {
                let entries = node.as_map().into_iter().flatten();
                for (name, entry) in entries {
                    // Keys of a service are shown without a prefix.
                    let path = match key.name {
                        "services" => "",
                        section => section,
                    };
                    collect_ignored_keys(&mut found, entry, shape, path, name);
                }
            }
            _ => {}
        }
    }
    let mut warnings: Vec<String> = found
        .into_iter()
        .map(|(key, (why, who))| {
            let who: Vec<&str> = who.into_iter().collect();
            format!("{key} is ignored ({}): {why}", who.join(", "))
        })
        .collect();
    let services = root.get("services");
    let both: Vec<&str> = services
        .entries()
        .filter(|(_, s)| {
            s.get("restart").is_present() && s.get("deploy").get("restart_policy").is_present()
        })
        .map(|(name, _)| name)
        .collect();
    if !both.is_empty() {
        warnings.push(format!(
            "restart is ignored ({}): deploy.restart_policy takes precedence",
            both.join(", ")
        ));
    }
    let unsupported = services.entries().filter(|(_, service)| {
        let mode = service.get("network_mode").as_str();
        mode.is_some_and(|mode| !OF_THE_ENGINE.contains(&mode))
            && service_from_network_mode(service).is_none()
    });
    let unsupported: Vec<&str> = unsupported.map(|(name, _)| name).collect();
    if !unsupported.is_empty() {
        warnings.push(format!(
            "network_mode is ignored ({}): each task has its own namespaces, so only host, bridge, \
             none and service:NAME are supported",
            unsupported.join(", ")
        ));
    }
    warnings
}

fn record_ignored_key<'a>(found: &mut IgnoredKeys<'a>, key: &str, why: &'static str, who: &'a str) {
    let (_, users) = found.entry(key.into()).or_insert((why, BTreeSet::new()));
    users.insert(who);
}

fn collect_ignored_keys<'a>(
    found: &mut IgnoredKeys<'a>,
    node: &Node,
    shape: &ValueSchema,
    path: &str,
    who: &'a str,
) {
    match (&node.value, shape) {
        (_, ValueSchema::Short(_, inner) | ValueSchema::Whole(inner)) => {
            collect_ignored_keys(found, node, inner, path, who)
        }
        (Value::Map(entries), ValueSchema::Keys(keys)) => {
            for (name, entry) in entries {
                let Some(key) = keys.iter().find(|k| k.name == name) else {
                    continue;
                };
                let path = join_path(path, name);
                match key.ignored {
                    Some(why) if !entry.is_null() => record_ignored_key(found, &path, why, who),
                    Some(_) => {}
                    None => collect_ignored_keys(found, entry, key.shape, &path, who),
                }
            }
        }
        (Value::Map(entries), ValueSchema::Names(inner) | ValueSchema::NamesOrList(inner)) => {
            for entry in entries.values() {
                collect_ignored_keys(found, entry, inner, path, who);
            }
        }
        (Value::Seq(items), ValueSchema::List(inner, _) | ValueSchema::OneOrList(inner, _)) => {
            for item in items {
                collect_ignored_keys(found, item, inner, path, who);
            }
        }
        _ => {}
    }
}
