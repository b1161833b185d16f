//! Follows the log of a service or task.

use std::collections::BTreeMap;

use skep_client::{Client, log_source_name};
use skep_proto::Result;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::{LogStream, LogsRequest, LogsResponse};
use tokio::sync::mpsc::Sender;

use super::detail::LogLine;
use super::render::{DIM, PLAIN, WARNING};
use super::screen::ScreenUpdate;

/// Number of earlier log lines to request per task.
const TAIL: u64 = 200;

/// Sends log lines to the screen until the log ends or `updates` is closed.
pub(super) async fn stream_logs(client: &Client, target: String, updates: Sender<ScreenUpdate>) {
    let end = match forward_lines(client, &target, &updates).await {
        Ok(()) => "the log has ended".to_owned(),
        Err(error) => format!("the log has ended: {error}"),
    };
    let _ = updates
        .send(ScreenUpdate::Log(target, vec![notice_line(end)]))
        .await;
}

async fn forward_lines(
    client: &Client,
    target: &str,
    updates: &Sender<ScreenUpdate>,
) -> Result<()> {
    let request = LogsRequest {
        reference: target.to_owned(),
        follow: true,
        tail: Some(TAIL),
        stdout: true,
        stderr: true,
        ..LogsRequest::default()
    };
    let mut logs = client.logs(request).await?;
    let mut names = BTreeMap::new();
    while let Some(response) = logs.message().await? {
        let lines = to_log_lines(&mut names, response);
        let update = |lines| ScreenUpdate::Log(target.to_owned(), lines);
        if !lines.is_empty() && updates.send(update(lines)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

fn notice_line(text: String) -> LogLine {
    LogLine {
        task: String::new(),
        text,
        style: DIM,
    }
}

fn to_log_lines(names: &mut BTreeMap<String, String>, response: LogsResponse) -> Vec<LogLine> {
    match response.item {
        Some(Item::Batch(batch)) => {
            let line = |line: &skep_proto::v1::LogLine| LogLine {
                task: names.get(&line.task_id).unwrap_or(&line.task_id).clone(),
                text: String::from_utf8_lossy(&line.data)
                    .trim_end_matches(['\n', '\r'])
                    .to_owned(),
                style: match line.stream() {
                    LogStream::Stderr => WARNING,
                    _ => PLAIN,
                },
            };
            batch.lines.iter().map(line).collect()
        }
        Some(Item::Source(source)) => {
            names.insert(source.task_id.clone(), log_source_name(&source));
            Vec::new()
        }
        Some(Item::Gap(gap)) => {
            vec![notice_line(format!(
                "log lines from node {} are missing: {}",
                gap.hostname, gap.reason
            ))]
        }
        None => Vec::new(),
    }
}
