//! `skep node inspect`

use clap_complete::ArgValueCandidates;
use skep_docker::json;

use super::{drain, pretty};
use crate::cli::batch::fetch_each;
use crate::cli::completion;
use crate::cli::inspect::FormatFlag;
use crate::cli::rows::NameResolver;
use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Show detailed information about nodes
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlag,
    /// Print in a human-readable format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
    /// Id, hostname, unique prefix, or self
    #[arg(value_name = "NODE", required = true, add = ArgValueCandidates::new(completion::complete_node_names))]
    nodes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let (nodes, result) = fetch_each(ui, &args.nodes, |node| client.node(node)).await;
    if args.pretty {
        let names = if nodes.iter().any(drain::is_drained) {
            NameResolver::fetch(&client).await?
        } else {
            NameResolver::default()
        };
        let mut texts = Vec::new();
        for node in &nodes {
            let left = drain::remaining_tasks_if_drained(&client, node, &names).await?;
            texts.push(pretty::format_node(node, &left));
        }
        ui.write_text(&texts.join("\n"))?;
    } else {
        args.format.print(ui, nodes.iter().map(json::Node::from))?;
    }
    result
}
