//! Styles, and the way of text to the terminal: escaped and clipped into ratatui's buffer, and from
//! there into rows that the terminal can show.

use ratatui::buffer::{Buffer, Cell, CellWidth};
use ratatui::layout::Rect;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::Widget;
use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

use crate::ui::plain::escape_single_line;

pub(super) const PLAIN: Style = Style::new();
pub(super) const BOLD: Style = PLAIN.add_modifier(Modifier::BOLD);
pub(super) const DIM: Style = PLAIN.add_modifier(Modifier::DIM);
pub(super) const SELECTED: Style = PLAIN.add_modifier(Modifier::REVERSED);
pub(super) const GOOD: Style = PLAIN.fg(Color::Green);
pub(super) const WARNING: Style = PLAIN.fg(Color::Yellow);
pub(super) const BAD: Style = PLAIN.fg(Color::Red);
pub(super) const CURVE: Style = PLAIN.fg(Color::Cyan);

/// Cuts text to a width in columns, with an ellipsis for what is missing.
fn truncate(text: &str, columns: usize) -> String {
    if text.width() <= columns {
        return text.to_owned();
    }
    let mut used = 0;
    let head = text.chars().take_while(|c| {
        used += c.width().unwrap_or(0);
        used < columns
    });
    head.chain((columns > 0).then_some('…')).collect()
}

/// Splits text into lines of at most `columns`.
pub(super) fn wrap_text(text: &str, columns: usize) -> Vec<&str> {
    let (mut lines, mut start, mut used) = (Vec::new(), 0, 0);
    for (index, c) in text.char_indices() {
        let width = c.width().unwrap_or(0);
        if used > 0 && used + width > columns {
            lines.extend(text.get(start..index));
            (start, used) = (index, 0);
        }
        used += width;
    }
    lines.extend(text.get(start..));
    lines
}

/// Escapes control characters and cuts a line to a width. All text that others wrote has to pass
/// here, because ratatui would hide control characters and keep those that change the direction.
pub(super) fn clip_line(mut line: Line<'_>, mut columns: usize) -> Line<'_> {
    for span in &mut line.spans {
        span.content = truncate(&escape_single_line(&span.content), columns).into();
        columns = columns.saturating_sub(span.width());
    }
    line
}

/// Draws as many lines as fit, from the top of an area.
pub(super) fn draw_lines<'a>(
    lines: impl IntoIterator<Item = Line<'a>>,
    area: Rect,
    buffer: &mut Buffer,
) {
    for (line, row) in lines.into_iter().zip(area.rows()) {
        clip_line(line, row.width.into()).render(row, buffer);
    }
}

/// Capabilities of a terminal.
#[derive(Debug, Clone, Copy)]
pub(super) struct TerminalCapabilities {
    pub colour: bool,
    /// Whether the terminal's character set is UTF-8.
    pub unicode: bool,
}

impl TerminalCapabilities {
    /// Returns the rows of a buffer as text with escape sequences.
    pub fn encode_buffer(self, buffer: &Buffer) -> Vec<String> {
        let rows = buffer.content.chunks(usize::from(buffer.area.width).max(1));
        rows.map(|row| self.encode_row(row)).collect()
    }

    fn encode_row(self, row: &[Cell]) -> String {
        let (mut out, mut covered) = (String::new(), 0);
        for run in row.chunk_by(|a, b| self.style_code(a) == self.style_code(b)) {
            let mut text = String::new();
            for cell in run {
                if covered > 0 {
                    // The cell is the right half of a wide character.
                    covered -= 1;
                } else if self.unicode {
                    text.push_str(cell.symbol());
                    covered = cell.cell_width().saturating_sub(1);
                } else {
                    text.extend(cell.symbol().chars().next().map(to_ascii));
                }
            }
            match run.first().and_then(|cell| self.style_code(cell)) {
                Some(code) => out.extend(["\x1b[", code, "m", &text, "\x1b[0m"]),
                None => out.push_str(&text),
            }
        }
        out.trim_end().to_owned()
    }

    /// Returns the parameters of the escape sequence that selects a cell's style.
    fn style_code(self, cell: &Cell) -> Option<&'static str> {
        match cell.fg {
            _ if cell.modifier.contains(Modifier::REVERSED) => Some("7"),
            _ if cell.modifier.contains(Modifier::BOLD) => Some("1"),
            _ if !self.colour => None,
            Color::Green => Some("32"),
            Color::Yellow => Some("33"),
            Color::Red => Some("1;31"),
            Color::Cyan => Some("36"),
            _ => cell.modifier.contains(Modifier::DIM).then_some("2"),
        }
    }
}

/// Returns the nearest ASCII character, or a question mark.
fn to_ascii(c: char) -> char {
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
    use ratatui::text::Span;

    use super::*;

    fn encode(spans: &[(&str, Style)], columns: u16, colour: bool, unicode: bool) -> String {
        let mut buffer = Buffer::empty(Rect::new(0, 0, columns, 1));
        let line = spans
            .iter()
            .map(|(text, style)| Span::styled(*text, *style));
        draw_lines([line.collect()], buffer.area, &mut buffer);
        TerminalCapabilities { colour, unicode }
            .encode_buffer(&buffer)
            .concat()
    }

    #[test]
    fn wide_characters_take_two_columns() {
        assert_eq!(truncate("größer", 4), "grö…");
        assert_eq!(truncate("日本語", 4), "日…");
        assert_eq!(truncate("日本語", 6), "日本語");
        assert_eq!(wrap_text("日本語", 4), ["日本", "語"]);
        assert_eq!(wrap_text("abcde", 2), ["ab", "cd", "e"]);
        assert_eq!(wrap_text("", 2), [""]);
        assert_eq!(wrap_text("日", 1), ["日"]);
        assert_eq!(encode(&[("日本x", PLAIN)], 9, true, true), "日本x");
        assert_eq!(encode(&[("日本x", PLAIN)], 9, true, false), "? ? x");
    }

    #[test]
    fn untrusted_text_cannot_move_the_cursor() {
        let spans = [("\x1b[2J\rweb\n", BAD), ("\x1b]0;x\x07\u{202e}", PLAIN)];
        let (bad, plain) = (r"\u{1b}[2J web ", r"\u{1b}]0;x\u{7}\u{202e}");
        assert_eq!(encode(&spans, 200, false, true), format!("{bad}{plain}"));
        assert_eq!(
            encode(&spans, 200, true, true),
            format!("\x1b[1;31m{bad}\x1b[0m{plain}")
        );
    }

    #[test]
    fn output_is_plain_ascii_without_colour_and_utf8() {
        let spans = [("▁█ ", GOOD), ("größer", WARNING)];
        assert_eq!(encode(&spans, 7, false, false), ".# gr?~");
    }
}
