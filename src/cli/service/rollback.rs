//! `skep service rollback`

use clap_complete::ArgValueCandidates;
use skep_proto::objects::Identified;
use skep_proto::v1::UpdateService;
use skep_proto::v1::write_request::Verb;

use super::plan::{self, DryRunFlags};
use crate::cli::converge::{WaitFlags, WaitGoal, wait_for_convergence};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Revert the last change to a service's spec
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    pub(super) dry_run: DryRunFlags,
    #[command(flatten)]
    waiting: WaitFlags,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    service: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let service = client.service(&args.service).await?;
    let verb = Verb::UpdateService(UpdateService {
        service: service.id().to_owned(),
        version: service.meta().version,
        spec: None,
        rollback: true,
        ..UpdateService::default()
    });
    if args.dry_run.dry_run {
        return plan::print_dry_run(ui, &client, &args.dry_run, verb).await;
    }
    let response = client.write(verb).await?;
    ui.write_line(&args.service)?;
    ui.print_service_warnings(service.name(), &response.warnings);
    let waiting = args.waiting.with_goal(WaitGoal::Rollback);
    wait_for_convergence(ui, &client, service.id(), &waiting).await
}
