//! Logs of a service or a task, in Docker's multiplexed frames and with the context attributes by
//! which clients label lines.

use std::collections::BTreeMap;

use futures_util::stream;
use hyper::Response;
use hyper::body::Bytes;
use hyper::header::CONTENT_TYPE;
use skep_proto::Error;
use skep_proto::human;
use skep_proto::objects::Identified;
use skep_proto::v1::logs_response::Item;
use skep_proto::v1::{LogLine, LogSource, LogStream, LogsRequest, LogsResponse, TaskSpec};

use super::error::ApiError;
use super::query::Query;
use super::response::{self, ApiResult};
use super::router::ApiCall;
use super::stream::{STDERR, STDOUT, SYSTEM_ERROR, content_type, write_frame};

/// Prefix of a line's context attributes.
const CONTEXT: &str = "com.docker.swarm";

/// Answers `GET /services/{service}/logs`.
pub(super) async fn service_logs(call: &ApiCall<'_>) -> ApiResult {
    let options = LogOptions::from_query(&call.query)?;
    let service = call.client().service(call.path_param()).await?;
    let tty = task_has_tty(service.task_spec());
    stream_logs(call, options, service.id(), tty).await
}

/// Answers `GET /tasks/{task}/logs`.
pub(super) async fn task_logs(call: &ApiCall<'_>) -> ApiResult {
    let options = LogOptions::from_query(&call.query)?;
    let task = call.client().task(call.path_param()).await?;
    // A task record may outlive its service.
    let service = call.client().service(&task.service_id).await;
    let template = service.as_ref().ok();
    let template = template.and_then(|s| s.template(task.template_version));
    let spec = template.and_then(|template| template.task.as_ref());
    stream_logs(call, options, task.id(), task_has_tty(spec)).await
}

fn task_has_tty(task: Option<&TaskSpec>) -> bool {
    let container = task.and_then(|task| task.container.as_ref());
    container.is_some_and(|container| container.tty)
}

async fn stream_logs(
    call: &ApiCall<'_>,
    mut options: LogOptions,
    id: &str,
    terminal: bool,
) -> ApiResult {
    let formatter = LogFormatter::new(&options, !terminal);
    options.request.reference = id.to_owned();
    let lines = call.client().logs(options.request).await?;
    let state = Some((lines, formatter));
    let pieces = stream::unfold(state, |state| async move {
        let (mut lines, mut formatter) = state?;
        loop {
            let piece = match lines.message().await {
                Ok(Some(response)) => formatter.format_response(response),
                Ok(None) => return Some((formatter.final_error_frame(None), None)),
                Err(status) => {
                    return Some((formatter.final_error_frame(Some(&status.into())), None));
                }
            };
            if !piece.is_empty() {
                return Some((piece, Some((lines, formatter))));
            }
        }
    });
    let mut response = Response::new(response::streaming_body(pieces));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, content_type(!terminal, call.version));
    Ok(response)
}

/// Options of a logs request.
#[derive(Debug)]
struct LogOptions {
    /// Request to the managers, without its reference.
    request: LogsRequest,
    timestamps: bool,
}

impl LogOptions {
    fn from_query(query: &Query) -> Result<Self, ApiError> {
        let (stdout, stderr) = (query.is_flag_set("stdout"), query.is_flag_set("stderr"));
        if !stdout && !stderr {
            return Err(ApiError::bad_request(
                "Bad parameters: you must choose at least one stream",
            ));
        }
        let tail = match query.get("tail") {
            "" | "all" => None,
            text => {
                let invalid = "tail value must be a positive integer or \"all\"";
                let lines: i64 = text.parse().map_err(|_| ApiError::bad_request(invalid))?;
                let negative = |_| ApiError::bad_request("negative tail values not supported");
                Some(u64::try_from(lines).map_err(negative)?)
            }
        };
        let request = LogsRequest {
            follow: query.is_flag_set("follow"),
            tail,
            since_ns: query.parse_time_ns("since")?.unwrap_or_default(),
            stdout,
            stderr,
            details: query.is_flag_set("details"),
            ..LogsRequest::default()
        };
        Ok(Self {
            request,
            timestamps: query.is_flag_set("timestamps"),
        })
    }
}

