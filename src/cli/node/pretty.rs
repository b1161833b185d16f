//! Human-readable node details, in Docker's layout.

use std::fmt::Write;

use skep_proto::human;
use skep_proto::names::Words;
use skep_proto::objects::Identified;
use skep_proto::v1::Node;

use super::drain::RemainingTask;
use crate::cli::rows::capitalize;

/// Returns the details of one node; `left` are the tasks still on it although it is drained.
pub fn format_node(node: &Node, left: &[RemainingTask]) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = write_node(&mut text, node, left);
    text
}

fn write_node(text: &mut String, node: &Node, left: &[RemainingTask]) -> std::fmt::Result {
    let spec = node.spec.clone().unwrap_or_default();
    let status = node.status.clone().unwrap_or_default();
    let description = node.description.clone().unwrap_or_default();
    writeln!(text, "ID:\t\t\t{}", node.id())?;
    if !spec.name.is_empty() {
        writeln!(text, "Name:\t\t\t{}", spec.name)?;
    }
    if !spec.labels.is_empty() {
        writeln!(text, "Labels:")?;
        for (key, value) in &spec.labels {
            writeln!(text, " - {key}={value}")?;
        }
    }
    writeln!(text, "Hostname:              \t{}", description.hostname)?;
    writeln!(
        text,
        "Joined at:             \t{}",
        human::utc(node.meta().created_at_ns)
    )?;
    writeln!(text, "Status:")?;
    writeln!(text, " State:\t\t\t{}", capitalize(node.state().word()))?;
    if !status.message.is_empty() {
        writeln!(text, " Message:              \t{}", status.message)?;
    }
    writeln!(
        text,
        " Availability:         \t{}",
        capitalize(node.availability().word())
    )?;
    if !left.is_empty() {
        writeln!(text, " Not drained yet:")?;
        for task in left {
            writeln!(text, "  - {} {}", task.name, task.why)?;
        }
    }
    writeln!(text, " Address:\t\t{}", status.addr)?;
    if let Some(manager) = &node.manager {
        writeln!(text, "Manager Status:")?;
        writeln!(text, " Address:\t\t{}", manager.addr)?;
        writeln!(
            text,
            " Raft Status:\t\t{}",
            capitalize(manager.reachability().word())
        )?;
        if !manager.problem.is_empty() {
            writeln!(text, " Problem:\t\t{}", manager.problem)?;
        }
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
        writeln!(
            text,
            " Generic Resources:\t{}",
            human::generic(&description.generic)
        )?;
    }
    let allow = spec.allow.unwrap_or_default();
    let words = [
        (allow.privileged, "privileged"),
        (allow.devices, "devices"),
        (allow.gpus, "gpus"),
    ];
    let words: Vec<&str> = words.into_iter().filter(|w| w.0).map(|w| w.1).collect();
    if !words.is_empty() {
        writeln!(text, "Allows:\t\t\t{}", words.join(", "))?;
    }
    let engine = description.engine.unwrap_or_default();
    if !engine.plugins.is_empty() {
        writeln!(text, "Plugins:")?;
        let mut kinds: Vec<&str> = engine.plugins.iter().map(|p| p.r#type.as_str()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        for kind in kinds {
            let mut names: Vec<&str> = engine
                .plugins
                .iter()
                .filter(|p| p.r#type == kind)
                .map(|p| p.name.as_str())
                .collect();
            names.sort_unstable();
            writeln!(text, " {kind}:\t\t{}", names.join(", "))?;
        }
    }
    writeln!(text, "Engine Version:\t\t{}", engine.version)?;
    if !engine.error.is_empty() {
        writeln!(text, "Engine Error:\t\t{}", engine.error)?;
    }
    if !engine.labels.is_empty() {
        writeln!(text, "Engine Labels:")?;
        for (key, value) in &engine.labels {
            writeln!(text, " - {key}={value}")?;
        }
    }
    Ok(())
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
