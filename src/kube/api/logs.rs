//! Logs of pods, as text.

use futures_util::stream;
use hyper::body::Bytes;
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::{LogsRequest, LogsResponse, Task};

use super::request::{ApiRequest, RequestTarget};
use super::response::{self, ApiResult, to_object_api_error};
use super::router::Router;
use super::view;
use crate::failure::StatusError;

const SECOND_NS: i64 = 1_000_000_000;

/// Answers `GET pods/NAME/log`.
pub(super) async fn handle_pod_log(
    router: &Router,
    call: &ApiRequest,
    target: &RequestTarget,
) -> ApiResult {
    let state = router.read_swarm_objects(target).await?;
    let (workload, task) = view::find_pod(&state, target)?;
    let wanted = call.query_param("container");
    let task = if call.bool_param("previous") {
        previous_task(workload.tasks(&state), task).ok_or_else(|| {
            StatusError::bad_request(format!(
                "previous terminated container {wanted:?} in pod {:?} not found",
                target.name
            ))
        })?
    } else {
        task
    };
    let reference = view::container_reference(&workload, task, wanted).ok_or_else(|| {
        let pod = &target.name;
        StatusError::bad_request(format!("container {wanted} is not valid for pod {pod}"))
    })?;
    let request = LogsRequest {
        reference,
        follow: call.bool_param("follow"),
        tail: call.integer_param("tailLines")?,
        since_ns: parse_since(call)?,
        stdout: true,
        stderr: true,
        ..LogsRequest::default()
    };
    let lines = router.client().logs(request).await;
    let lines = lines.map_err(|e| to_object_api_error(e, target))?;
    let printer = LogFormatter {
        has_times: call.bool_param("timestamps"),
        left: call.integer_param("limitBytes")?,
    };
    let state = Some((lines, printer));
    let pieces = stream::unfold(state, |state| async move {
        let (mut lines, mut printer) = state?;
        loop {
            if printer.left == Some(0) {
                return None;
            }
            let piece = match lines.message().await {
                Ok(Some(response)) => printer.format_response(response),
                Ok(None) => return None,
                Err(status) => {
                    let error = skep_proto::Error::from(status);
                    let text = format!("the log stream was interrupted: {error}\n");
                    return Some((text.into(), None));
                }
            };
            if !piece.is_empty() {
                return Some((piece, Some((lines, printer))));
            }
        }
    });
    Ok(response::streaming_response("text/plain", pieces))
}

/// Returns the task that this one replaced.
fn previous_task<'a>(all: &'a [Task], task: &Task) -> Option<&'a Task> {
    let same = all.iter().filter(|other| {
        other.slot == task.slot
            && (task.slot != 0 || other.node_id == task.node_id)
            && other.meta().created_at_ns < task.meta().created_at_ns
    });
    same.max_by_key(|other| other.meta().created_at_ns)
}

fn parse_since(call: &ApiRequest) -> Result<i64, StatusError> {
    if let Some(seconds) = call.integer_param("sinceSeconds")? {
        let seconds = i64::try_from(seconds).unwrap_or(i64::MAX);
        let now = jiff::Timestamp::now().as_second();
        return Ok(now.saturating_sub(seconds).saturating_mul(SECOND_NS).max(0));
    }
    match call.query_param("sinceTime") {
        "" => Ok(0),
        text => match text.parse::<jiff::Timestamp>() {
            Ok(time) => Ok(i64::try_from(time.as_nanosecond()).unwrap_or_default()),
            Err(_) => Err(StatusError::bad_request(format!(
                "sinceTime: {text:?} is not an RFC 3339 timestamp"
            ))),
        },
    }
}

struct LogFormatter {
    has_times: bool,
    /// Bytes that may still be sent; `None`: no limit.
    left: Option<u64>,
}

impl LogFormatter {
    fn format_response(&mut self, response: LogsResponse) -> Bytes {
        let mut out = Vec::new();
        match response.item {
            Some(Item::Batch(batch)) => {
                for line in batch.lines {
                    if self.has_times {
                        out.extend_from_slice(human::rfc3339_fixed(line.at_ns).as_bytes());
                        out.push(b' ');
                    }
                    out.extend_from_slice(&line.data);
                }
            }
            Some(Item::Gap(gap)) => {
                let text = format!(
                    "log lines from node {} are missing: {}\n",
                    gap.hostname, gap.reason
                );
                out.extend_from_slice(text.as_bytes());
            }
            Some(Item::Source(_)) | None => {}
        }
        if let Some(left) = &mut self.left {
            out.truncate(usize::try_from(*left).unwrap_or(usize::MAX));
            *left -= u64::try_from(out.len()).unwrap_or_default();
        }
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{LogBatch, LogLine};

    use super::*;

    #[test]
    fn logs_support_timestamps_and_a_limit() {
        let line = LogLine {
            at_ns: 1_767_323_045_600_000_000,
            data: b"hello\n".to_vec().into(),
            ..LogLine::default()
        };
        let batch = LogsResponse {
            item: Some(Item::Batch(LogBatch { lines: vec![line] })),
        };
        let mut printer = LogFormatter {
            has_times: true,
            left: None,
        };
        let printed = printer.format_response(batch.clone());
        assert_eq!(printed, "2026-01-02T03:04:05.600000000Z hello\n");
        let mut printer = LogFormatter {
            has_times: false,
            left: Some(8),
        };
        assert_eq!(printer.format_response(batch.clone()), "hello\n");
        assert_eq!(printer.format_response(batch), "he");
        assert_eq!(printer.left, Some(0));
    }
}
