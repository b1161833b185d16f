//! `skep node ls`

use skep_proto::names::NamedEnum;
use skep_proto::objects::Identified;
use skep_proto::v1::{FilterTerm, Node, NodeState};

use crate::cli::rows::capitalize;
use crate::cli::{CommandResult, Session, parse};
use crate::format::Table;
use crate::ui::Ui;
use crate::ui::table::natural_cmp;

/// List nodes in the swarm
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// Filter by id, name, label, node.label, role or membership (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    /// table, json, or a Go template such as '{{.Hostname}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print ids only
    #[arg(long, short)]
    quiet: bool,
}

const TABLE: &str = "table {{.ID}}{{if eq .Self \"true\"}} *{{else}}  {{end}}\t{{.Hostname}}\t\
                     {{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}\t\
                     {{.SkepVersion}}";

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut nodes = client.nodes(args.filter).await?;
    nodes.sort_by(|a, b| natural_cmp(a.hostname(), b.hostname()).then_with(|| a.id().cmp(b.id())));
    if args.quiet {
        return Ok(ui.write_lines(nodes.iter().map(|node| node.id()))?);
    }
    // On a remote connection no node is the client's own, because any manager may answer.
    let own = if client.is_local() {
        client.info().await.map(|i| i.node_id).unwrap_or_default()
    } else {
        String::new()
    };
    ui.write_text(&render_node_table(&nodes, &own, args.format.as_deref())?)?;
    Ok(())
}

fn render_node_table(
    nodes: &[Node],
    own: &str,
    format: Option<&str>,
) -> skep_proto::Result<String> {
    let description = |node: &Node| node.description.clone().unwrap_or_default();
    let listing = Table::new(nodes)
        .hidden("Self", "SELF", |n| n.id() == own)
        .hidden("ID", "ID", |n| n.id())
        .hidden("Hostname", "HOSTNAME", Node::hostname)
        .hidden("Status", "STATUS", |n| capitalize(n.state().word()))
        .hidden("Availability", "AVAILABILITY", |n| {
            capitalize(n.availability().word())
        })
        .hidden("ManagerStatus", "MANAGER STATUS", manager_status)
        .hidden("EngineVersion", "ENGINE VERSION", |n| {
            description(n).engine.unwrap_or_default().version
        })
        .hidden("Address", "ADDRESS", |n| n.addr())
        .hidden("SkepVersion", "SKEP VERSION", |n| {
            description(n).skep_version
        })
        .hidden("Problem", "PROBLEM", describe_node_problem);
    let has_problem = |node: &Node| !describe_node_problem(node).is_empty();
    match format.map(str::trim) {
        None | Some("" | "table") if nodes.iter().any(has_problem) => {
            listing.render(Some(&format!("{TABLE}\t{{{{.Problem}}}}")))
        }
        None | Some("" | "table") => listing.render(Some(TABLE)),
        format => listing.render(format),
    }
}

/// Returns the problem of a manager, or of a node whose status is `Ready`; empty if it has none.
fn describe_node_problem(node: &Node) -> &str {
    if let Some(manager) = node.manager.as_ref().filter(|m| !m.problem.is_empty()) {
        return &manager.problem;
    }
    match node.engine_error() {
        _ if node.state() != NodeState::Ready => "",
        Some(_) if node.is_engine_unavailable() => "engine unavailable",
        Some(_) => "out of disk space",
        None => node.status_message(),
    }
}

fn manager_status(node: &Node) -> String {
    match &node.manager {
        Some(manager) if manager.leader => "Leader".into(),
        Some(manager) => capitalize(manager.reachability().word()),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::rows::tests::node;

    #[test]
    fn a_problem_adds_a_column() {
        let mut nodes = [node("n1", "alpha", None)];
        let description = nodes[0].description.as_mut().unwrap();
        description.engine.as_mut().unwrap().error = skep_proto::names::OUT_OF_DISK.to_owned();
        let table = render_node_table(&nodes, "", None).unwrap();
        let lines: Vec<&str> = table.lines().collect();
        assert!(lines[0].ends_with("PROBLEM"), "{table}");
        assert!(lines[1].ends_with("out of disk space"), "{table}");
    }

    #[test]
    fn the_columns_are_dockers_and_self_has_a_star() {
        let mut nodes = [node("n1", "alpha", Some(true)), node("n2", "beta", None)];
        let description = nodes[0].description.as_mut().unwrap();
        description.skep_version = "0.1.0".to_owned();
        insta::assert_snapshot!(render_node_table(&nodes, "n1", None).unwrap(), @r#"
        ID        HOSTNAME   STATUS    AVAILABILITY   MANAGER STATUS   ENGINE VERSION   SKEP VERSION
        n1 *      alpha      Ready     Active         Leader           28.2.2           0.1.0
        n2        beta       Ready     Active                          28.2.2
        "#);
        insta::assert_snapshot!(render_node_table(&[], "", None).unwrap(), @"ID        HOSTNAME   STATUS    AVAILABILITY   MANAGER STATUS   ENGINE VERSION   SKEP VERSION");
        insta::assert_snapshot!(
            render_node_table(&nodes, "n1", Some("{{.Hostname}} {{.Self}}")).unwrap(), @r#"
        alpha true
        beta false
        "#
        );
    }
}
