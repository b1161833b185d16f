//! `skep service run`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::RunService;
use skep_proto::v1::write_request::Verb;

use crate::cli::converge::{WaitFlags, WaitGoal, wait_for_convergence};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Start a new run of a job now, whether or not it has a schedule
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    waiting: WaitFlags,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    service: String,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let verb = Verb::RunService(RunService {
        service: args.service.clone(),
    });
    let response = client.write(verb).await?;
    ui.write_line(&args.service)?;
    ui.print_warnings(&response.warnings);
    let waiting = args.waiting.with_goal(WaitGoal::Run);
    wait_for_convergence(ui, &client, &response.id, &waiting).await
}
