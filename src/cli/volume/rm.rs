//! `skep volume rm`

use clap_complete::ArgValueCandidates;
use skep_client::{Client, split_volume};
use skep_proto::v1::DiscardVolume;
use skep_proto::v1::change_volume::Action;
use skep_proto::{Code, Result};

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Remove volumes that no task or container uses
///
/// A copy on a node that is down is deleted when the node returns. One on a node that was removed is
/// only forgotten: its files stay on that host.
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Ignore volumes that do not exist
    #[arg(long, short)]
    force: bool,
    /// NAME, or NODE/NAME where several nodes have one
    #[arg(value_name = "VOLUME", required = true,
          add = ArgValueCandidates::new(completion::complete_volume_names))]
    volumes: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for name in &args.volumes {
        let removed = remove_volume_or_copy(ui, &client, name).await;
        if args.force && removed.as_ref().is_err_and(|e| e.code() == Code::NotFound) {
            continue;
        }
        if each.record(ui, removed).is_some() {
            ui.write_line(name)?;
        }
    }
    each.finish()
}

async fn remove_volume_or_copy(ui: &mut Ui, client: &Client, reference: &str) -> Result<()> {
    let found = client.volume_copies(reference, false).await;
    let found = found.and_then(|copies| {
        let held = copies.volumes.clone().into_single(reference)?;
        Ok((copies.unreachable_reason(&held).is_none(), held))
    });
    let (node, name) = split_volume(reference);
    let unknown = match found {
        Ok((true, held)) => return client.remove_volume(&held).await,
        Ok((false, held)) => return discard_copies(ui, client, name, &held.node_id).await,
        Err(error) if error.code() == Code::NotFound => error,
        Err(error) => return Err(error),
    };
    // No engine has the volume, but the swarm may still have a record of it.
    let Some(record) = client.volume_record(name).await? else {
        return Err(client.suggest_similar_volumes(unknown, reference).await);
    };
    let Some(node) = node else {
        return discard_copies(ui, client, name, "").await;
    };
    let mut copies = record.copies.iter();
    match copies.find(|copy| copy.node_id == node || copy.hostname.eq_ignore_ascii_case(node)) {
        Some(copy) => discard_copies(ui, client, name, &copy.node_id).await,
        None => Err(unknown),
    }
}

/// Has the managers remove a node's copy, or without a node the whole volume, and says what happens
/// to the files.
async fn discard_copies(ui: &mut Ui, client: &Client, name: &str, node_id: &str) -> Result<()> {
    let record = client.volume_record(name).await?;
    let copy = record
        .as_ref()
        .and_then(|record| record.copy_on_node(node_id));
    let discard = Action::Discard(DiscardVolume {
        node: node_id.to_owned(),
        ..DiscardVolume::default()
    });
    ui.print_warnings(&client.update_volume_record(name, discard).await?.warnings);
    let Some(copy) = copy else {
        return Ok(());
    };
    let node = &copy.hostname;
    ui.status(&match client.node(node_id).await {
        Err(error) if error.code() == Code::NotFound => format!(
            "Node {node} is no longer in the swarm. Its copy of volume {name} is no longer \
             tracked, but the files remain until you run docker volume rm {name} on that host."
        ),
        _ => {
            format!(
                "The copy of volume {name} on node {node} will be deleted as soon as that node is \
                 reachable."
            )
        }
    });
    Ok(())
}
