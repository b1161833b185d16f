//! `skep import …`: migration to Skep.

mod docker;
mod manifest;
mod swarm;
mod takeover;
mod volumes;

use super::{CommandError, CommandResult, Session};
use crate::ui::Ui;
use skep_proto::Error;

/// Migrate from Docker Swarm or another orchestrator
///
/// The command takeover moves running stacks over from a Docker Swarm. --from-docker alone
/// shows what that swarm has and this one lacks, and creates it with --apply. Manifests of
/// other orchestrators are converted to a stack file on standard output; differences are
/// reported on standard error.
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, arg_required_else_help = true)]
pub struct Args {
    /// Docker Engine of a manager of the Docker Swarm, such as unix:///var/run/docker.sock
    #[arg(long, value_name = "SOCKET")]
    from_docker: Option<String>,
    /// Create what is missing; existing objects are left alone
    #[arg(long, requires = "from_docker")]
    apply: bool,
    /// Create services without starting them; skep service start NAME starts one
    #[arg(long, requires = "apply")]
    stopped: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Takeover(takeover::Args),
    #[command(flatten)]
    Manifest(manifest::Command),
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    match (&args.command, &args.from_docker) {
        (Some(Command::Takeover(args)), _) => takeover::run(args, ui, session).await,
        (Some(Command::Manifest(command)), _) => manifest::run(command, ui),
        (None, Some(socket)) => docker::run(socket, &args, ui, session).await,
        (None, None) => Err(CommandError::usage(
            Error::invalid("import", "no import source specified")
                .hint("use --from-docker unix:///var/run/docker.sock, or skep import kube FILE"),
        )),
    }
}
