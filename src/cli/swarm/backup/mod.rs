//! `skep swarm backup …`

mod create;
pub mod inspect;
mod keygen;
pub mod now;
pub mod secret;

use crate::cli::{CommandResult, Session};
use crate::ui::Ui;

/// Back up the swarm to an encrypted file
///
/// The backup has everything that the managers know, at one moment: services, secrets, configs,
/// networks, nodes, join tokens and the root certificate with its key. Whoever can open it can
/// take over the swarm. It says where volumes are, but does not have their data.
///
/// It is encrypted in the format of age, with a passphrase or for public keys: `age --decrypt`
/// opens it, too.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    create: create::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Inspect(inspect::Args),
    Keygen(keygen::Args),
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    match args.command {
        None => create::run(args.create, ui, session).await,
        Some(Command::Inspect(args)) => inspect::run(args, ui).await,
        Some(Command::Keygen(args)) => keygen::run(&args, ui),
    }
}
