//! `skep stack logs`

use clap_complete::ArgValueCandidates;
use skep_compose::NAMESPACE;
use skep_proto::v1::LogsRequest;

use super::ps;
use crate::cli::service::logs::{self, LogFlags};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Show the logs of a stack's containers, in chronological order
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    lines: LogFlags,
    /// Name of the stack
    #[arg(value_name = "STACK", add = ArgValueCandidates::new(completion::complete_stack_names))]
    stack: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    ps::fetch_stack_services(&client, &args.stack).await?;
    let meant = LogsRequest {
        labels: [(NAMESPACE.to_owned(), args.stack)].into(),
        ..LogsRequest::default()
    };
    logs::print_logs(&args.lines, meant, ui, session).await
}
