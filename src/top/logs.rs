//! Follows the log of a service or task.

use std::collections::BTreeMap;

use skep_client::Client;
use skep_proto::Result;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::{LogSource, LogStream, LogsRequest, LogsResponse};
use tokio::sync::mpsc::Sender;

use super::detail::LogLine;
use super::line::Tone;
use super::screen::News;

/// Number of earlier log lines to request per task.
const TAIL: u64 = 200;

/// Sends log lines to the screen until the log ends or `news` is closed.
pub(super) async fn follow(client: &Client, of: String, news: Sender<News>) {
    let end = match lines(client, &of, &news).await {
        Ok(()) => "the log has ended".to_owned(),
        Err(error) => format!("the log has ended: {error}"),
    };
    let _ = news.send(News::Log(of, vec![note(end)])).await;
}

async fn lines(client: &Client, of: &str, news: &Sender<News>) -> Result<()> {
    let request = LogsRequest {
        reference: of.to_owned(),
        follow: true,
        tail: Some(TAIL),
        stdout: true,
        stderr: true,
        ..LogsRequest::default()
    };
    let mut logs = client.logs(request).await?;
    let mut names = BTreeMap::new();
    while let Some(response) = logs.message().await? {
        let lines = read(&mut names, response);
        if !lines.is_empty() && news.send(News::Log(of.to_owned(), lines)).await.is_err() {
            return Ok(());
        }
    }
    Ok(())
}

fn note(text: String) -> LogLine {
    LogLine {
        task: String::new(),
        text,
        tone: Tone::Quiet,
    }
}

fn read(names: &mut BTreeMap<String, String>, response: LogsResponse) -> Vec<LogLine> {
    match response.item {
        Some(Item::Batch(batch)) => {
            let line = |line: &skep_proto::v1::LogLine| LogLine {
                task: names.get(&line.task_id).unwrap_or(&line.task_id).clone(),
                text: String::from_utf8_lossy(&line.data)
                    .trim_end_matches(['\n', '\r'])
                    .to_owned(),
                tone: match line.stream() {
                    LogStream::Stderr => Tone::Warning,
                    _ => Tone::Plain,
                },
            };
            batch.lines.iter().map(line).collect()
        }
        Some(Item::Source(source)) => {
            names.insert(source.task_id.clone(), name(&source));
            Vec::new()
        }
        Some(Item::Gap(gap)) => {
            vec![note(format!(
                "log lines from {} are missing: {}",
                gap.hostname, gap.reason
            ))]
        }
        None => Vec::new(),
    }
}

/// Returns a task's name: `web.3`, or `agent.alpha` for a global service.
fn name(source: &LogSource) -> String {
    match source.slot {
        0 => format!("{}.{}", source.service_name, source.hostname),
        slot => format!("{}.{slot}", source.service_name),
    }
}
