//! Rules for the start order of services (`depends_on`), including cycle detection.

use std::collections::BTreeSet;

use skep_proto::v1::{Condition, Dependency, ServiceSpec};
use skep_proto::{Error, Result};

use crate::state::{World, check};

/// Maximum dependencies of one service.
const DEPENDENCIES_MAX: usize = 50;

pub(super) fn validate(spec: &ServiceSpec) -> Result<()> {
    let all = &spec.depends_on;
    check::check_max_count("depends_on", "services", all.len(), DEPENDENCIES_MAX)?;
    for (i, dependency) in all.iter().enumerate() {
        let field = format!("depends_on[{i}]");
        check::check_dns_name(&format!("{field}.service"), &dependency.service)?;
        check::parse_enum::<Condition>(&format!("{field}.condition"), dependency.condition)?;
        check::check_duration(&format!("{field}.timeout_ns"), dependency.timeout_ns)?;
        let same = |d: &Dependency| d.service.eq_ignore_ascii_case(&dependency.service);
        if let Some(first) = all.iter().take(i).position(same) {
            return Err(check::conflict_error(
                &format!("{field}.service"),
                &format!("depends_on[{first}].service"),
                format!("names {}", dependency.service),
            ));
        }
        if dependency.service.eq_ignore_ascii_case(&spec.name) {
            return Err(cycle_error(&[&spec.name, &dependency.service]));
        }
    }
    Ok(())
}

pub(super) fn canonicalize(spec: &mut ServiceSpec) {
    spec.depends_on.sort_by(|a, b| a.service.cmp(&b.service));
}

/// Fails on a dependency cycle. Returns warnings about dependencies that do not exist yet.
///
/// # Errors
/// If following `depends_on` from `spec` leads back to it.
pub fn check_order(world: &World, spec: &ServiceSpec) -> Result<Vec<String>> {
    detect_cycle(world, spec)?;
    let names = spec.depends_on.iter().map(|d| &d.service);
    let missing = names.filter(|name| world.service_named(name).is_none());
    let own = &spec.name;
    let warning = |name: &String| {
        format!("service {name} does not exist yet: tasks of {own} will wait for it")
    };
    Ok(missing.map(warning).collect())
}

/// Depth-first search through the dependencies of `spec`, visiting each service once.
fn detect_cycle(world: &World, spec: &ServiceSpec) -> Result<()> {
    let mut path = vec![spec.name.as_str()];
    let mut seen = BTreeSet::new();
    let mut stack: Vec<(usize, &Dependency)> = spec.depends_on.iter().map(|d| (1, d)).collect();
    while let Some((depth, dependency)) = stack.pop() {
        let name = dependency.service.as_str();
        path.truncate(depth);
        path.push(name);
        if name.eq_ignore_ascii_case(&spec.name) {
            return Err(cycle_error(&path));
        }
        if seen.insert(name.to_lowercase())
            && let Some(next) = world.service_named(name).and_then(|s| s.spec.as_ref())
        {
            stack.extend(next.depends_on.iter().map(|d| (depth + 1, d)));
        }
    }
    Ok(())
}

fn cycle_error(path: &[&str]) -> Error {
    let first = path.first().copied().unwrap_or_default();
    let message = format!("dependency cycle between services: {}", path.join(" -> "));
    Error::invalid("depends_on", message)
        .on(format!("service {first}"))
        .hint("remove one of the dependencies, or none of these services can start")
}
