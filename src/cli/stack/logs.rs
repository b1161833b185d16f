//! `skep stack logs`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::LogsRequest;
use skep_compose::NAMESPACE;

use super::{present, ps};
use crate::cli::service::logs::{self, Lines};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Show the logs of a stack's containers, in chronological order
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    lines: Lines,
    /// Name of the stack
    #[arg(value_name = "STACK", add = ArgValueCandidates::new(completion::stacks))]
    stack: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if client
        .services(vec![present::of(&args.stack)])
        .await?
        .is_empty()
    {
        return Err(ps::nothing(&client, &args.stack).await.into());
    }
    let meant = LogsRequest {
        labels: [(NAMESPACE.to_owned(), args.stack)].into(),
        ..LogsRequest::default()
    };
    logs::print(&args.lines, meant, ui, session).await
}
