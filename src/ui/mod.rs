//! All output of the command line goes through [`Ui`]: data to stdout, everything else (status,
//! warnings, hints, errors, progress) to stderr.
//!
//! Invariant: depends on no command and no server, so that every command can use it.

pub mod full;
pub mod plain;
pub mod progress;
pub mod secret;
pub(crate) mod signals;
pub mod table;
pub mod terminal;
#[cfg(windows)]
mod windows_console;

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use skep_client::terms::Terminology;
use skep_proto::{Error, clock};

use plain::escape_control_chars;
pub use progress::Progress;

pub use crate::compat::ui::*;

/// ANSI codes of the labels: bold red, yellow and cyan.
const ERROR_STYLE: &str = "1;31";
const WARNING_STYLE: &str = "1;33";
const HINT_STYLE: &str = "1;36";

/// Condition for colouring the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Color {
    /// If stderr is a terminal and `NO_COLOR` is not set.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Output streams of a command (terminal, pipe or file), and its clock.
pub struct Ui {
    out: Box<dyn Write + Send>,
    err: Box<dyn Write + Send>,
    out_tty: bool,
    err_tty: bool,
    color: bool,
    columns: Option<usize>,
    fixed_now_ns: Option<i64>,
    terms: Terminology,
}

impl std::fmt::Debug for Ui {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Ui")
            .field("out_tty", &self.out_tty)
            .field("err_tty", &self.err_tty)
            .finish_non_exhaustive()
    }
}

impl Ui {
    /// Returns a `Ui` for the stdout and stderr of this process.
    pub fn from_stdio(color: Color) -> Self {
        let (out, err) = (io::stdout(), io::stderr());
        let (out_tty, err_tty) = (out.is_terminal(), err.is_terminal());
        let plain = std::env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty())
            || std::env::var_os("TERM").is_some_and(|v| v == "dumb");
        let columns = terminal::size().map(|(_, columns)| columns as usize);
        Self {
            columns: columns.filter(|columns| *columns > 0),
            out: Box::new(io::BufWriter::new(out)),
            err: Box::new(err),
            out_tty,
            err_tty,
            color: match color {
                Color::Always => true,
                Color::Never => false,
                Color::Auto => err_tty && !plain,
            },
            fixed_now_ns: None,
            terms: Terminology::from_args(
                std::env::args_os().filter_map(|arg| arg.into_string().ok()),
            ),
        }
    }

    /// Returns a `Ui` with a fixed clock that captures its output in memory. If `columns` is given,
    /// stdout acts as a terminal of that width.
    pub fn captured(columns: Option<usize>, now_ns: i64) -> (Self, CapturedOutput) {
        let captured = CapturedOutput::default();
        let ui = Self {
            out: Box::new(captured.out.clone()),
            err: Box::new(captured.err.clone()),
            out_tty: columns.is_some(),
            err_tty: false,
            color: false,
            columns,
            fixed_now_ns: Some(now_ns),
            terms: Terminology::from_args([]),
        };
        (ui, captured)
    }

    /// Returns the current time, Unix nanoseconds.
    pub fn now_ns(&self) -> i64 {
        self.fixed_now_ns.unwrap_or_else(clock::now_ns)
    }

    /// Returns the terminal width in columns; `None` if stdout is not a terminal.
    pub fn stdout_width(&self) -> Option<usize> {
        self.columns.filter(|_| self.out_tty)
    }

    /// Returns whether stdout is a terminal.
    pub fn is_stdout_terminal(&self) -> bool {
        self.out_tty
    }

    /// Returns whether to colour output to a terminal.
    pub fn is_coloured(&self) -> bool {
        self.color
    }

    /// Writes data to stdout, unchanged except that control characters are escaped on a terminal.
    pub fn write_text(&mut self, text: &str) -> io::Result<()> {
        if self.out_tty {
            self.write_bytes(escape_control_chars(text).as_bytes())
        } else {
            self.write_bytes(text.as_bytes())
        }
    }

    /// Writes a line of data to stdout.
    pub fn write_line(&mut self, text: &str) -> io::Result<()> {
        self.write_text(text)?;
        self.write_bytes(b"\n")
    }

    /// Writes lines of data to stdout.
    pub(crate) fn write_lines(
        &mut self,
        lines: impl IntoIterator<Item: AsRef<str>>,
    ) -> io::Result<()> {
        lines
            .into_iter()
            .try_for_each(|line| self.write_line(line.as_ref()))
    }

    /// Writes and flushes one state of a live display; with `clear`, a terminal shows only this one.
    pub(crate) fn write_frame(&mut self, text: &str, clear: bool) -> io::Result<()> {
        if clear && self.out_tty {
            // Moves the cursor to the top left, then clears the screen below.
            self.write_bytes(b"\x1b[H\x1b[J")?;
        }
        self.write_text(text)?;
        self.flush()
    }

    /// Writes raw bytes to stdout, such as container output, which need not be text.
    pub fn write_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)
    }

    /// Writes a container's stderr output to stderr.
    pub fn write_stderr_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.flush()?;
        self.err.write_all(bytes)
    }

    /// Flushes stdout and stderr.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()?;
        self.err.flush()
    }

    /// Prints a status message.
    pub fn status(&mut self, text: &str) {
        self.write_stderr(&format!("{}\n", escape_control_chars(text)));
    }

    /// Prints a warning: the operation succeeded, but not entirely as intended.
    pub fn warning(&mut self, text: &str) {
        self.write_labelled_stderr(WARNING_STYLE, "Warning:", text);
    }

    /// Prints each of the warnings.
    pub(crate) fn print_warnings(&mut self, warnings: &[String]) {
        warnings.iter().for_each(|warning| self.warning(warning));
    }

    /// Prints the managers' warnings about a service, in the user's terms.
    pub(crate) fn print_service_warnings(&mut self, service: &str, warnings: &[String]) {
        for warning in warnings {
            self.warning(&self.terms.translate_warning(service, warning));
        }
    }

    /// Sets the terms in which fields are named; at first they are flags.
    pub(crate) fn set_field_terminology(&mut self, terms: Terminology) {
        self.terms = terms;
    }

    /// Prints a hint about what to do next.
    pub fn hint(&mut self, text: &str) {
        self.write_labelled_stderr(HINT_STYLE, "Hint:", text);
    }

    /// Prints an error with its object, its field and its hint.
    pub fn error(&mut self, error: &Error) {
        let translated = self.terms.translate_error(error);
        // A short name of a service may be part of any word in the message.
        let mention = if translated.is_some() && error.object.starts_with("service ") {
            error.object.as_str()
        } else {
            strip_kind_prefix(&error.object)
        };
        let error = translated.as_ref().unwrap_or(error);
        let mut text = error.to_string();
        if !text.contains(mention) {
            text = format!("{}: {text}", error.object);
        }
        self.write_labelled_stderr(ERROR_STYLE, "Error:", &text);
        if !error.hint.is_empty() {
            self.hint(&error.hint);
        }
    }

    /// Starts a progress display: bars on a terminal, lines elsewhere, nothing if `quiet`.
    pub fn progress(&mut self, quiet: bool) -> Progress<'_> {
        Progress::new(self, quiet)
    }

    fn write_labelled_stderr(&mut self, style: &str, label: &str, text: &str) {
        let text = escape_control_chars(text);
        if self.color {
            self.write_stderr(&format!("\x1b[{style}m{label}\x1b[0m {text}\n"));
        } else {
            self.write_stderr(&format!("{label} {text}\n"));
        }
    }

    /// Writes to stderr, and ignores errors because there is nowhere left to report them.
    fn write_stderr(&mut self, text: &str) {
        let _ = self.out.flush();
        let _ = self.err.write_all(text.as_bytes());
        let _ = self.err.flush();
    }
}

