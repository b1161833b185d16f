//! `skep service scale`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::ScaleService;
use skep_proto::v1::write_request::Verb;
use skep_client::Client;

use super::plan::{self, DryRun};
use crate::cli::converge::{Waiting, converge_all};
use crate::cli::each::Each;
use crate::cli::{CommandError, CommandResult, Session, completion};
use crate::ui::Ui;

/// Scale services to a number of replicas
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    dry_run: DryRun,
    #[command(flatten)]
    waiting: Waiting,
    /// A service and its new number of replicas
    #[arg(value_name = "SERVICE=REPLICAS", required = true, value_parser = scale,
          add = ArgValueCandidates::new(completion::services))]
    scales: Vec<(String, u64)>,
}

fn scale(text: &str) -> Result<(String, u64), String> {
    text.split_once('=')
        .and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)))
        .filter(|(service, _)| !service.is_empty())
        .ok_or_else(|| "expected SERVICE=REPLICAS, such as web=5".into())
}

/// Makes a dry run for each service; the highest exit status is the command's.
async fn planned(args: &Args, ui: &mut Ui, client: &Client) -> CommandResult {
    let mut worst: Option<CommandError> = None;
    for (service, replicas) in &args.scales {
        let verb = Verb::ScaleService(ScaleService {
            service: service.clone(),
            replicas: *replicas,
        });
        if let Err(ending) = plan::show(ui, client, &args.dry_run, verb).await {
            if let Some(error) = &ending.error {
                ui.error(error);
            }
            if worst
                .as_ref()
                .is_none_or(|w| w.exit.status() < ending.exit.status())
            {
                worst = Some(CommandError::said(ending.exit));
            }
        }
    }
    worst.map_or(Ok(()), Err)
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    if args.dry_run.dry_run {
        return planned(&args, ui, &client).await;
    }
    let mut scaled = Vec::new();
    let mut each = Each::default();
    for (service, replicas) in &args.scales {
        let verb = Verb::ScaleService(ScaleService {
            service: service.clone(),
            replicas: *replicas,
        });
        if let Some(response) = each.went(ui, client.write(verb).await) {
            ui.line(&format!("{service} scaled to {replicas}"))?;
            ui.service_warnings(skep_client::service_name_in(&response), &response.warnings);
            scaled.push(response.id);
        }
    }
    let waiting = args.waiting.for_scale();
    let converged = converge_all(ui, &client, &scaled, &waiting).await;
    each.end().and(converged)
}
