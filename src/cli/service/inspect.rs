//! `skep service inspect`

use clap_complete::ArgValueCandidates;
use skep_docker::json;
use skep_proto::v1::Service;

use super::pretty;
use crate::cli::inspect::{FormatFlag, inspect_each, print_found};
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Display detailed information on services
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlag,
    /// Print in a human-readable format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", required = true,
          add = ArgValueCandidates::new(completion::services))]
    services: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let found = inspect_each(ui, &args.services, |service| {
        let client = &client;
        async move { client.service(&service).await }
    })
    .await;
    let services = match &found {
        Ok(services) | Err((services, _)) => services,
    };
    let is_on_any = |service: &Service| {
        let task = service.spec.as_ref().and_then(|spec| spec.task.as_ref());
        let is_attached = task.is_some_and(|task| !task.networks.is_empty());
        is_attached || !service.virtual_addresses.is_empty()
    };
    let networks = if services.iter().any(is_on_any) {
        json::NetworkIndex::new(client.networks(Vec::new()).await?)
    } else {
        json::NetworkIndex::default()
    };
    let format = args.format.format.as_deref().map(str::trim);
    if args.pretty || format == Some("pretty") {
        let (services, result) = match found {
            Ok(services) => (services, Ok(())),
            Err((services, error)) => (services, Err(error)),
        };
        let now_ns = ui.now_ns();
        let texts: Vec<String> = services
            .iter()
            .map(|s| pretty::format_service(s, &networks, now_ns))
            .collect();
        ui.data(&texts.join("\n"))?;
        return result;
    }
    let shapes = |services: Vec<Service>| {
        let services = services.iter();
        services
            .map(|service| json::Service::new(service, &networks))
            .collect()
    };
    let found = found
        .map(shapes)
        .map_err(|(services, e)| (shapes(services), e));
    print_found(ui, format, found)
}
