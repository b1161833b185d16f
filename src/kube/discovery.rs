//! Discovery documents: which groups and resources there are. Clients find short names, categories
//! and subresources in them.

use serde_json::{Value, json};

pub use crate::compat::discovery::*;
use crate::json::set_field;
use crate::kinds::{self, KINDS, Kind};

/// Returns the document at `/api`.
pub fn api_versions() -> Value {
    json!({"kind": "APIVersions", "versions": ["v1"]})
}

/// Returns the document at `/apis`.
pub fn api_group_list() -> Value {
    let all = kinds::served_group_versions().into_iter();
    let named = all.filter(|(group, _)| !group.is_empty());
    let groups = named.map(|(name, version)| api_group_entry(name, version));
    let groups: Vec<Value> = groups.collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

fn api_group_entry(name: &str, version: &str) -> Value {
    let version = json!({"groupVersion": format!("{name}/{version}"), "version": version});
    json!({"name": name, "versions": [version], "preferredVersion": version})
}

/// Returns the document at `/apis/GROUP`; `None` if the group is not served.
pub fn api_group(name: &str) -> Option<Value> {
    let (name, version) = kinds::served_group_versions()
        .into_iter()
        .find(|(group, _)| *group == name)?;
    let mut document = api_group_entry(name, version);
    set_field(&mut document, "kind", "APIGroup");
    set_field(&mut document, "apiVersion", "v1");
    Some(document)
}

/// Returns the resources of a group version; `None` if it is not served.
pub fn api_resource_list(group: &str, version: &str) -> Option<Value> {
    let of_group = KINDS
        .iter()
        .filter(|k| (k.group, k.version) == (group, version));
    let resources: Vec<Value> = of_group.flat_map(resource_entries).collect();
    (!resources.is_empty()).then(|| {
        json!({
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": kinds::group_version(group, version),
            "resources": resources,
        })
    })
}

/// Returns the entries of a resource and its subresources.
fn resource_entries(kind: &Kind) -> Vec<Value> {
    let categories: &[&str] = if kind.is_in_all { &["all"] } else { &[] };
    let whole = json!({
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.is_namespaced,
        "kind": kind.kind,
        "verbs": kind.verbs,
        "shortNames": kind.short,
        "categories": categories,
    });
    let parts = kind.parts.iter().map(|part| {
        json!({
            "name": format!("{}/{}", kind.plural, part.name),
            "singularName": "",
            "namespaced": kind.is_namespaced,
            "group": part.group,
            "version": part.version,
            "kind": part.kind,
            "verbs": part.verbs,
        })
    });
    std::iter::once(whole).chain(parts).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_group_that_is_listed_has_resources() {
        assert!(api_resource_list("", "v1").is_some());
        for group in api_group_list()["groups"].as_array().unwrap() {
            let version = group["versions"][0]["version"].as_str().unwrap();
            let name = group["name"].as_str().unwrap();
            assert!(api_resource_list(name, version).is_some(), "{group}");
            assert_eq!(api_group(name).unwrap()["kind"], "APIGroup");
        }
        assert_eq!(
            (api_resource_list("apps", "v2"), api_group("x")),
            (None, None)
        );
    }

    #[test]
    fn subresources_follow_their_resource() {
        let apps = api_resource_list("apps", "v1").unwrap();
        let names: Vec<&str> = apps["resources"]
            .as_array()
            .unwrap()
            .iter()
            .map(|r| r["name"].as_str().unwrap())
            .collect();
        assert_eq!(names[..2], ["deployments", "deployments/scale"]);
        assert_eq!(apps["resources"][0]["categories"], json!(["all"]));
    }
}
