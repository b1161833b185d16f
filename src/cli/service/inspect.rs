//! `skep service inspect`

use clap_complete::ArgValueCandidates;
use skep_docker::json;
use skep_proto::v1::Service;

use super::pretty;
use crate::cli::batch::fetch_each;
use crate::cli::inspect::FormatFlag;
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
          add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let (services, result) = fetch_each(ui, &args.services, |name| client.service(name)).await;
    let is_on_any = |service: &Service| {
        let is_attached = service.task_spec().is_some_and(|t| !t.networks.is_empty());
        is_attached || !service.virtual_addresses.is_empty()
    };
    let networks = if services.iter().any(is_on_any) {
        json::NetworkIndex::new(client.networks(Vec::new()).await?)
    } else {
        json::NetworkIndex::default()
    };
    let format = args.format.format.as_deref().map(str::trim);
    if args.pretty || format == Some("pretty") {
        let now_ns = ui.now_ns();
        let texts: Vec<String> = services
            .iter()
            .map(|s| pretty::format_service(s, &networks, now_ns))
            .collect();
        ui.write_text(&texts.join("\n"))?;
    } else {
        let objects = services.iter().map(|s| json::Service::new(s, &networks));
        args.format.print(ui, objects)?;
    }
    result
}
