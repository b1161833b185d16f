//! `skep network rm`

use clap_complete::ArgValueCandidates;
use skep_proto::Code;
use skep_proto::v1::RemoveNetwork;
use skep_proto::v1::write_request::Verb;

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Remove networks that no service uses
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Ignore networks that do not exist
    #[arg(long, short)]
    force: bool,
    /// Id, name or unique prefix
    #[arg(value_name = "NETWORK", required = true,
          add = ArgValueCandidates::new(completion::complete_network_names))]
    networks: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for name in &args.networks {
        let verb = Verb::RemoveNetwork(RemoveNetwork {
            network: name.clone(),
        });
        let removed = client.write(verb).await;
        if args.force && removed.as_ref().is_err_and(|e| e.code() == Code::NotFound) {
            continue;
        }
        if let Some(response) = each.record(ui, removed) {
            ui.write_line(name)?;
            ui.print_warnings(&response.warnings);
        }
    }
    each.finish()
}
