//! Live log lines of a service or a task.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{Stream, stream};
use hyper::body::Bytes;
use serde::{Deserialize, Serialize};
use skep_client::{Client, log_source_name};
use skep_proto::Result;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::{LogStream, LogsRequest, LogsResponse};

use super::response;

/// Maximum earlier log lines per task.
const TAIL_MAX: u64 = 2000;

/// A request for log lines.
#[derive(Debug, Deserialize)]
pub(super) struct LogQuery {
    of: String,
    tail: u64,
}

/// A log line, or why lines are missing.
#[derive(Debug, Serialize)]
struct LogEntry<'a> {
    at: i64,
    task: &'a str,
    text: &'a str,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stderr: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gap: bool,
}

/// Streams log lines until the viewer leaves.
pub(super) async fn stream_logs(
    client: &Arc<Client>,
    wanted: LogQuery,
) -> Result<impl Stream<Item = Bytes> + Send + use<>> {
    let logs = client.logs(LogsRequest {
        reference: wanted.of,
        follow: true,
        tail: Some(wanted.tail.min(TAIL_MAX)),
        stdout: true,
        stderr: true,
        ..LogsRequest::default()
    });
    let state = Some((logs.await?, TaskLogFormatter::default()));
    Ok(stream::unfold(state, |state| async move {
        let (mut logs, mut names) = state?;
        loop {
            let text = match logs.message().await {
                Ok(Some(response)) => names.format_lines(response),
                Ok(None) => return None,
                Err(status) => {
                    let error = skep_proto::Error::from(status).to_string();
                    return Some((log_gap_line("", &error), None));
                }
            };
            if !text.is_empty() {
                return Some((text, Some((logs, names))));
            }
        }
    }))
}

fn log_gap_line(host: &str, text: &str) -> Bytes {
    response::encode_json_line(&LogEntry {
        at: 0,
        task: host,
        text,
        stderr: false,
        gap: true,
    })
}

/// Names of the tasks that have sent log lines.
#[derive(Debug, Default)]
struct TaskLogFormatter(BTreeMap<String, String>);

impl TaskLogFormatter {
    fn format_lines(&mut self, response: LogsResponse) -> Bytes {
        match response.item {
            Some(Item::Batch(batch)) => {
                let mut all = Vec::new();
                for line in &batch.lines {
                    let text = String::from_utf8_lossy(&line.data);
                    all.extend_from_slice(&response::encode_json_line(&LogEntry {
                        at: line.at_ns / 1_000_000,
                        task: self.0.get(&line.task_id).unwrap_or(&line.task_id),
                        text: text.trim_end_matches(['\n', '\r']),
                        stderr: line.stream() == LogStream::Stderr,
                        gap: false,
                    }));
                }
                all.into()
            }
            Some(Item::Source(source)) => {
                self.0
                    .insert(source.task_id.clone(), log_source_name(&source));
                Bytes::new()
            }
            Some(Item::Gap(missing)) => log_gap_line(&missing.hostname, &missing.reason),
            None => Bytes::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{LogBatch, LogGap, LogLine, LogSource};

    use super::*;

    #[test]
    fn lines_carry_task_names_and_stay_plain_text() {
        let mut names = TaskLogFormatter::default();
        let source = LogSource {
            task_id: "t1".into(),
            service_name: "web".into(),
            slot: 3,
            ..LogSource::default()
        };
        let response = |item| LogsResponse { item: Some(item) };
        assert!(
            names
                .format_lines(response(Item::Source(source)))
                .is_empty()
        );
        let line = |task: &str, data: &[u8]| LogLine {
            task_id: task.into(),
            at_ns: 5_000_000,
            data: data.to_vec().into(),
            ..LogLine::default()
        };
        let batch = LogBatch {
            lines: vec![line("t1", b"<b>\xff\"\n"), line("t2", b"x")],
        };
        let text = names.format_lines(response(Item::Batch(batch)));
        assert_eq!(
            String::from_utf8(text.to_vec()).unwrap(),
            "{\"at\":5,\"task\":\"web.3\",\"text\":\"<b>\u{fffd}\\\"\"}\n\
             {\"at\":5,\"task\":\"t2\",\"text\":\"x\"}\n"
        );
        let lost = LogGap {
            hostname: "beta".into(),
            reason: "down".into(),
            ..LogGap::default()
        };
        let text = names.format_lines(response(Item::Gap(lost)));
        assert!(String::from_utf8_lossy(&text).contains(r#""gap":true"#));
    }
}
