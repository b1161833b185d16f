//! `skep service top`

use clap_complete::ArgValueCandidates;
use futures_util::stream::{self, StreamExt};
use serde::Deserialize;
use skep_client::Client;
use skep_proto::objects::Identified;
use skep_proto::v1::reach::What;
use skep_proto::v1::{ListProcesses, Task};
use skep_proto::{Error, Result};

use super::fetch_running_tasks;
use crate::cli::batch::BatchOutcome;
use crate::cli::{CommandResult, Session, completion};
use crate::ui::{Ui, table};

/// Maximum concurrent requests to containers.
const REQUESTS_MAX: usize = 16;

/// Display the running processes of a service's tasks, on all nodes
#[derive(Debug, clap::Args)]
pub struct Args {
    /// A service or a task: id, name or unique prefix
    #[arg(value_name = "SERVICE|TASK", add = ArgValueCandidates::new(completion::complete_service_names))]
    reference: String,
    /// Options of ps, such as -o pid,rss,cmd
    #[arg(
        value_name = "PS-OPTIONS",
        trailing_var_arg = true,
        allow_hyphen_values = true
    )]
    options: Vec<String>,
}

/// Docker Engine's response with a container's processes.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ProcessList {
    titles: Vec<String>,
    processes: Vec<Vec<String>>,
}

pub async fn run(args: Args, ui: &mut Ui, session: &Session) -> CommandResult {
    let client = session.client().await?;
    let tasks = fetch_running_tasks(&client, &args.reference).await?;
    let options = args.options.join(" ");
    let requests = tasks
        .iter()
        .map(|task| fetch_processes(&client, task, &options));
    let responses: Vec<_> = stream::iter(requests)
        .buffered(REQUESTS_MAX)
        .collect()
        .await;
    let (mut rows, mut each) = (Vec::new(), BatchOutcome::default());
    for (task, response) in tasks.iter().zip(responses) {
        let name = task.short_name();
        let response = response.map_err(|error| error.on(format!("task {name}")));
        if let Some((node, found)) = each.record(ui, response) {
            add_process_rows(&mut rows, &name, &node, found);
        }
    }
    ui.write_text(&table::align_columns(&rows))?;
    each.finish()
}

async fn fetch_processes(
    client: &Client,
    task: &Task,
    options: &str,
) -> Result<(String, ProcessList)> {
    let what = What::Processes(ListProcesses {
        arguments: options.to_owned(),
    });
    let line = client.open_container_stream(task.id(), what).await?;
    let body = line.from.read_to_end().await?;
    let found = serde_json::from_slice(&body).map_err(|e| {
        Error::internal(format!("invalid process list from the Docker Engine: {e}"))
    })?;
    Ok((line.names.hostname, found))
}

/// Adds a task's processes. All engines give the same titles, so the first ones are the header.
fn add_process_rows(rows: &mut Vec<Vec<String>>, task: &str, node: &str, found: ProcessList) {
    let head = |first: &str, second: &str, rest: Vec<String>| {
        let mut row = vec![first.to_owned(), second.to_owned()];
        row.extend(rest);
        row
    };
    if rows.is_empty() {
        rows.push(head("TASK", "NODE", found.titles));
    }
    rows.extend(found.processes.into_iter().map(|row| head(task, node, row)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_are_listed_with_their_task() {
        let json = r#"{"Titles":["PID","CMD"],"Processes":[["7","sh -c x"]]}"#;
        let mut rows = Vec::new();
        for (task, node) in [("web.1", "alpha"), ("web.2", "beta")] {
            let found = serde_json::from_str(json).unwrap();
            add_process_rows(&mut rows, task, node, found);
        }
        assert_eq!(
            table::align_columns(&rows),
            "TASK      NODE      PID       CMD\nweb.1     alpha     7         sh -c x\n\
             web.2     beta      7         sh -c x\n"
        );
    }
}
