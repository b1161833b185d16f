//! Generic resources: one entry per named resource, and one for the count of a kind.

use serde::{Deserialize, Serialize};
use skep_proto::v1;

/// Generic resource, as a named or a counted one; exactly one of the fields is set.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Generic {
    #[serde(rename = "NamedResourceSpec")]
    named: Option<NamedResource>,
    #[serde(rename = "DiscreteResourceSpec")]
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
pub(super) fn to_docker_resources(resources: &[v1::GenericResource]) -> Vec<Generic> {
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
        let (kind, name, count) = match (entry.named, entry.discrete) {
            (Some(named), _) => (named.kind, Some(named.value), 0),
            (None, Some(discrete)) => (discrete.kind, None, discrete.value),
            (None, None) => continue,
        };
        if let Some(known) = kinds.iter_mut().find(|known| known.kind == kind) {
            known.names.extend(name);
            known.count = known.count.saturating_add(count);
        } else {
            let names = Vec::from_iter(name);
            kinds.push(v1::GenericResource { kind, count, names });
        }
    }
    kinds
}
