//! Progress display: rows that are updated in place on a terminal, and a line per change elsewhere.

use std::collections::BTreeMap;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::Ui;
use super::plain::escape_single_line;
pub use crate::compat::ui_progress::*;

/// Redraws per second on a terminal.
const REDRAWS_PER_SECOND: u8 = 20;
/// Width of a bar in characters, without its brackets.
const BAR: usize = 50;

/// A progress display. Its last state stays on the screen.
#[derive(Debug)]
pub struct Progress<'a> {
    ui: &'a mut Ui,
    display: DisplayMode,
}

#[derive(Debug)]
enum DisplayMode {
    Quiet,
    /// Last printed text of each row, so that only changes are printed.
    Lines(BTreeMap<String, String>),
    Rows {
        screen: MultiProgress,
        rows: BTreeMap<String, ProgressBar>,
        overall: ProgressBar,
        footer: ProgressBar,
    },
}

impl<'a> Progress<'a> {
    pub(super) fn new(ui: &'a mut Ui, quiet: bool) -> Self {
        // Earlier output must appear above the rows.
        let _ = ui.flush();
        let display = match (quiet, ui.err_tty) {
            (true, _) => DisplayMode::Quiet,
            (false, false) => DisplayMode::Lines(BTreeMap::new()),
            (false, true) => {
                let target = ProgressDrawTarget::stderr_with_hz(REDRAWS_PER_SECOND);
                let screen = MultiProgress::with_draw_target(target);
                let overall = screen.add(new_row_bar());
                let footer = screen.add(new_row_bar());
                DisplayMode::Rows {
                    screen,
                    rows: BTreeMap::new(),
                    overall,
                    footer,
                }
            }
        };
        Self { ui, display }
    }

    /// Returns Unix nanoseconds by the clock of the [`Ui`].
    pub fn now_ns(&self) -> i64 {
        self.ui.now_ns()
    }

    /// Sets the text of the first row.
    pub fn set_header(&mut self, text: &str) {
        match &self.display {
            DisplayMode::Rows { overall, .. } => {
                overall.set_message(escape_single_line(text).into_owned())
            }
            _ => self.print_if_changed("", text),
        }
    }

    /// Replaces the rows between the first and the last, ordered by key; removes absent ones.
    pub fn set_rows(&mut self, texts: &BTreeMap<String, String>) {
        match &mut self.display {
            DisplayMode::Quiet => {}
            DisplayMode::Lines(last) => {
                last.retain(|key, _| key.is_empty() || key == "footer" || texts.contains_key(key))
            }
            DisplayMode::Rows {
                screen,
                rows,
                overall,
                ..
            } => {
                rows.retain(|key, bar| {
                    let keep = texts.contains_key(key);
                    if !keep {
                        bar.finish_and_clear();
                        screen.remove(bar);
                    }
                    keep
                });
                let mut above = overall.clone();
                for (key, text) in texts {
                    let bar = rows
                        .entry(key.clone())
                        .or_insert_with(|| screen.insert_after(&above, new_row_bar()));
                    bar.set_message(escape_single_line(text).into_owned());
                    above = bar.clone();
                }
                return;
            }
        }
        for (key, text) in texts {
            self.print_if_changed(key, text);
        }
    }

    /// Sets the text of the last row.
    pub fn set_footer(&mut self, text: &str) {
        match &self.display {
            DisplayMode::Rows { footer, .. } => {
                footer.set_message(escape_single_line(text).into_owned())
            }
            _ => self.print_if_changed("footer", text),
        }
    }

    /// Whether rows are redrawn in place, so that bars make sense.
    pub fn is_interactive(&self) -> bool {
        matches!(self.display, DisplayMode::Rows { .. })
    }

    /// Ends the display and leaves its last state on the screen.
    pub fn finish(self) {
        if let DisplayMode::Rows {
            rows,
            overall,
            footer,
            ..
        } = self.display
        {
            overall.abandon();
            rows.values().for_each(ProgressBar::abandon);
            footer.abandon();
        }
    }

    fn print_if_changed(&mut self, key: &str, text: &str) {
        let DisplayMode::Lines(last) = &mut self.display else {
            return;
        };
        if text.is_empty() || last.get(key).is_some_and(|l| l == text) {
            return;
        }
        last.insert(key.to_owned(), text.to_owned());
        self.ui.status(text);
    }
}

fn new_row_bar() -> ProgressBar {
    // The template is a constant; if it failed to parse, the default style would show the message
    // too.
    let style = ProgressStyle::with_template("{wide_msg}")
        .unwrap_or_else(|_| ProgressStyle::default_spinner());
    ProgressBar::no_length().with_style(style)
}

/// Draws a bar for `step` of `steps`: `[=====>    ]`.
pub fn format_bar(step: usize, steps: usize) -> String {
    let filled = (BAR * step.min(steps)).checked_div(steps).unwrap_or(0);
    format!("[{}>{}]", "=".repeat(filled), " ".repeat(BAR - filled))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect()
    }

    #[test]
    fn only_changes_are_printed_without_a_terminal() {
        let (mut ui, seen) = Ui::captured(None, 0);
        let mut progress = ui.progress(false);
        for _ in 0..2 {
            progress.set_header("overall progress: 1 out of 2 tasks");
            progress.set_rows(&texts(&[("1", "1/2: running"), ("2", "2/2: pending")]));
        }
        progress.set_rows(&texts(&[("2", "2/2: running")]));
        progress.finish();
        assert_eq!(
            seen.stderr(),
            "overall progress: 1 out of 2 tasks\n1/2: running\n2/2: pending\n2/2: running\n"
        );
    }

    #[test]
    fn quiet_progress_prints_nothing() {
        let (mut ui, seen) = Ui::captured(None, 0);
        let mut progress = ui.progress(true);
        progress.set_header("x");
        progress.set_footer("y");
        progress.finish();
        assert_eq!(seen.stderr(), "");
    }

    #[test]
    fn a_bar_fills_up() {
        assert_eq!(format_bar(0, 9).matches('=').count(), 0);
        assert_eq!(format_bar(9, 9).matches('=').count(), BAR);
        assert_eq!(format_bar(20, 9).len(), BAR + 3);
    }
}
