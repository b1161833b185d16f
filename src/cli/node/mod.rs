//! `skep node …`

mod address;
mod drain;
mod inspect;
mod ls;
mod pretty;
mod ps;
mod rm;
mod role;
mod update;
mod volumes;

use skep_proto::v1::Role;
pub use update::update_spec;

use super::{CommandResult, Session};
use crate::ui::Ui;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    Ls(ls::Args),
    Inspect(inspect::Args),
    Ps(ps::Args),
    Update(update::Args),
    /// Promote nodes to manager
    Promote(role::Args),
    /// Demote managers to worker
    Demote(role::Args),
    Rm(rm::Args),
}

impl Command {
    pub(super) fn is_dry_run(&self) -> bool {
        matches!(self, Self::Update(args) if args.dry_run.dry_run)
    }
}

pub async fn run(command: Command, ui: &mut Ui, session: &Session) -> CommandResult {
    match command {
        Command::Ls(args) => ls::run(args, ui, session).await,
        Command::Inspect(args) => inspect::run(args, ui, session).await,
        Command::Ps(args) => ps::run(args, ui, session).await,
        Command::Update(args) => update::run(args, ui, session).await,
        Command::Promote(args) => role::run(args, Role::Manager, ui, session).await,
        Command::Demote(args) => role::run(args, Role::Worker, ui, session).await,
        Command::Rm(args) => rm::run(args, ui, session).await,
    }
}
