//! Container logs, with the engine's timestamps.

use std::collections::BTreeMap;

use bollard::container::LogOutput;
use bollard::query_parameters::LogsOptionsBuilder;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use percent_encoding::percent_decode_str;
use skep_proto::v1::LogStream;

use crate::engine::Client;
use crate::runtime::{ContainerLogLine, LogOptions, Result};

/// Reads the log lines of `container` that `options` select.
pub async fn read_logs(
    client: &std::sync::Arc<Client>,
    container: &str,
    options: LogOptions,
) -> Result<BoxStream<'static, Result<ContainerLogLine>>> {
    let mut docker = client.docker().await?;
    if options.details {
        docker = docker.with_request_modifier(add_details_param);
    }
    let since_s = i32::try_from(options.since_ns / 1_000_000_000).unwrap_or(i32::MAX);
    let tail = options.tail.map_or("all".to_owned(), |n| n.to_string());
    let asked = LogsOptionsBuilder::default()
        .follow(options.follow)
        .stdout(options.stdout)
        .stderr(options.stderr)
        .since(since_s)
        .timestamps(true)
        .tail(&tail)
        .build();
    let client = client.clone();
    let outputs = docker.logs(container, Some(asked));
    let stream = outputs.filter_map(move |output| {
        let line = match output.map(|output| parse_line(output, options.details)) {
            // The engine filters log lines by whole seconds only.
            Ok(line) => (line.at_ns == 0 || line.at_ns >= options.since_ns).then_some(Ok(line)),
            Err(error) => Some(Err(client.convert_error(error))),
        };
        std::future::ready(line)
    });
    Ok(stream.boxed())
}

/// Adds the parameter `details`, which bollard's log options lack.
fn add_details_param(mut request: bollard::BollardRequest) -> bollard::BollardRequest {
    let uri = request.uri().to_string();
    let joint = if uri.contains('?') { '&' } else { '?' };
    if let Ok(uri) = format!("{uri}{joint}details=1").parse() {
        *request.uri_mut() = uri;
    }
    request
}

fn parse_line(output: LogOutput, with_details: bool) -> ContainerLogLine {
    let (stream, message) = match output {
        LogOutput::StdErr { message } => (LogStream::Stderr, message),
        LogOutput::StdOut { message }
        | LogOutput::StdIn { message }
        | LogOutput::Console { message } => (LogStream::Stdout, message),
    };
    let (at_ns, data) = split_timestamp(message);
    let (details, data) = if with_details {
        split_details(data)
    } else {
        (BTreeMap::new(), data)
    };
    ContainerLogLine {
        stream,
        at_ns,
        data,
        details,
    }
}

/// Splits `2026-01-02T03:04:05.123456789Z text` into its time and `text`.
fn split_timestamp(message: Bytes) -> (i64, Bytes) {
    let Some(space) = message.iter().take(40).position(|b| *b == b' ') else {
        return (0, message);
    };
    let time = message.get(..space).and_then(|b| str::from_utf8(b).ok());
    match time.and_then(parse_time) {
        Some(at_ns) => (at_ns, message.slice(space + 1..)),
        None => (0, message),
    }
}

/// Splits `app=web,zone=eu+west text` into the logging driver's attributes and `text`. Names
/// and values are URL-encoded, so the first space ends them; it is there even without
/// attributes.
fn split_details(message: Bytes) -> (BTreeMap<String, String>, Bytes) {
    let Some(space) = message.iter().position(|b| *b == b' ') else {
        return (BTreeMap::new(), message);
    };
    let plain = |text: &str| {
        percent_decode_str(&text.replace('+', " "))
            .decode_utf8_lossy()
            .into_owned()
    };
    let added = message.get(..space).unwrap_or_default();
    let details = String::from_utf8_lossy(added)
        .split(',')
        .filter_map(|pair| pair.split_once('='))
        .map(|(name, value)| (plain(name), plain(value)))
        .collect();
    (details, message.slice(space + 1..))
}

/// Parses an RFC 3339 time with up to nine decimals, in UTC or with an offset, to Unix
/// nanoseconds.
pub fn parse_time(text: &str) -> Option<i64> {
    // RFC 3339 requires the seconds, which jiff does not.
    let has_seconds = text.get(16..17) == Some(":");
    let time: jiff::Timestamp = text.parse().ok().filter(|_| has_seconds)?;
    i64::try_from(time.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engines_times_are_read_to_the_nanosecond() {
        for (text, ns) in [
            ("1970-01-01T00:00:00Z", 0),
            ("1970-01-01T00:00:01.5Z", 1_500_000_000),
            ("2024-02-29T12:00:00.000000001Z", 1_709_208_000_000_000_001),
            (
                "2000-01-01T01:00:00.123456789+01:00",
                946_684_800_123_456_789,
            ),
        ] {
            assert_eq!(parse_time(text), Some(ns), "{text}");
        }
        for text in ["", "yesterday", "2024-01-01", "2024-01-01T00:00Z"] {
            assert_eq!(parse_time(text), None, "{text}");
        }
    }

    #[test]
    fn log_driver_details_are_parsed_and_stripped() {
        let split = |text: &'static str| {
            let (details, data) = split_details(Bytes::from_static(text.as_bytes()));
            let details: Vec<String> = details.iter().map(|(k, v)| format!("{k}={v}")).collect();
            (details, String::from_utf8(data.to_vec()).unwrap())
        };
        assert_eq!(split(" hello there\n"), (vec![], "hello there\n".into()));
        assert_eq!(
            split("a%2Cb=1%3D2,zone=eu+west%2B a=b c\n"),
            (
                vec!["a,b=1=2".into(), "zone=eu west+".into()],
                "a=b c\n".into()
            )
        );
        assert_eq!(split("unbroken\n"), (vec![], "unbroken\n".into()));
    }

    #[test]
    fn timestamp_is_stripped_from_the_line() {
        let (at, data) = split_timestamp(Bytes::from_static(b"1970-01-01T00:00:01Z a b\n"));
        assert_eq!((at, data.as_ref()), (1_000_000_000, b"a b\n".as_ref()));
        let (at, data) = split_timestamp(Bytes::from_static(b"no time here\n"));
        assert_eq!((at, data.as_ref()), (0, b"no time here\n".as_ref()));
    }
}
