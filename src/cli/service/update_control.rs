//! `skep service pause|resume|promote|abort`

use clap_complete::ArgValueCandidates;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{SteerUpdate, steer_update::Action};

use crate::cli::converge::{WaitFlags, WaitGoal, wait_for_convergence};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Pause the update or rollback of a service
///
/// Tasks that are already being replaced still start; no others are replaced until it is resumed.
#[derive(Debug, clap::Args)]
pub struct PauseArgs {
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    service: String,
}

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    waiting: WaitFlags,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::complete_service_names))]
    service: String,
}

async fn send_update_action(
    action: Action,
    reference: &str,
    waiting: Option<&WaitFlags>,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let client = session.client().await?;
    let service = client.service(reference).await?;
    let response = client
        .write(Verb::SteerUpdate(SteerUpdate {
            service: service.id().to_owned(),
            action: action.into(),
        }))
        .await?;
    ui.write_line(reference)?;
    ui.print_warnings(&response.warnings);
    match waiting {
        Some(waiting) => wait_for_convergence(ui, &client, service.id(), waiting).await,
        None => Ok(()),
    }
}

pub async fn pause(args: PauseArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    send_update_action(Action::Pause, &args.service, None, ui, session).await
}

/// Resumes, promotes or aborts an update, and waits for the service.
pub async fn run(action: Action, args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let waiting = match action {
        Action::Promote => args.waiting,
        // A rollback may be resumed as well, so a completed one is no failure here.
        _ => args.waiting.with_goal(WaitGoal::Rollback),
    };
    send_update_action(action, &args.service, Some(&waiting), ui, session).await
}
