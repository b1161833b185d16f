//! `skep service ps`

use clap_complete::ArgValueCandidates;
use skep_client::filter_term;
use skep_proto::objects::Identified;
use skep_proto::v1::FilterTerm;

use crate::cli::batch::fetch_each;
use crate::cli::rows::{NameResolver, TaskListFormat};
use crate::cli::{CommandResult, Session, completion, parse};
use crate::ui::Ui;

/// List the tasks of services
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by id, name, node, desired-state (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    #[command(flatten)]
    tasks: TaskListFormat,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", required = true,
          add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let (services, result) = fetch_each(ui, &args.services, |name| client.service(name)).await;
    if services.is_empty() {
        return result;
    }
    let mut filters = args.filter;
    filters.extend(services.iter().map(|s| filter_term("service", s.id())));
    let tasks = client.tasks(filters).await?;
    let nodes = client.nodes(Vec::new()).await?;
    args.tasks
        .print(ui, tasks, &NameResolver::from_objects(services, nodes))?;
    result
}
