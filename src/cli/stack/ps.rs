//! `skep stack ps`

use clap_complete::ArgValueCandidates;
use skep_client::Client;
use skep_proto::v1::{FilterTerm, Service};
use skep_proto::{Code, Error, Result};

use super::deployed;
use crate::cli::rows::{NameResolver, TaskListFormat, count_services_by_stack};
use crate::cli::{CommandResult, Session, completion, parse};
use crate::ui::Ui;

/// List the tasks of a stack
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by id, name, node or desired-state (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    #[command(flatten)]
    tasks: TaskListFormat,
    /// Name of the stack
    #[arg(value_name = "STACK", add = ArgValueCandidates::new(completion::complete_stack_names))]
    stack: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let services = fetch_stack_services(&client, &args.stack).await?;
    let mut filters = args.filter;
    filters.push(deployed::stack_filter(&args.stack));
    let tasks = client.tasks(filters).await?;
    let nodes = client.nodes(Vec::new()).await?;
    args.tasks
        .print(ui, tasks, &NameResolver::from_objects(services, nodes))
}

/// Fetches the services of a stack. Fails if it has none.
pub(super) async fn fetch_stack_services(client: &Client, stack: &str) -> Result<Vec<Service>> {
    let services = client.services(vec![deployed::stack_filter(stack)]).await?;
    if !services.is_empty() {
        return Ok(services);
    }
    let hint = suggest_stack(client, stack).await;
    let hint = hint.unwrap_or_else(|| "skep stack ls lists the existing stacks".to_owned());
    Err(Error::new(Code::NotFound, format!("nothing found in stack: {stack}")).hint(hint))
}

/// Says that a stack has no objects, where that is no error.
pub(super) async fn report_empty_stack(ui: &mut Ui, client: &Client, stack: &str) {
    ui.status(&format!("Nothing found in stack: {stack}"));
    if let Some(hint) = suggest_stack(client, stack).await {
        ui.hint(&hint);
    }
}

/// Returns a hint with the stacks that an unknown name resembles, or whose service it names.
async fn suggest_stack(client: &Client, stack: &str) -> Option<String> {
    let services = client.service_summaries(Vec::new()).await.ok()?;
    let stacks = count_services_by_stack(&services);
    let names = || stacks.iter().map(|(name, _)| *name);
    let owner = names().rfind(|name| stack.starts_with(&format!("{name}_")));
    let meant =
        skep_proto::suggest::format_similar_names(stack, names()).or(owner.map(str::to_owned))?;
    Some(format!("did you mean {meant}?"))
}
