//! Last log line of a container, for the error of a failed task, because most programs print there
//! why they exited.

use std::time::Duration;

use futures_util::StreamExt;

use crate::runtime::{ContainerDetails, ContainerPhase, LogOptions, Runtime};

/// Maximum characters of the log line in an error.
const CHARS_MAX: usize = 160;
/// Number of last log lines to read; more than one, as some may be empty.
const LINES: u64 = 10;
/// Timeout for reading the log. An error without a log line is better than a late one.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// Sets `last_line` of a container that failed without a cause known to the engine. Left empty
/// if the logging driver does not support reading.
pub async fn attach_last_log_line<R: Runtime>(runtime: &R, view: &mut ContainerDetails) {
    let says_why = !view.error.is_empty() || view.oom_killed || view.with_engine;
    if view.phase != ContainerPhase::Exited || view.exit_code == 0 || says_why {
        return;
    }
    let options = LogOptions {
        tail: Some(LINES),
        stdout: true,
        stderr: true,
        ..LogOptions::default()
    };
    let read = async {
        let mut lines = runtime.logs(&view.id, options).await.ok()?;
        let mut last = None;
        while let Some(Ok(line)) = lines.next().await {
            last = sanitise_line(&line.data).or(last);
        }
        last
    };
    let read = tokio::time::timeout(READ_TIMEOUT, read).await;
    view.last_line = read.ok().flatten().unwrap_or_default();
}

/// Returns a log line as plain text, truncated and without line breaks; `None` if nothing is
/// left.
fn sanitise_line(data: &[u8]) -> Option<String> {
    // Keeps more than enough bytes for the characters that are shown.
    let data = data.get(..data.len().min(CHARS_MAX * 16)).unwrap_or(data);
    let text = String::from_utf8_lossy(data);
    // A carriage return restarts the line, so a terminal shows only the text after the last one.
    let text = text.trim_end().rsplit('\r').next().unwrap_or_default();
    let plain = strip_terminal_escapes(text);
    let words: Vec<&str> = plain.split_whitespace().collect();
    let line = words.join(" ");
    if line.is_empty() {
        return None;
    }
    match line.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => Some(format!("{}…", line.get(..end).unwrap_or_default())),
        None => Some(line),
    }
}

/// Removes terminal escape sequences, zero-width characters and text direction controls.
fn strip_terminal_escapes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\u{1b}' => match chars.next() {
                // A CSI sequence (colour, cursor) ends with its command letter.
                Some('[') => drop(chars.find(|c| ('@'..='~').contains(c))),
                // An OSC sequence (title, link) ends with BEL or the next escape.
                Some(']') => {
                    let end = chars.find(|c| matches!(c, '\u{7}' | '\u{1b}'));
                    if end == Some('\u{1b}') {
                        chars.next_if_eq(&'\\');
                    }
                }
                _ => {}
            },
            '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' => {}
            '\u{feff}' => {}
            c if c.is_control() => plain.push(' '),
            c => plain.push(c),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_plain_text_of_bounded_length() {
        let line = |text: &str| sanitise_line(text.as_bytes());
        let said = |text: &str| Some(text.to_owned());
        assert_eq!(
            line("fatal: no DATABASE_URL\n"),
            said("fatal: no DATABASE_URL")
        );
        assert_eq!(
            line("\u{1b}[1;31merror\u{1b}[0m:\tbad\u{7} key\r\n"),
            said("error: bad key")
        );
        assert_eq!(
            line("\u{1b}]0;owned\u{7}a\u{1b}]8;;x\u{1b}\\b \u{202e}c"),
            said("ab c")
        );
        assert_eq!(line("10 %\r20 %\rfailed"), said("failed"));
        assert_eq!(sanitise_line(b"caf\xe9"), said("caf\u{fffd}"));
        for empty in ["", "\n", " \u{1b}[0m \r\n", "\u{1b}", "\u{1b}["] {
            assert_eq!(line(empty), None, "{empty:?}");
        }
        let long = line(&"ü".repeat(100_000)).unwrap();
        assert_eq!(long.chars().count(), CHARS_MAX + 1);
        assert!(long.ends_with('…'));
    }
}
