//! `skep node inspect`

use clap_complete::ArgValueCandidates;
use skep_docker::json;

use super::{drain, pretty};
use crate::cli::completion;
use crate::cli::inspect::{FormatFlag, inspect_each, print_found};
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
    #[arg(value_name = "NODE", required = true, add = ArgValueCandidates::new(completion::nodes))]
    nodes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let found = inspect_each(ui, &args.nodes, |node| {
        let client = &client;
        async move { client.node(&node).await }
    })
    .await;
    if args.pretty {
        let (nodes, result) = match found {
            Ok(nodes) => (nodes, Ok(())),
            Err((nodes, error)) => (nodes, Err(error)),
        };
        let names = if nodes.iter().any(drain::is_drained) {
            NameResolver::fetch(&client).await?
        } else {
            NameResolver::default()
        };
        let mut texts = Vec::new();
        for node in &nodes {
            let left = drain::remaining_if_drained(&client, node, &names).await?;
            texts.push(pretty::format_node(node, &left));
        }
        ui.data(&texts.join("\n"))?;
        return result;
    }
    let shapes = |nodes: Vec<_>| nodes.iter().map(json::Node::from).collect();
    let found = found.map(shapes).map_err(|(nodes, e)| (shapes(nodes), e));
    print_found(ui, args.format.format.as_deref(), found)
}
