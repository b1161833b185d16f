//! `skep image push`

use std::collections::BTreeMap;
use std::time::Duration;

use clap_complete::ArgValueCandidates;
use skep_proto::Error;
use skep_proto::v1::{PushImageRequest, TakenImage};

use crate::cli::values::format_bytes;
use crate::cli::{CommandResult, Session, completion, exit_if_failed};
use crate::ui::Ui;

/// Push an image from this host's engine to the other nodes, without a registry
///
/// Nodes receive only the layers that they lack, and pass received layers on to each other.
/// The image has the same name on all of them.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name or id of an image that this manager's Docker Engine has
    #[arg(value_name = "IMAGE")]
    image: String,
    /// Push to this node only (can be repeated) [default: every node that is up]
    #[arg(long, value_name = "NODE", add = ArgValueCandidates::new(completion::complete_node_names))]
    node: Vec<String>,
    /// Print nothing but errors
    #[arg(long, short)]
    quiet: bool,
}

/// Timeout between two progress messages.
const IDLE_TIMEOUT: Duration = Duration::from_secs(960);

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let request = PushImageRequest {
        reference: args.image.clone(),
        nodes: args.node,
    };
    let mut images = client.images_client()?;
    let mut updates = client.call_with_timeout(images.push(request)).await?;
    let mut nodes: BTreeMap<String, TakenImage> = BTreeMap::new();
    let mut progress = ui.progress(args.quiet);
    let ended = loop {
        match tokio::time::timeout(IDLE_TIMEOUT, updates.message()).await {
            Ok(Ok(Some(pushed))) => {
                nodes.insert(pushed.hostname, pushed.taken.unwrap_or_default());
                let rows = nodes.iter();
                progress.set_rows(
                    &rows
                        .map(|(node, taken)| format_progress_row(node, taken))
                        .collect(),
                );
            }
            Ok(Ok(None)) => break Ok(()),
            Ok(Err(status)) => break Err(Error::from(status)),
            Err(_) => {
                break Err(Error::timeout(
                    "the nodes stopped responding during the image push",
                ));
            }
        }
    };
    progress.finish();
    ended?;
    for (node, taken) in nodes.iter().filter(|(_, taken)| !taken.done) {
        ui.error(&Error::unavailable(format!("{node}: {}", taken.error)));
    }
    exit_if_failed(nodes.values().any(|taken| !taken.done))?;
    if !args.quiet {
        ui.write_line(&format!("{}: on {} other nodes", args.image, nodes.len()))?;
    }
    Ok(())
}

fn format_progress_row(node: &str, taken: &TakenImage) -> (String, String) {
    let text = if taken.done {
        "has it".to_owned()
    } else if !taken.error.is_empty() {
        "failed".to_owned()
    } else {
        match taken
            .done_bytes
            .saturating_mul(100)
            .checked_div(taken.total_bytes)
        {
            Some(percent) => format!("{percent} % of {}", format_bytes(taken.total_bytes)),
            None => "begins".to_owned(),
        }
    };
    (node.to_owned(), format!("{node}: {text}"))
}
