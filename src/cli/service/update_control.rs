//! `skep service pause|resume|promote|abort`

use clap_complete::ArgValueCandidates;
use skep_proto::objects::Identified;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{SteerUpdate, steer_update::Action};

use crate::cli::converge::{WaitFlags, converge};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Pause the update or rollback of a service
///
/// Tasks that are already being replaced still start; no others are replaced until it is resumed.
#[derive(Debug, clap::Args)]
pub struct PauseArgs {
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::services))]
    service: String,
}

/// Resume a paused update or rollback
///
/// If it was paused because of failures, their count is reset.
#[derive(Debug, clap::Args)]
pub struct ResumeArgs {
    #[command(flatten)]
    on: ServiceWaitArgs,
}

/// Promote an update from its canaries to all tasks
#[derive(Debug, clap::Args)]
pub struct PromoteArgs {
    #[command(flatten)]
    on: ServiceWaitArgs,
}

/// Abort an update and roll it back
#[derive(Debug, clap::Args)]
pub struct AbortArgs {
    #[command(flatten)]
    on: ServiceWaitArgs,
}

#[derive(Debug, clap::Args)]
struct ServiceWaitArgs {
    #[command(flatten)]
    waiting: WaitFlags,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", add = ArgValueCandidates::new(completion::services))]
    service: String,
}

async fn control_update(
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
    ui.line(reference)?;
    for warning in &response.warnings {
        ui.warning(warning);
    }
    match waiting {
        Some(waiting) => converge(ui, &client, service.id(), waiting).await,
        None => Ok(()),
    }
}

pub async fn pause(args: PauseArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    control_update(Action::Pause, &args.service, None, ui, session).await
}

pub async fn resume(args: ResumeArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    // A rollback may be resumed as well, so a completed one is no failure here.
    let waiting = args.on.waiting.for_rollback();
    control_update(
        Action::Resume,
        &args.on.service,
        Some(&waiting),
        ui,
        session,
    )
    .await
}

pub async fn promote(args: PromoteArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    let waiting = args.on.waiting;
    control_update(
        Action::Promote,
        &args.on.service,
        Some(&waiting),
        ui,
        session,
    )
    .await
}

pub async fn abort(args: AbortArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    let waiting = args.on.waiting.for_rollback();
    control_update(Action::Abort, &args.on.service, Some(&waiting), ui, session).await
}
