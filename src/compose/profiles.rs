//! Selects the services of the active profiles.

use std::collections::BTreeSet;

use skep_proto::Result;
use skep_proto::suggest;

use super::tree::{Node, error_at, join_path};

/// Removes inactive services, and the secrets and configs that only those use.
pub fn remove_inactive_services(tree: &mut Node, profiles: &BTreeSet<String>) -> Result<()> {
    let all = profiles.contains("*");
    let mut gone: Vec<Node> = Vec::new();
    if let Some(services) = tree.get_map_mut("services") {
        let is_active = |service: &Node| {
            let wanted: Vec<&str> = service.get_string_list("profiles").collect();
            all || wanted.is_empty() || wanted.iter().any(|p| profiles.contains(*p))
        };
        let inactive = services.extract_if(.., |_, service| !is_active(service));
        gone.extend(inactive.map(|(_, service)| service));
        let here: BTreeSet<String> = services.keys().cloned().collect();
        for (name, service) in services.iter_mut() {
            check_dependencies(name, service, &here)?;
        }
    }
    for section in ["secrets", "configs"] {
        let used = |services: &mut dyn Iterator<Item = &Node>| -> BTreeSet<String> {
            let items = services.filter_map(|s| s.get(section)?.as_seq());
            let sources = items.flatten().filter_map(|i| i.get_text("source"));
            sources.map(str::to_owned).collect()
        };
        let by_gone = used(&mut gone.iter());
        let services = tree.get("services").and_then(Node::as_map);
        let by_active = used(&mut services.into_iter().flatten().map(|(_, s)| s));
        if let Some(entries) = tree.get_map_mut(section) {
            entries.retain(|name, _| !by_gone.contains(name) || by_active.contains(name));
        }
    }
    Ok(())
}

/// Checks that dependencies are active, and drops optional ones that are not.
fn check_dependencies(name: &str, service: &mut Node, here: &BTreeSet<String>) -> Result<()> {
    let Some(depends_on) = service.get_map_mut("depends_on") else {
        return Ok(());
    };
    for (other, node) in depends_on.iter() {
        if !here.contains(other) && node.get_text("required") != Some("false") {
            let known: Vec<&str> = here.iter().map(String::as_str).collect();
            let path = join_path(&join_path("services", name), "depends_on");
            let message = suggest::unknown_name_message("service", other, &known);
            return Err(error_at(&node.at, &path, message)
                .hint("a service in a profile is only available when that profile is active"));
        }
    }
    depends_on.retain(|other, _| here.contains(other));
    Ok(())
}
