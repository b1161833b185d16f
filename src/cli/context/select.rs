//! `skep context use`

use clap_complete::ArgValueCandidates;
use skep_client::Contexts;

use crate::cli::{CommandResult, completion};
use crate::ui::Ui;

/// Set the current context
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Name of a context; default is this host's own daemon
    #[arg(value_name = "NAME", add = ArgValueCandidates::new(completion::complete_context_names))]
    name: String,
}

pub fn run(args: &Args, ui: &mut Ui) -> CommandResult {
    Contexts::for_user()?.set_current(&args.name)?;
    ui.write_line(&args.name)?;
    ui.status(&format!("Current context is now \"{}\".", args.name));
    for name in ["SKEP_SOCKET", "SKEP_HOST", "SKEP_CONTEXT"] {
        if std::env::var_os(name).is_some_and(|v| !v.is_empty()) {
            ui.warning(&format!(
                "environment variable {name} is set and overrides the current context"
            ));
        }
    }
    Ok(())
}
