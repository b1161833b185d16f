//! `skep service exec`

use clap_complete::ArgValueCandidates;
use skep_proto::Error;
use skep_proto::v1::ExecCommand;
use skep_proto::v1::reach::What;

use crate::cli::{CommandResult, Session, completion, parse};
use crate::ui::{Ui, terminal};

/// Execute a command in a running container of a service, on any node
///
/// Exits with the command's status. For a service, the first running task is used; web.2 names
/// another one.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Keep stdin open and forward it
    #[arg(long, short)]
    interactive: bool,
    /// Allocate a pseudo-TTY
    #[arg(long, short)]
    tty: bool,
    /// Set an environment variable; NAME alone takes its local value (can be repeated)
    #[arg(long, short, value_name = "NAME=VALUE", value_parser = parse::parse_env_var)]
    env: Vec<String>,
    /// Username or UID, with group or GID after a colon
    #[arg(long, short, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Working directory in the container
    #[arg(long, short, value_name = "DIR")]
    workdir: Option<String>,
    /// Give extended privileges to the command
    #[arg(long)]
    privileged: bool,
    /// Container of the task, if it has several; without it, the main one
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// A service or a task: id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", add = ArgValueCandidates::new(completion::complete_service_names))]
    reference: String,
    /// The command with its arguments
    #[arg(
        value_name = "COMMAND",
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    command: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    if args.interactive && args.tty && !terminal::is_stdin_terminal() {
        return Err(Error::invalid("--tty", "the input device is not a TTY")
            .hint("omit --tty when stdin is a file or a pipe")
            .into());
    }
    let client = session.client().await?;
    let exec = ExecCommand {
        command: args.command,
        env: args.env,
        user: args.user.unwrap_or_default(),
        dir: args.workdir.unwrap_or_default(),
        privileged: args.privileged,
        stdin: args.interactive,
        tty: args.tty,
        size: super::terminal_size().filter(|_| args.tty),
    };
    let reference = super::container_reference(&args.reference, args.container.as_deref());
    let line = client
        .open_container_stream(&reference, What::Exec(exec))
        .await?;
    super::attach_stdio(ui, line, args.interactive).await
}
