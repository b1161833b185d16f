//! `skep stack services`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::FilterTerm;

use super::deployed;
use crate::cli::service::ls;
use crate::cli::{CommandResult, Session, completion, parse};
use crate::ui::Ui;

/// List the services of a stack
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Filter by id, name, label or mode (can be repeated)
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse::parse_filter_term)]
    filter: Vec<FilterTerm>,
    /// table, json, or a Go template such as '{{.Name}} {{.Replicas}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print ids only
    #[arg(long, short)]
    quiet: bool,
    /// Name of the stack
    #[arg(value_name = "STACK", add = ArgValueCandidates::new(completion::complete_stack_names))]
    stack: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut filters = args.filter;
    filters.push(deployed::stack_filter(&args.stack));
    let services = client.service_summaries(filters).await?;
    if services.is_empty() {
        super::ps::report_empty_stack(ui, &client, &args.stack).await;
        return Ok(());
    }
    ls::print_service_table(ui, &client, services, args.format.as_deref(), args.quiet).await
}
