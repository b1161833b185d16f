//! `skep volume …`

mod abandon;
mod backup;
mod inspect;
mod ls;
mod prune;
mod recover;
mod relocate;
mod restore;
mod rm;
mod task_flags;

use skep_client::Volumes;

use super::{CommandResult, Session, box_future};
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
        Command::Ls(args) => box_future(move || ls::run(args, ui, session)).await,
        Command::Inspect(args) => box_future(move || inspect::run(args, ui, session)).await,
        Command::Rm(args) => box_future(move || rm::run(args, ui, session)).await,
        Command::Prune(args) => box_future(move || prune::run(args, ui, session)).await,
        Command::Backup(args) => box_future(move || backup::run(*args, ui, session)).await,
        Command::Restore(args) => box_future(move || restore::run(*args, ui, session)).await,
        Command::Recover(args) => box_future(move || recover::run(*args, ui, session)).await,
        Command::Move(args) => box_future(move || relocate::run(args, ui, session)).await,
        Command::Abandon(args) => box_future(move || abandon::run(args, ui, session)).await,
    }
}

/// Names the nodes whose volumes are missing.
fn warn_about_unreachable_nodes(ui: &mut Ui, volumes: &Volumes) {
    for (node, error) in &volumes.silent {
        ui.warning(&format!("cannot list the volumes on {node}: {error}"));
    }
}
