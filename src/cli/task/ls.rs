//! `skep task ls`

use skep_proto::v1::FilterTerm;

use crate::cli::rows::{NameResolver, TaskListFormat};
use crate::cli::{CommandResult, Session, parse};
use crate::ui::Ui;

/// List the tasks of all services
#[derive(Debug, clap::Args)]
#[command(visible_alias = "list")]
pub struct Args {
    /// Filter by id, name, service, node, label, desired-state (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    #[command(flatten)]
    tasks: TaskListFormat,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let tasks = client.tasks(args.filter).await?;
    let names = NameResolver::fetch(&client).await?;
    args.tasks.print(ui, tasks, &names)
}
