//! Parsers of flag values and formatters that several commands share.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write};
use std::path::Path;
use std::time::Duration;

use skep_compose::{FileSource, LocalFileSystem, text};
use skep_proto::clock::to_duration;
use skep_proto::{Error, human};

use super::{CommandError, parse};

/// Parses a duration such as `1m30s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // The parser refuses negative values.
    parse::parse_duration_ns(text).map(to_duration)
}

/// Parses the value of a flag such as `--since`, if it was given, into Unix nanoseconds.
pub fn parse_time(
    flag: &str,
    text: Option<&str>,
    now_ns: i64,
) -> Result<Option<i64>, CommandError> {
    let time = text
        .map(|text| parse::parse_timestamp_or_duration(text, now_ns))
        .transpose();
    time.map_err(|why| CommandError::usage(Error::invalid(flag, why)))
}

/// Reads the text file that the argument `flag` names; `-` is standard input.
pub fn read_text_file(flag: &str, path: &Path) -> Result<String, Error> {
    let data = LocalFileSystem.read(path).map_err(|e| e.to_string());
    let text = data.and_then(text::decode);
    text.map_err(|e| Error::invalid(flag, format!("{}: {e}", path.display())))
}

/// Formats a count with its noun: `1 task`, `2 tasks`.
pub fn format_count(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Formats an unsigned size: `7.75GiB`.
pub fn format_bytes(bytes: u64) -> String {
    human::bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// Returns `value`, or `fallback` if it is empty.
pub fn or_if_empty<'a>(value: &'a str, fallback: &'a str) -> &'a str {
    if value.is_empty() { fallback } else { value }
}

/// Formats labels and the like: `app=web,zone=eu`.
pub fn join_pairs(pairs: &BTreeMap<String, String>, separator: &str) -> String {
    let pairs: Vec<String> = pairs.iter().map(|(k, v)| format!("{k}={v}")).collect();
    pairs.join(separator)
}

/// Returns the text that `write` produces.
pub fn build_text(write: impl FnOnce(&mut String) -> fmt::Result) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = write(&mut text);
    text
}

/// Writes a line with a label and a value, unless the value is the default.
pub fn write_if_set<T>(text: &mut String, label: &str, value: &T) -> fmt::Result
where
    T: Default + PartialEq + Display,
{
    if *value == T::default() {
        return Ok(());
    }
    writeln!(text, "{label}{value}")
}

/// Writes a line with a label and the items, unless there are none.
pub fn write_list(
    text: &mut String,
    label: &str,
    items: &[String],
    separator: &str,
) -> fmt::Result {
    if items.is_empty() {
        return Ok(());
    }
    writeln!(text, "{label}{}", items.join(separator))
}

/// Writes a heading and its lines, unless there are none.
pub fn write_section(
    text: &mut String,
    heading: &str,
    lines: impl Iterator<Item = String>,
) -> fmt::Result {
    write_list(text, &format!("{heading}\n"), &Vec::from_iter(lines), "\n")
}