/// Formats log lines for Docker's clients.
struct LogFormatter {
    framed: bool,
    timestamps: bool,
    details: bool,
    sources: BTreeMap<String, LogSource>,
    /// Nodes whose logs are missing, with the reason.
    gaps: Vec<String>,
}

impl LogFormatter {
    fn new(options: &LogOptions, framed: bool) -> Self {
        Self {
            framed,
            timestamps: options.timestamps,
            details: options.request.details,
            sources: BTreeMap::new(),
            gaps: Vec::new(),
        }
    }

    fn format_response(&mut self, response: LogsResponse) -> Bytes {
        match response.item {
            Some(Item::Batch(batch)) => {
                let mut out = Vec::new();
                for line in &batch.lines {
                    self.write_line(line, &mut out);
                }
                out.into()
            }
            Some(Item::Source(source)) => {
                self.sources.insert(source.task_id.clone(), source);
                Bytes::new()
            }
            Some(Item::Gap(gap)) => {
                // Missing nodes are reported last, because clients stop at the first error.
                let node = if gap.hostname.is_empty() {
                    gap.node_id
                } else {
                    gap.hostname
                };
                self.gaps.push(format!("node {node}: {}", gap.reason));
                Bytes::new()
            }
            None => Bytes::new(),
        }
    }

    /// Returns the final error frame: missing nodes, and why the stream ended early.
    fn final_error_frame(&self, error: Option<&Error>) -> Bytes {
        let mut why = Vec::new();
        if !self.gaps.is_empty() {
            why.push(format!(
                "warning: incomplete log stream. some logs could not be retrieved for the \
                 following reasons: {}",
                self.gaps.join(", ")
            ));
        }
        why.extend(error.map(ToString::to_string));
        let mut out = Vec::new();
        if !why.is_empty() {
            let text = format!("Error grabbing logs: {}\n", why.join("; "));
            self.write_frame(SYSTEM_ERROR, text.as_bytes(), &mut out);
        }
        out.into()
    }

    fn write_line(&self, line: &LogLine, out: &mut Vec<u8>) {
        let mut text = Vec::with_capacity(line.data.len() + 64);
        if self.timestamps {
            text.extend_from_slice(human::rfc3339_fixed(line.at_ns).as_bytes());
            text.push(b' ');
        }
        if self.details {
            text.extend_from_slice(self.format_details(line).as_bytes());
            text.push(b' ');
        }
        text.extend_from_slice(&line.data);
        let stream = match line.stream() {
            LogStream::Stdout => STDOUT,
            LogStream::Stderr => STDERR,
        };
        self.write_frame(stream, &text, out);
    }

    /// Formats the logging driver's attributes and the line's source: pairs sorted by name and
    /// URL-encoded.
    fn format_details(&self, line: &LogLine) -> String {
        let mut pairs = line.details.clone();
        if let Some(source) = self.sources.get(&line.task_id) {
            pairs.insert(format!("{CONTEXT}.node.id"), source.node_id.clone());
            pairs.insert(format!("{CONTEXT}.service.id"), source.service_id.clone());
        }
        pairs.insert(format!("{CONTEXT}.task.id"), line.task_id.clone());
        let escaped =
            |text: &str| -> String { form_urlencoded::byte_serialize(text.as_bytes()).collect() };
        let pairs: Vec<String> = pairs
            .iter()
            .map(|(name, value)| format!("{}={}", escaped(name), escaped(value)))
            .collect();
        pairs.join(",")
    }

