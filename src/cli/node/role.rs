//! `skep node promote`, `skep node demote`

use clap_complete::ArgValueCandidates;
use skep_proto::objects::Identified;
use skep_proto::v1::Role;

use super::update::update_spec;
use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Id, hostname, unique prefix, or self
    #[arg(value_name = "NODE", required = true, add = ArgValueCandidates::new(completion::complete_node_names))]
    nodes: Vec<String>,
}

/// Changes the role of every node that does not have it yet.
pub async fn run(args: Args, role: Role, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for reference in &args.nodes {
        let node = client.node(reference).await?;
        let (same, done) = match role {
            Role::Manager => (
                format!("Node {reference} is already a manager."),
                format!("Node {reference} promoted to a manager in the swarm."),
            ),
            Role::Worker => (
                format!("Node {reference} is already a worker."),
                format!("Manager {reference} demoted in the swarm."),
            ),
        };
        if node.spec.as_ref().is_some_and(|s| s.role() == role) {
            ui.write_line(&same)?;
            continue;
        }
        let changed = update_spec(&client, reference, |spec| {
            spec.set_role(role);
            Ok(())
        });
        if let Some(warnings) = each.record(ui, changed.await) {
            ui.print_warnings(&warnings);
            if role == Role::Worker && !client.wait_for_demotion(node.id()).await.unwrap_or(false) {
                ui.warning(&format!(
                    "node {reference} is still a member of the Raft group; its removal is retried \
                     automatically (check with skep node ls)"
                ));
            }
            ui.write_line(&done)?;
        }
    }
    each.finish()
}
