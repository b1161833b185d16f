//! `skep service stop`, `skep service start`, `skep service restart`

use clap_complete::ArgValueCandidates;
use skep_client::Client;
use skep_docker::import::volumes as import;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ReplaceTask, RestartService, SetStopped, WriteResponse};
use skep_proto::{Code, Error, Result};

use crate::cli::batch::BatchOutcome;
use crate::cli::converge::{WaitFlags, WaitGoal, wait_for_all_services};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Services to act on, and the flags for waiting.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct TargetServices {
    #[command(flatten)]
    waiting: WaitFlags,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", required = true,
          add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

/// Restart services: replace all tasks as their --update-* settings define
///
/// A task, such as web.2, is replaced alone and at once.
#[derive(Debug, clap::Args)]
pub struct RestartArgs {
    #[command(flatten)]
    waiting: WaitFlags,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", required = true,
          add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

pub async fn stop(mut args: TargetServices, ui: &mut Ui, session: &Session) -> CommandResult {
    args.waiting = args.waiting.with_goal(WaitGoal::Stop);
    let verb: RequestBuilder = |service| build_set_stopped_request(service, true);
    apply_to_each_service(args, &[verb], ui, session).await
}

pub async fn start(args: TargetServices, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    for reference in &args.services {
        match client.service(reference).await {
            Ok(service) => import::require_adopted_volumes(&service)?,
            // Reported below, where it does not keep the others from starting.
            Err(error) if !error.is_retryable() && error.code() != Code::Timeout => {}
            Err(error) => return Err(error.into()),
        }
    }
    let verb: RequestBuilder = |service| build_set_stopped_request(service, false);
    apply_to_each_service(args, &[verb], ui, session).await
}

pub async fn restart(args: RestartArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    let services = TargetServices {
        waiting: args.waiting,
        services: args.services,
    };
    let service: RequestBuilder = |service| Verb::RestartService(RestartService { service });
    let task: RequestBuilder = |task| Verb::ReplaceTask(ReplaceTask { task });
    apply_to_each_service(services, &[service, task], ui, session).await
}

fn build_set_stopped_request(service: String, stopped: bool) -> Verb {
    Verb::SetStopped(SetStopped { service, stopped })
}

/// Request that a reference is turned into.
type RequestBuilder = fn(String) -> Verb;

/// Sends the first of the requests for which there is such an object.
async fn try_requests_in_order(
    client: &Client,
    reference: &str,
    requests: &[RequestBuilder],
) -> Result<WriteResponse> {
    let mut unknown = None;
    for request in requests {
        match client.write(request(reference.to_owned())).await {
            Err(error) if error.code() == Code::NotFound => unknown = unknown.or(Some(error)),
            done => return done,
        }
    }
    Err(unknown.unwrap_or_else(|| Error::not_found("service", reference)))
}

/// Sends all requests first, then waits for each service in turn.
async fn apply_to_each_service(
    args: TargetServices,
    requests: &[RequestBuilder],
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let client = session.client().await?;
    let mut asked = Vec::new();
    let mut each = BatchOutcome::default();
    for service in &args.services {
        let result = try_requests_in_order(&client, service, requests).await;
        if let Some(response) = each.record(ui, result) {
            ui.write_line(service)?;
            ui.print_warnings(&response.warnings);
            asked.push(response.id);
        }
    }
    let converged = wait_for_all_services(ui, &client, &asked, &args.waiting).await;
    each.finish().and(converged)
}