    fn write_frame(&self, stream: u8, text: &[u8], out: &mut Vec<u8>) {
        if self.framed {
            write_frame(stream, text, out)
        } else {
            out.extend_from_slice(text)
        }
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::v1::{LogBatch, LogGap};

    use super::*;

    fn options(query: &str) -> Result<LogOptions, ApiError> {
        LogOptions::from_query(&Query::parse(Some(query)))
    }

    fn batch(lines: Vec<LogLine>) -> LogsResponse {
        LogsResponse {
            item: Some(Item::Batch(LogBatch { lines })),
        }
    }

    fn line(stream: LogStream, data: &'static [u8]) -> LogLine {
        LogLine {
            task_id: "t1".into(),
            stream: stream.into(),
            at_ns: 1_767_323_045_600_000_000,
            data: data.into(),
            details: [("a b".to_owned(), "c,d".to_owned())].into(),
        }
    }

    #[test]
    fn log_options_are_validated_before_streaming() {
        let all = options("stdout=1&stderr=0").unwrap().request;
        assert_eq!((all.stdout, all.stderr, all.tail), (true, false, None));
        assert_eq!(options("stdout=1&tail=0").unwrap().request.tail, Some(0));
        for (query, words) in [
            ("", "at least one stream"),
            ("stdout=1&tail=-1", "negative tail"),
            ("stdout=1&tail=x", "positive integer"),
            ("stdout=1&since=yesterday", "invalid value for since"),
        ] {
            let error = options(query).unwrap_err();
            assert_eq!(error.status.as_u16(), 400);
            assert!(error.message.contains(words), "{}", error.message);
        }
    }

    #[test]
    fn lines_are_framed_and_show_their_source() {
        let options = options("stdout=1&details=1&timestamps=1").unwrap();
        let mut formatter = LogFormatter::new(&options, true);
        let source = LogsResponse {
            item: Some(Item::Source(LogSource {
                task_id: "t1".into(),
                service_id: "s1".into(),
                node_id: "n1".into(),
                ..LogSource::default()
            })),
        };
        assert!(formatter.format_response(source).is_empty());
        let out = formatter.format_response(batch(vec![line(LogStream::Stderr, b"oops\n")]));
        let text = "2026-01-02T03:04:05.600000000Z a+b=c%2Cd,com.docker.swarm.node.id=n1,\
                    com.docker.swarm.service.id=s1,com.docker.swarm.task.id=t1 oops\n";
        let length = u8::try_from(text.len()).unwrap();
        assert_eq!(&out[..8], [2, 0, 0, 0, 0, 0, 0, length]);
        assert_eq!(&out[8..], text.as_bytes());
    }

    #[test]
    fn tty_output_is_passed_through_unchanged() {
        let mut formatter = LogFormatter::new(&options("stdout=1").unwrap(), false);
        let lines = vec![
            line(LogStream::Stdout, b"a\r\n"),
            line(LogStream::Stdout, b"b"),
        ];
        assert_eq!(formatter.format_response(batch(lines)), &b"a\r\nb"[..]);
    }

    #[test]
    fn missing_logs_are_reported_last() {
        let mut formatter = LogFormatter::new(&options("stdout=1").unwrap(), true);
        assert!(formatter.final_error_frame(None).is_empty());
        let gap = LogGap {
            hostname: "beta".into(),
            reason: "it has no connection".into(),
            ..LogGap::default()
        };
        let item = Some(Item::Gap(gap));
        assert!(formatter.format_response(LogsResponse { item }).is_empty());
        let last = formatter.final_error_frame(Some(&Error::unavailable("it ended")));
        assert_eq!(last[0], SYSTEM_ERROR);
        let text = String::from_utf8_lossy(&last[8..]).into_owned();
        assert!(text.starts_with("Error grabbing logs: warning: incomplete log stream."));
        assert!(
            text.ends_with("node beta: it has no connection; it ended\n"),
            "{text}"
        );
    }
}
