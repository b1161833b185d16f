//! Dependencies between services.

use std::collections::{BTreeMap, BTreeSet};

use skep_proto::Result;
use skep_proto::v1::{Condition, Dependency};

use crate::view::NodeView;

/// Compose's names of the dependency conditions.
const CONDITIONS: [(&str, Condition); 3] = [
    ("service_started", Condition::Started),
    ("service_healthy", Condition::Healthy),
    ("service_completed_successfully", Condition::Completed),
];

/// Converts the dependencies of a service.
pub fn convert_dependencies(stack: &str, view: &NodeView<'_>) -> Result<Vec<Dependency>> {
    let mut found = Vec::new();
    for (name, entry) in view.entries() {
        let condition = entry.get("condition").parse_with(|word| {
            let found = CONDITIONS.iter().find(|(w, _)| *w == word);
            found.map(|(_, c)| *c).ok_or_else(|| {
                let words: Vec<&str> = CONDITIONS.iter().map(|(w, _)| *w).collect();
                format!("{word:?} is not one of {}", words.join(", "))
            })
        })?;
        found.push(Dependency {
            service: format!("{stack}_{name}"),
            condition: condition.unwrap_or_default().into(),
            timeout_ns: 0,
        });
    }
    Ok(found)
}

/// Returns the services' names in dependency order (topological sort). Those in `owners` run in the
/// tasks of another service, which waits for what they wait for: only that one is returned.
pub fn sort_by_dependencies(
    services: &NodeView<'_>,
    owners: &BTreeMap<String, String>,
) -> Result<Vec<String>> {
    fn owning_service_name<'a>(owners: &'a BTreeMap<String, String>, name: &'a str) -> &'a str {
        owners.get(name).map_or(name, String::as_str)
    }
    let mut waits: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (name, service) in services.entries() {
        let own = owning_service_name(owners, name);
        let others = service.get("depends_on").entries().map(|(other, _)| other);
        let others =
            others.filter(|other| *other == name || owning_service_name(owners, other) != own);
        let others = others.map(|other| owning_service_name(owners, other));
        waits.entry(own).or_default().extend(others);
    }
    let mut order = Vec::new();
    while !waits.is_empty() {
        let ready: Vec<&str> = waits
            .iter()
            .filter(|(_, others)| others.iter().all(|o| !waits.contains_key(o)))
            .map(|(name, _)| *name)
            .collect();
        if ready.is_empty() {
            let names: Vec<&str> = waits.keys().copied().collect();
            let mut places = names.iter().map(|n| services.get(n).get("depends_on"));
            let place = places.find(NodeView::is_present);
            let message = format!("dependency cycle among services {}", names.join(", "));
            let mut error = place.as_ref().unwrap_or(services).error(message);
            if owners.values().any(|owner| waits.contains_key(&**owner)) {
                error = error.hint(
                    "a service also inherits the dependencies of containers that join it with \
                     network_mode: service:NAME",
                );
            }
            return Err(error);
        }
        for name in ready {
            waits.remove(name);
            order.push(name.to_owned());
        }
    }
    Ok(order)
}
