//! `skep task inspect`

use clap_complete::ArgValueCandidates;
use skep_docker::json;

use crate::cli::batch::fetch_each;
use crate::cli::inspect::FormatFlag;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::Ui;

/// Display detailed information on tasks
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    format: FormatFlag,
    /// Id or unique prefix
    #[arg(value_name = "TASK", required = true, add = ArgValueCandidates::new(completion::complete_task_ids))]
    tasks: Vec<String>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = &session.client().await?;
    let (tasks, result) = fetch_each(ui, &args.tasks, |reference| async move {
        let task = client.task(reference).await?;
        // The task's template is stored in its service, and removed with it.
        let service = client.service(&task.service_id).await.ok();
        let networks = if task.addresses.is_empty() {
            json::NetworkIndex::default()
        } else {
            json::NetworkIndex::new(client.networks(Vec::new()).await?)
        };
        Ok(json::Task::new(&task, service.as_ref(), &networks))
    })
    .await;
    args.format.print(ui, tasks)?;
    result
}
