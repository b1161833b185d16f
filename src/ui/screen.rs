//! Colours and width of the terminal.

/// Style of a label.
#[derive(Debug, Clone, Copy)]
pub(super) enum Style {
    Error,
    Warning,
    Hint,
}

impl Style {
    /// Colours `text` with ANSI codes.
    pub(super) fn paint(self, text: &str) -> String {
        let code = match self {
            Self::Error => "1;31",
            Self::Warning => "1;33",
            Self::Hint => "1;36",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

/// Returns the width of the terminal, if there is one.
pub(super) fn terminal_width() -> Option<usize> {
    terminal_size::terminal_size()
        .map(|(width, _)| usize::from(width.0))
        .filter(|columns| *columns > 0)
}
