//! Lines of the screen: pieces of text with a tone, which becomes a colour only when drawn.

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::ui::plain::one_line;

/// Blanks between two columns of a table.
pub(super) const GAP: usize = 2;

/// Meaning of a piece of text, which determines its colour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Tone {
    #[default]
    Plain,
    /// Headings and keys.
    Strong,
    /// Less important text.
    Quiet,
    Good,
    Warning,
    Bad,
    /// Curves.
    Curve,
    /// Selected row.
    Chosen,
}

/// Line of the screen, without control characters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Line(Vec<(Tone, String)>);

/// Alignment of a cell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Left,
    Right,
}

/// Returns the columns that text takes on a terminal.
pub(super) fn width(text: &str) -> usize {
    UnicodeWidthStr::width(text)
}

/// Cuts text to a width in columns, with an ellipsis for what is missing.
pub(super) fn cut(text: &str, columns: usize) -> String {
    if width(text) <= columns {
        return text.to_owned();
    }
    let mut out = String::new();
    let mut left = columns.saturating_sub(1);
    for c in text.chars() {
        let wide = c.width().unwrap_or(0);
        if wide > left {
            break;
        }
        left -= wide;
        out.push(c);
    }
    if columns > 0 {
        out.push('…');
    }
    out
}

/// Splits text into lines of at most `columns`.
pub(super) fn wrap(text: &str, columns: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    let mut left = columns;
    for c in text.chars() {
        let wide = c.width().unwrap_or(0);
        if wide > left && left < columns {
            lines.push(String::new());
            left = columns;
        }
        left = left.saturating_sub(wide);
        if let Some(line) = lines.last_mut() {
            line.push(c);
        }
    }
    lines
}

impl Line {
    pub fn new(tone: Tone, text: &str) -> Self {
        Self::default().and(tone, text)
    }

    /// Adds text; control characters are escaped, because it may be untrusted.
    pub fn and(mut self, tone: Tone, text: &str) -> Self {
        self.push(tone, text);
        self
    }

    pub fn push(&mut self, tone: Tone, text: &str) {
        if !text.is_empty() {
            self.0.push((tone, one_line(text).into_owned()));
        }
    }

    /// Adds a cell of a table.
    pub fn cell(&mut self, tone: Tone, text: &str, columns: usize, side: Side) {
        let text = cut(&one_line(text), columns);
        let blank = " ".repeat(columns.saturating_sub(width(&text)));
        match side {
            Side::Left => self.push(tone, &(text + &blank)),
            Side::Right => self.push(tone, &(blank + &text)),
        }
    }

    /// Adds a cell, with a gap if it is not the first.
    pub fn column(&mut self, tone: Tone, text: &str, columns: usize, side: Side) {
        if !self.0.is_empty() {
            self.push(Tone::Plain, &" ".repeat(GAP));
        }
        self.cell(tone, text, columns, side);
    }

    /// Sets one tone, and so one colour, for the whole line.
    pub fn toned(self, tone: Tone, columns: usize) -> Self {
        let text = self.text();
        let blank = " ".repeat(columns.saturating_sub(width(&text)));
        Self(vec![(tone, text + &blank)])
    }

    pub fn text(&self) -> String {
        self.0.iter().map(|(_, text)| text.as_str()).collect()
    }

    /// Returns the text with escape sequences for a terminal, at most `columns` wide.
    pub fn painted(&self, columns: usize, look: Look) -> String {
        let mut out = String::new();
        let mut left = columns;
        for (tone, text) in &self.0 {
            let text = cut(text, left);
            left -= width(&text).min(left);
            let text = if look.unicode {
                text
            } else {
                text.chars().map(ascii).collect()
            };
            match look.code(*tone) {
                "" => out.push_str(&text),
                code => out.extend(["\x1b[", code, "m", &text, "\x1b[0m"]),
            }
        }
        out
    }
}

/// Capabilities of a terminal.
#[derive(Debug, Clone, Copy)]
pub(super) struct Look {
    pub colour: bool,
    /// Whether the terminal's character set is UTF-8.
    pub unicode: bool,
}

impl Look {
    /// Returns the parameters of the escape sequence that selects a tone.
    fn code(self, tone: Tone) -> &'static str {
        match (tone, self.colour) {
            (Tone::Plain, _) => "",
            (Tone::Strong, _) => "1",
            (Tone::Chosen, _) => "7",
            (Tone::Quiet, true) => "2",
            (Tone::Good, true) => "32",
            (Tone::Warning, true) => "33",
            (Tone::Bad, true) => "1;31",
            (Tone::Curve, true) => "36",
            (_, false) => "",
        }
    }
}

/// Returns the nearest ASCII character, or a question mark.
fn ascii(c: char) -> char {
    match c {
        ' '..='~' => c,
        '…' => '~',
        '─' => '-',
        '▁' => '.',
        '▂' | '▃' => ':',
        '▄' | '▅' => '+',
        '▆' | '▇' => '*',
        '█' => '#',
        '↑' | '▲' => '^',
        '↓' | '▼' => 'v',
        _ => '?',
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Look = Look {
        colour: false,
        unicode: true,
    };

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!(cut("größer", 4), "grö…");
        assert_eq!(cut("日本語", 4), "日…");
        assert_eq!(cut("日本語", 6), "日本語");
        assert_eq!(wrap("日本語", 4), ["日本", "語"]);
        assert_eq!(wrap("abcde", 2), ["ab", "cd", "e"]);
        assert_eq!(wrap("", 2), [""]);
        assert_eq!(wrap("日", 1), ["日"]);
    }

    #[test]
    fn text_of_others_cannot_move_the_cursor() {
        let mut line = Line::new(Tone::Bad, "\x1b[2J\rweb\n");
        line.cell(Tone::Plain, "\x1b]0;x\x07", 30, Side::Right);
        for look in [
            PLAIN,
            Look {
                colour: true,
                ..PLAIN
            },
        ] {
            let painted = line.painted(200, look);
            let rest = painted.replace("\x1b[1;31m", "").replace("\x1b[0m", "");
            assert!(!rest.contains(char::is_control), "{rest:?}");
        }
    }

    #[test]
    fn without_colour_and_utf8_there_is_neither() {
        let look = Look {
            colour: false,
            unicode: false,
        };
        let line = Line::new(Tone::Good, "▁█ ").and(Tone::Warning, "größer");
        assert_eq!(line.painted(7, look), ".# gr?~");
    }
}
