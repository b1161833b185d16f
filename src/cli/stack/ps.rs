//! `skep stack ps`

use clap_complete::ArgValueCandidates;
use skep_proto::Error;
use skep_proto::v1::FilterTerm;
use skep_client::Client;

use super::present;
use crate::cli::rows::{Names, Tasks};
use crate::cli::{CommandResult, Session, completion, parse};
use crate::ui::Ui;

/// List the tasks of a stack
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by id, name, node or desired-state (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::filter)]
    filter: Vec<FilterTerm>,
    #[command(flatten)]
    tasks: Tasks,
    /// Name of the stack
    #[arg(value_name = "STACK", add = ArgValueCandidates::new(completion::stacks))]
    stack: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let services = client.services(vec![present::of(&args.stack)]).await?;
    if services.is_empty() {
        return Err(nothing(&client, &args.stack).await.into());
    }
    let mut filters = args.filter;
    filters.push(present::of(&args.stack));
    let tasks = client.tasks(filters).await?;
    let nodes = client.nodes(Vec::new()).await?;
    args.tasks.print(ui, tasks, &Names::of(services, nodes))
}

/// Returns the error for a stack without services.
pub(super) async fn nothing(client: &Client, stack: &str) -> Error {
    let lists = || "skep stack ls lists the existing stacks".to_owned();
    Error::new(
        skep_proto::Code::NotFound,
        format!("nothing found in stack: {stack}"),
    )
    .hint(similar(client, stack).await.unwrap_or_else(lists))
}

/// Returns a hint with the stacks that an unknown name resembles, or whose service it names.
pub(super) async fn similar(client: &Client, stack: &str) -> Option<String> {
    let stacks = super::stacks(&client.services_in_brief(Vec::new()).await.ok()?);
    let names = || stacks.iter().map(|(name, _)| name.as_str());
    let owner = names().rfind(|name| stack.starts_with(&format!("{name}_")));
    let meant = skep_proto::suggest::similar(stack, names()).or(owner.map(str::to_owned))?;
    Some(format!("did you mean {meant}?"))
}
