//! Commands that connect to a service's containers, on whichever nodes they run.

pub mod attach;
pub mod cp;
pub mod exec;
pub mod port_forward;
pub mod stats;
pub mod top;

use skep_client::{Client, ContainerMessage, ContainerSender, ContainerStream, filter_term};
use skep_proto::companions;
use skep_proto::objects::Identified;
use skep_proto::v1::{Task, TaskState, TerminalSize};
use skep_proto::{Error, Result};

use crate::cli::{CommandError, CommandResult, Exit, none_if_not_found};
use crate::ui::{Ui, signals, terminal};

/// Returns the size of this terminal.
fn terminal_size() -> Option<TerminalSize> {
    let (rows, columns) = terminal::size()?;
    Some(TerminalSize { rows, columns })
}

/// Returns the reference to a container of `reference`; `None` is the main one.
pub(super) fn container_reference(reference: &str, container: Option<&str>) -> String {
    companions::format_container_reference(reference, container.unwrap_or_default())
}

/// Forwards stdin to the container, if `stdin` is set, and its output to the terminal. Returns the
/// container's exit status.
async fn attach_stdio(ui: &mut Ui, line: ContainerStream, stdin: bool) -> CommandResult {
    let ContainerStream {
        names,
        to,
        mut from,
    } = line;
    let raw = if stdin && names.tty {
        terminal::RawModeGuard::enable()?
    } else {
        None
    };
    if stdin {
        tokio::spawn(to.clone().forward_input(tokio::io::stdin()));
    }
    if names.tty {
        tokio::spawn(forward_terminal_resizes(to.clone()));
    }
    let ended = loop {
        match from.next().await {
            Ok(ContainerMessage::Data(data)) if data.stderr => ui.write_stderr_bytes(&data.data)?,
            Ok(ContainerMessage::Data(data)) => ui.write_bytes(&data.data)?,
            Ok(ContainerMessage::End(0)) => break Ok(()),
            Ok(ContainerMessage::End(code)) => {
                let status = u8::try_from(code).unwrap_or(u8::MAX);
                break Err(CommandError::already_reported(Exit::As(status)));
            }
            Err(error) => break Err(error.into()),
        }
        ui.flush()?;
    };
    // Leaves raw mode before anything else is printed.
    drop(raw);
    ended
}

async fn forward_terminal_resizes(to: ContainerSender) {
    let Ok(mut changes) = signals::watch_resizes() else {
        return;
    };
    while changes.recv().await.is_some() {
        if let Some(size) = terminal_size()
            && to.resize_terminal(size).await.is_err()
        {
            return;
        }
    }
}

/// Returns the tasks of `reference`: all of a service, or a single one.
pub async fn fetch_tasks(client: &Client, reference: &str) -> Result<Vec<Task>> {
    let Some(service) = none_if_not_found(client.service(reference).await)? else {
        return Ok(vec![client.task(reference).await?]);
    };
    let of_service = filter_term("service", service.id());
    client.tasks(vec![of_service]).await
}

/// Returns the running tasks of a service or a task. Fails if there are none.
async fn fetch_running_tasks(client: &Client, reference: &str) -> Result<Vec<Task>> {
    let mut tasks = fetch_tasks(client, reference).await?;
    tasks.retain(|task| task.state() == TaskState::Running);
    tasks.sort_by_key(|task| (!task.is_live(), task.slot, task.short_name()));
    if tasks.is_empty() {
        return Err(
            Error::precondition(format!("{reference} has no running tasks"))
                .hint(format!("run skep explain {reference} to see why")),
        );
    }
    Ok(tasks)
}
