//! Generic resources: one entry per named resource, and one for the count of a kind.

use serde::{Deserialize, Serialize};
use skep_proto::v1;

/// Generic resource, as a named or a counted one; exactly one of the fields is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Generic {
    #[serde(rename = "NamedResourceSpec", skip_serializing_if = "Option::is_none")]
    named: Option<NamedResource>,
    #[serde(
        rename = "DiscreteResourceSpec",
        skip_serializing_if = "Option::is_none"
    )]
    discrete: Option<DiscreteResource>,
}

#[serde_with::apply(_ => #[serde(skip_serializing_if = "super::is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct NamedResource {
    kind: String,
    value: String,
}

#[serde_with::apply(_ => #[serde(skip_serializing_if = "super::is_default")])]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DiscreteResource {
    kind: String,
    value: i64,
}

/// Converts resources to Docker's entries.
pub(super) fn to_entries(resources: &[v1::GenericResource]) -> Vec<Generic> {
    let mut all = Vec::new();
    for resource in resources {
        let kind = || resource.kind.clone();
        if resource.names.is_empty() || resource.count != 0 {
            all.push(Generic {
                discrete: Some(DiscreteResource {
                    kind: kind(),
                    value: resource.count,
                }),
                named: None,
            });
        }
        all.extend(resource.names.iter().map(|name| Generic {
            named: Some(NamedResource {
                kind: kind(),
                value: name.clone(),
            }),
            discrete: None,
        }));
    }
    all
}

/// Groups entries by kind, in order of first appearance.
pub(super) fn group_by_kind(entries: Vec<Generic>) -> Vec<v1::GenericResource> {
    let mut kinds: Vec<v1::GenericResource> = Vec::new();
    for entry in entries {
        let kind = match (&entry.named, &entry.discrete) {
            (Some(named), _) => named.kind.clone(),
            (None, Some(discrete)) => discrete.kind.clone(),
            (None, None) => continue,
        };
        let at = kinds.iter().position(|known| known.kind == kind);
        let at = at.unwrap_or_else(|| {
            kinds.push(v1::GenericResource {
                kind,
                ..v1::GenericResource::default()
            });
            kinds.len() - 1
        });
        let Some(resource) = kinds.get_mut(at) else {
            continue;
        };
        match (entry.named, entry.discrete) {
            (Some(named), _) => resource.names.push(named.value),
            (None, Some(discrete)) => {
                resource.count = resource.count.saturating_add(discrete.value);
            }
            (None, None) => {}
        }
    }
    kinds
}
