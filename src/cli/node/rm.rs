//! `skep node rm`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::RemoveNode;
use skep_proto::v1::write_request::Verb;

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Remove nodes from the swarm
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Remove the node even if it is not down
    #[arg(long, short)]
    force: bool,
    /// Id, hostname or unique prefix
    #[arg(value_name = "NODE", required = true, add = ArgValueCandidates::new(completion::complete_node_names))]
    nodes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for node in &args.nodes {
        // Waits for a demotion under way to finish. If it does not, the refusal below says why.
        let _ = client.wait_for_demotion(node).await;
        let verb = Verb::RemoveNode(RemoveNode {
            node: node.clone(),
            force: args.force,
        });
        if let Some(response) = each.record(ui, client.write(verb).await) {
            ui.print_warnings(&response.warnings);
            ui.write_line(node)?;
        }
    }
    each.finish()
}
