//! `skep service stop`, `skep service start`, `skep service restart`

use clap_complete::ArgValueCandidates;
use skep_client::Client;
use skep_docker::import::volumes as import;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ReplaceTask, RestartService, SetStopped, WriteResponse};
use skep_proto::{Code, Result};

use crate::cli::batch::BatchOutcome;
use crate::cli::converge::{WaitFlags, WaitGoal, wait_for_all_services};
use crate::cli::{CommandResult, Session, completion, none_if_not_found};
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
    let request = |service| build_set_stopped_request(service, true);
    apply_to_each_service(args, request, ui, session).await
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
    let request = |service| build_set_stopped_request(service, false);
    apply_to_each_service(args, request, ui, session).await
}

pub async fn restart(args: RestartArgs, ui: &mut Ui, session: &Session) -> CommandResult {
    let services = TargetServices {
        waiting: args.waiting,
        services: args.services,
    };
    let request = |service| Verb::RestartService(RestartService { service });
    apply_to_each_service(services, request, ui, session).await
}

fn build_set_stopped_request(service: String, stopped: bool) -> Verb {
    Verb::SetStopped(SetStopped { service, stopped })
}

/// Sends a request. A restart that names no service replaces the task of that name instead.
async fn send_request(client: &Client, verb: Verb) -> Result<WriteResponse> {
    match (client.write(verb.clone()).await, verb) {
        (Err(unknown), Verb::RestartService(restart)) if unknown.code() == Code::NotFound => {
            let task = restart.service;
            let replaced = client.write(Verb::ReplaceTask(ReplaceTask { task })).await;
            none_if_not_found(replaced)?.ok_or(unknown)
        }
        (result, _) => result,
    }
}

/// Sends all requests first, then waits for each service in turn.
async fn apply_to_each_service(
    args: TargetServices,
    request: impl Fn(String) -> Verb,
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let client = session.client().await?;
    let mut asked = Vec::new();
    let mut each = BatchOutcome::default();
    for service in &args.services {
        let result = send_request(&client, request(service.clone())).await;
        if let Some(response) = each.record(ui, result) {
            ui.write_line(service)?;
            ui.print_warnings(&response.warnings);
            asked.push(response.id);
        }
    }
    let converged = wait_for_all_services(ui, &client, &asked, &args.waiting).await;
    each.finish().and(converged)
}
