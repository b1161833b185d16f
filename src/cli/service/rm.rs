//! `skep service rm`

use clap_complete::ArgValueCandidates;
use skep_proto::v1::RemoveService;
use skep_proto::v1::write_request::Verb;

use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Remove services and stop their tasks
#[derive(Debug, clap::Args)]
#[command(visible_alias = "remove")]
pub struct Args {
    /// Id, name or unique prefix
    #[arg(value_name = "SERVICE", required = true,
          add = ArgValueCandidates::new(completion::complete_service_names))]
    services: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let mut each = BatchOutcome::default();
    for service in &args.services {
        let verb = Verb::RemoveService(RemoveService {
            service: service.clone(),
        });
        if each.record(ui, client.write(verb).await).is_some() {
            ui.write_line(service)?;
        }
    }
    each.finish()
}