/// Returns the name in an object reference: `web` for `service web`.
fn strip_kind_prefix(object: &str) -> &str {
    object.rsplit(' ').next().unwrap_or(object)
}

/// Output of a captured [`Ui`].
#[derive(Debug, Clone, Default)]
pub struct CapturedOutput {
    out: CaptureBuffer,
    err: CaptureBuffer,
}

impl CapturedOutput {
    /// Returns the output to stdout.
    pub fn stdout(&self) -> String {
        self.out.text()
    }

    /// Returns the output to stderr.
    pub fn stderr(&self) -> String {
        self.err.text()
    }
}

#[derive(Debug, Clone, Default)]
struct CaptureBuffer(Arc<Mutex<Vec<u8>>>);

impl CaptureBuffer {
    fn text(&self) -> String {
        let bytes = self.0.lock();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Write for CaptureBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use skep_proto::Code;

    use super::*;

    #[test]
    fn data_goes_to_stdout_and_all_else_to_stderr() {
        let (mut ui, seen) = Ui::captured(None, 0);
        ui.write_line("id").unwrap();
        ui.warning("slow");
        ui.error(&Error::invalid("name", "is empty").hint("give one"));
        assert_eq!(seen.stdout(), "id\n");
        assert_eq!(
            seen.stderr(),
            "Warning: slow\nError: name: is empty\nHint: give one\n"
        );
    }

    #[test]
    fn an_error_names_its_object_once() {
        let (mut ui, seen) = Ui::captured(None, 0);
        ui.error(&Error::not_found("service", "web"));
        ui.error(&Error::new(Code::OutOfSequence, "changed meanwhile").on("service web"));
        assert_eq!(
            seen.stderr(),
            "Error: service web not found\nHint: run skep service ls to list them\n\
             Error: service web: changed meanwhile\n"
        );
    }
}
