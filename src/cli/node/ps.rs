//! `skep node ps`

use clap_complete::ArgValueCandidates;
use skep_client::filter_term;
use skep_proto::objects::Identified;
use skep_proto::v1::FilterTerm;

use super::drain;
use crate::cli::rows::{NameResolver, TaskListFormat};
use crate::cli::{CommandResult, Session, completion, parse};
use crate::ui::Ui;

/// List the tasks on nodes, by default on this node
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by id, name, service, label or desired-state (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    #[command(flatten)]
    tasks: TaskListFormat,
    /// Id, hostname, unique prefix, or self
    #[arg(value_name = "NODE", default_value = "self",
          add = ArgValueCandidates::new(completion::complete_node_names))]
    nodes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut filters = args.filter;
    let mut nodes = Vec::new();
    for node in &args.nodes {
        // Looks up the node before its tasks, so that an unknown node is an error.
        let node = client.node(node).await?;
        filters.push(filter_term("node", node.id()));
        nodes.push(node);
    }
    let tasks = client.tasks(filters).await?;
    let mut names = NameResolver::fetch(&client).await?;
    for node in &nodes {
        let left = drain::remaining_tasks_if_drained(&client, node, &names).await?;
        names.add_wait_reasons(left.into_iter().map(|l| (l.task_id, l.why)));
    }
    args.tasks.print(ui, tasks, &names)
}
