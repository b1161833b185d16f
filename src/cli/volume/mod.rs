//! `skep volume …`

mod abandon;
mod backup;
mod care;
mod inspect;
mod ls;
mod prune;
mod recover;
mod relocate;
mod restore;
mod rm;

pub(super) use prune::answers_yes;

use skep_client::Volumes;

use super::{CommandResult, Session, boxed};
use crate::ui::Ui;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Ls(ls::Args),
    Inspect(inspect::Args),
    Rm(rm::Args),
    Prune(prune::Args),
    Backup(Box<backup::Args>),
    Restore(Box<restore::Args>),
    Recover(Box<recover::Args>),
    Move(relocate::Args),
    Abandon(abandon::Args),
}

/// Runs a subcommand.
pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    match command {
        Command::Ls(args) => boxed(move || ls::run(args, ui, session)).await,
        Command::Inspect(args) => boxed(move || inspect::run(args, ui, session)).await,
        Command::Rm(args) => boxed(move || rm::run(args, ui, session)).await,
        Command::Prune(args) => boxed(move || prune::run(args, ui, session)).await,
        Command::Backup(args) => boxed(move || backup::run(*args, ui, session)).await,
        Command::Restore(args) => boxed(move || restore::run(*args, ui, session)).await,
        Command::Recover(args) => boxed(move || recover::run(*args, ui, session)).await,
        Command::Move(args) => boxed(move || relocate::run(args, ui, session)).await,
        Command::Abandon(args) => boxed(move || abandon::run(args, ui, session)).await,
    }
}

/// Names the nodes whose volumes are missing.
fn warn_of_silent(ui: &mut Ui, volumes: &Volumes) {
    for (node, error) in &volumes.silent {
        ui.warning(&format!("cannot list the volumes on {node}: {error}"));
    }
}
