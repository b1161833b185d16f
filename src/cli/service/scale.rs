//! `skep service scale`

use clap_complete::ArgValueCandidates;
use skep_client::Client;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;

use super::plan::{self, DryRunFlags};
use crate::cli::batch::BatchOutcome;
use crate::cli::converge::{WaitFlags, WaitGoal, wait_for_all_services};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Scale services to a number of replicas
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub(super) dry_run: DryRunFlags,
    #[command(flatten)]
    waiting: WaitFlags,
    /// A service and its new number of replicas
    #[arg(value_name = "SERVICE=REPLICAS", required = true, value_parser = parse_scale,
          add = ArgValueCandidates::new(completion::complete_service_names))]
    scales: Vec<ScaleService>,
}

fn parse_scale(text: &str) -> Result<ScaleService, String> {
    let (service, replicas) = text
        .split_once('=')
        .and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)))
        .filter(|(service, _)| !service.is_empty())
        .ok_or("expected SERVICE=REPLICAS, such as web=5")?;
    Ok(ScaleService { service, replicas })
}

/// Makes a dry run for each service; the highest exit status is the command's.
async fn dry_run_each_service(args: &Args, ui: &mut Ui, client: &Client) -> CommandResult {
    let mut failures = Vec::new();
    for scale in &args.scales {
        let verb = Verb::ScaleService(scale.clone());
        if let Err(error) = plan::print_dry_run(ui, client, &args.dry_run, verb).await {
            failures.push(error.report(ui));
        }
    }
    let worst = failures.into_iter().max_by_key(|error| error.exit.status());
    worst.map_or(Ok(()), Err)
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if args.dry_run.dry_run {
        return dry_run_each_service(&args, ui, &client).await;
    }
    let mut scaled = Vec::new();
    let mut each = BatchOutcome::default();
    for scale in &args.scales {
        let verb = Verb::ScaleService(scale.clone());
        if let Some(response) = each.record(ui, client.write(verb).await) {
            ui.write_line(&format!("{} scaled to {}", scale.service, scale.replicas))?;
            ui.print_service_warnings(
                skep_client::service_name_from_response(&response),
                &response.warnings,
            );
            scaled.push(response.id);
        }
    }
    let waiting = args.waiting.with_goal(WaitGoal::Scale);
    let converged = wait_for_all_services(ui, &client, &scaled, &waiting).await;
    each.finish().and(converged)
}
