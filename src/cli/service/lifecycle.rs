//! `skep service stop`, `skep service start`, `skep service restart`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::write_request::Verb;
use skep_proto::v1::{ReplaceTask, RestartService, SetStopped, WriteResponse};
use skep_proto::{Code, Error, Result};
use skep_client::Client;
use skep_docker::import::volumes as import;

use crate::cli::converge::{Waiting, converge_all};
use crate::cli::each::Each;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Services to act on, and the flags for waiting.
#[derive(Debug, clap::Args)]
#[group(skip)]
struct Services {
    #[command(flatten)]
    waiting: Waiting,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", required = true,
          add = ArgValueCandidates::new(completion::services))]
    services: Vec<String>,
}

/// Stop all tasks of services, but keep their specs and numbers of replicas
///
/// Returns when the containers have ended. Tasks on nodes that are down are named in a warning.
#[derive(Debug, clap::Args)]
pub struct Stop {
    #[command(flatten)]
    services: Services,
}

/// Start stopped services
#[derive(Debug, clap::Args)]
pub struct Start {
    #[command(flatten)]
    services: Services,
}

/// Restart services: replace all tasks as their --update-* settings define
///
/// A task, such as web.2, is replaced alone and at once.
#[derive(Debug, clap::Args)]
pub struct Restart {
    #[command(flatten)]
    waiting: Waiting,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", required = true,
          add = ArgValueCandidates::new(completion::services))]
    services: Vec<String>,
}

pub async fn stop(mut args: Stop, ui: &mut Ui, session: &Session) -> CommandResult {
    args.services.waiting = args.services.waiting.for_stop();
    let verb = |service| {
        Verb::SetStopped(SetStopped {
            service,
            stopped: true,
        })
    };
    each(args.services, &[&verb], ui, session).await
}

pub async fn start(args: Start, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    for reference in &args.services.services {
        match client.service(reference).await {
            Ok(service) => import::check_start(&service)?,
            // Reported below, where it does not keep the others from starting.
            Err(error) if !error.is_retryable() && error.code() != Code::Timeout => {}
            Err(error) => return Err(error.into()),
        }
    }
    let verb = |service| {
        Verb::SetStopped(SetStopped {
            service,
            stopped: false,
        })
    };
    each(args.services, &[&verb], ui, session).await
}

pub async fn restart(args: Restart, ui: &mut Ui, session: &Session) -> CommandResult {
    let services = Services {
        waiting: args.waiting,
        services: args.services,
    };
    let service = |service| Verb::RestartService(RestartService { service });
    let task = |task| Verb::ReplaceTask(ReplaceTask { task });
    each(services, &[&service, &task], ui, session).await
}

/// Request that a reference is turned into.
type Request<'a> = &'a (dyn Fn(String) -> Verb + Sync);

/// Sends the first of the requests for which there is such an object.
async fn write(
    client: &Client,
    reference: &str,
    requests: &[Request<'_>],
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
async fn each(
    args: Services,
    requests: &[Request<'_>],
    ui: &mut Ui,
    session: &Session,
) -> CommandResult {
    let client = session.client().await?;
    let mut asked = Vec::new();
    let mut each = Each::default();
    for service in &args.services {
        if let Some(response) = each.went(ui, write(&client, service, requests).await) {
            ui.line(service)?;
            for warning in &response.warnings {
                ui.warning(warning);
            }
            asked.push(response.id);
        }
    }
    let converged = converge_all(ui, &client, &asked, &args.waiting).await;
    each.end().and(converged)
}
