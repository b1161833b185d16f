//! `skep network prune`

use skep_proto::Error;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{FilterTerm, PruneNetworks};

use crate::cli::{CommandError, CommandResult, Session, parse};
use crate::ui::Ui;

/// Remove all networks that no service uses, or could roll back to
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by label=KEY[=VALUE], label!=KEY[=VALUE] or until=TIME (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_filter)]
    filter: Vec<FilterTerm>,
    /// Confirm the removal (required)
    #[arg(long, short)]
    force: bool,
}

/// Parses a filter; `until` becomes Unix seconds, as managers expect.
fn parse_filter(text: &str) -> Result<FilterTerm, String> {
    let mut term = parse::parse_filter_term(text)?;
    if term.key == "until" {
        term.value = parse::parse_until_filter(&term.value)?;
    }
    Ok(term)
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    if !args.force {
        return Err(CommandError::usage(
            Error::invalid(
                "--force",
                "is required because this command removes every unused network",
            )
            .hint("to list the unused networks: skep network ls --filter dangling=true"),
        ));
    }
    let client = session.client().await?;
    let verb = Verb::PruneNetworks(PruneNetworks {
        filters: args.filter,
    });
    let response = client.write(verb).await?;
    if !response.related.is_empty() {
        ui.status("Deleted Networks:");
    }
    ui.write_lines(&response.related)?;
    Ok(())
}
