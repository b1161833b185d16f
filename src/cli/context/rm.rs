//! `skep context rm`

use clap_complete::ArgValueCandidates;
use skep_client::Contexts;
use skep_proto::Code;

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, completion};
use crate::ui::Ui;

/// Remove contexts from this host; `skep context revoke` ends their rights
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Remove the context even if it is in use
    #[arg(long, short)]
    force: bool,
    /// Name of a context
    #[arg(value_name = "NAME", required = true,
          add = ArgValueCandidates::new(completion::complete_context_names))]
    names: Vec<String>,
}

pub fn run(args: &Args, ui: &mut Ui) -> CommandResult {
    let contexts = Contexts::for_user()?;
    let mut each = BatchOutcome::default();
    for name in &args.names {
        // The swarm knows an imported context by the name in its certificate, not by the local one.
        let peer = contexts
            .load(name)
            .ok()
            .and_then(|bundle| bundle.certificate_identity());
        let issued_name = peer.map_or_else(|| name.clone(), |peer| peer.node_id);
        let removed = contexts
            .remove(name, args.force)
            .map_err(|error| match error.code() {
                Code::NotFound => {
                    let hint = format!(
                        "{}; to revoke a context stored on another host: skep context revoke \
                         {name}",
                        error.hint
                    );
                    error.hint(hint)
                }
                _ => error,
            });
        if each.record(ui, removed).is_some() {
            ui.write_line(name)?;
            ui.hint(&format!(
                "only the local copy was removed and nothing was revoked; to revoke every copy, \
                 run skep context revoke {issued_name} on a manager"
            ));
        }
    }
    each.finish()
}
