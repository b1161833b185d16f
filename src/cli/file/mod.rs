//! `skep secret …` and `skep config …`: shared commands for both.

mod create;
pub mod data;
mod inspect;
mod ls;
mod prune;
mod rm;
mod update;

use std::fmt::Debug;

use clap_complete::engine::CompletionCandidate;
use skep_proto::v1::Kind;

use super::stored_file::StoredSecretOrConfig;
use super::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Kind of object that the commands act on: secrets or configs.
pub trait SecretOrConfigKind: Debug + Clone + Copy + Send + Sync + 'static {
    /// Kind in the manager's store.
    const KIND: Kind;
    /// Word for the kind in messages.
    const WORD: &'static str;
    /// Returns names for shell completion.
    fn complete_names() -> Vec<CompletionCandidate> {
        completion::complete_secret_or_config_names(Self::KIND)
    }
}

/// Secrets.
#[derive(Debug, Clone, Copy)]
pub struct SecretKind;

impl SecretOrConfigKind for SecretKind {
    const KIND: Kind = Kind::Secret;
    const WORD: &'static str = "secret";
}

/// Configs.
#[derive(Debug, Clone, Copy)]
pub struct ConfigKind;

impl SecretOrConfigKind for ConfigKind {
    const KIND: Kind = Kind::Config;
    const WORD: &'static str = "config";
}

#[derive(Debug, clap::Subcommand)]
pub enum Command<K: SecretOrConfigKind> {
    Create(create::Args<K>),
    Ls(ls::Args<K>),
    Inspect(inspect::Args<K>),
    Update(update::Args<K>),
    Rm(rm::Args<K>),
    Prune(prune::Args<K>),
}

pub async fn run<K: SecretOrConfigKind>(
    command: Command<K>,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    match command {
        Command::Create(args) => create::run(args, ui, session).await,
        Command::Ls(args) => ls::run(args, ui, session).await,
        Command::Inspect(args) => inspect::run(args, ui, session).await,
        Command::Update(args) => update::run(args, ui, session).await,
        Command::Rm(args) => rm::run(args, ui, session).await,
        Command::Prune(args) => prune::run(args, ui, session).await,
    }
}

#[cfg(test)]
mod tests;
