//! Human-readable node details, in Docker's layout.

use std::collections::BTreeMap;
use std::fmt::Write;

use skep_proto::human;
use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::Node;

use super::drain::RemainingTask;
use crate::cli::rows::capitalize;
use crate::cli::values::{build_text, write_if_set, write_section};

/// Returns the details of one node; `left` are the tasks still on it although it is drained.
pub fn format_node(node: &Node, left: &[RemainingTask]) -> String {
    build_text(|text| write_node(text, node, left))
}

fn write_node(text: &mut String, node: &Node, left: &[RemainingTask]) -> std::fmt::Result {
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let description = node.description.clone().unwrap_or_default();
    writeln!(text, "ID:\t\t\t{}", node.id())?;
    write_if_set(text, "Name:\t\t\t", &spec.name)?;
    let label = |(key, value): (&String, &String)| format!(" - {key}={value}");
    write_section(text, "Labels:", spec.labels.iter().map(label))?;
    writeln!(text, "Hostname:              \t{}", description.hostname)?;
    let joined = human::utc(node.meta().created_at_ns);
    writeln!(text, "Joined at:             \t{joined}")?;
    writeln!(text, "Status:")?;
    writeln!(text, " State:\t\t\t{}", capitalize(node.state().word()))?;
    write_if_set(text, " Message:              \t", &status.message)?;
    let availability = capitalize(node.availability().word());
    writeln!(text, " Availability:         \t{availability}")?;
    let left = left.iter().map(|t| format!("  - {} {}", t.name, t.why));
    write_section(text, " Not drained yet:", left)?;
    writeln!(text, " Address:\t\t{}", status.addr)?;
    if let Some(manager) = &node.manager {
        writeln!(text, "Manager Status:")?;
        writeln!(text, " Address:\t\t{}", manager.addr)?;
        let reachability = capitalize(manager.reachability().word());
        writeln!(text, " Raft Status:\t\t{reachability}")?;
        write_if_set(text, " Problem:\t\t", &manager.problem)?;
        let leader = if manager.leader { "Yes" } else { "No" };
        writeln!(text, " Leader:\t\t{leader}")?;
    }
    let platform = description.platform.unwrap_or_default();
    writeln!(text, "Platform:")?;
    writeln!(text, " Operating System:\t{}", platform.os)?;
    writeln!(text, " Architecture:\t\t{}", platform.architecture)?;
    let resources = description.resources.unwrap_or_default();
    writeln!(text, "Resources:")?;
    writeln!(text, " CPUs:\t\t\t{}", human::cpus(resources.nano_cpus))?;
    writeln!(text, " Memory:\t\t{}", human::bytes(resources.memory_bytes))?;
    if !description.generic.is_empty() {
        let generic = human::format_generic_resources(&description.generic);
        writeln!(text, " Generic Resources:\t{generic}")?;
    }
    let allow = spec.allow.unwrap_or_default();
    let words = [
        (allow.privileged, "privileged"),
        (allow.devices, "devices"),
        (allow.gpus, "gpus"),
    ];
    let words: Vec<&str> = words.into_iter().filter(|w| w.0).map(|w| w.1).collect();
    write_if_set(text, "Allows:\t\t\t", &words.join(", "))?;
    let engine = description.engine.unwrap_or_default();
    let mut plugins: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for plugin in &engine.plugins {
        let names = plugins.entry(plugin.r#type.as_str()).or_default();
        names.push(plugin.name.as_str());
    }
    let plugins = plugins.into_iter().map(|(kind, mut names)| {
        names.sort_unstable();
        format!(" {kind}:\t\t{}", names.join(", "))
    });
    write_section(text, "Plugins:", plugins)?;
    writeln!(text, "Engine Version:\t\t{}", engine.version)?;
    write_if_set(text, "Engine Error:\t\t", &engine.error)?;
    write_section(text, "Engine Labels:", engine.labels.iter().map(label))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::rows::tests::node as example;

    #[test]
    fn the_blocks_are_dockers() {
        insta::assert_snapshot!(format_node(&example("n1", "alpha", Some(true)), &[]), @r#"
        ID:			n1
        Labels:
         - zone=eu
        Hostname:              	alpha
        Joined at:             	2026-01-02 03:04:05 +0000 utc
        Status:
         State:			Ready
         Availability:         	Active
         Address:		10.0.0.1
        Manager Status:
         Address:		10.0.0.1:2377
         Raft Status:		Reachable
         Leader:		Yes
        Platform:
         Operating System:	linux
         Architecture:		x86_64
        Resources:
         CPUs:			4
         Memory:		8GiB
        Plugins:
         Log:		json-file, local
        Engine Version:		28.2.2
        "#);
    }
}
