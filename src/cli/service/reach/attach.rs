//! `skep service attach`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::AttachStreams;
use skep_proto::v1::reach::What;

use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Attach local stdin, stdout and stderr to the main process of a running task
///
/// Shows new output only. Detaching does not stop the process: Ctrl-C, or Ctrl-P Ctrl-Q if the task
/// has a terminal.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Do not attach stdin
    #[arg(long)]
    no_stdin: bool,
    /// Container of the task, if it has several; without it, the main one
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// A service or a task: id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", add = ArgValueCandidates::new(completion::complete_service_names))]
    reference: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let stdin = !args.no_stdin;
    let attach = What::Attach(AttachStreams { stdin });
    let reference = super::container_reference(&args.reference, args.container.as_deref());
    let line = client.open_container_stream(&reference, attach).await?;
    if line.names.tty
        && let Some(size) = super::terminal_size()
    {
        line.to.resize_terminal(size).await?;
    }
    super::attach_stdio(ui, line, stdin).await
}
