//! Escapes control characters for output on a terminal. Names, labels and errors come from others,
//! and could otherwise move the cursor, rename the window or hide what follows.

use std::borrow::Cow;

pub use crate::compat::ui_plain::*;

/// Escapes control characters except newlines and tabs.
pub fn escape_control_chars(text: &str) -> Cow<'_, str> {
    escape_chars_if(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// Escapes control characters and replaces line breaks and tabs by spaces, for table cells and
/// redrawn rows.
pub fn escape_single_line(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    let spaced = text.replace("\r\n", " ").replace(['\n', '\t', '\r'], " ");
    Cow::Owned(escape_chars_if(&spaced, is_control).into_owned())
}

fn escape_chars_if(text: &str, is_odd: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_odd) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_odd(c) {
            out.extend(c.escape_unicode())
        } else {
            out.push(c)
        }
    }
    Cow::Owned(out)
}

/// Whether a character is a control character, including those that change the text direction.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::{Ui, table};

    #[test]
    fn untrusted_text_is_escaped() {
        assert_eq!(escape_control_chars("web\t1\nüber"), "web\t1\nüber");
        assert_eq!(
            escape_control_chars("a\u{1b}[2Jb\u{9b}c"),
            "a\\u{1b}[2Jb\\u{9b}c"
        );
        assert_eq!(escape_control_chars("exe\u{202e}gpj"), "exe\\u{202e}gpj");
        assert_eq!(escape_single_line("a\r\nb\tc\u{7}"), "a b c\\u{7}");
        let rows = [vec!["a\nb".to_owned(), "c\u{1b}c".to_owned()]];
        assert_eq!(table::align_columns(&rows), "a b       c\\u{1b}c\n");
    }

    #[test]
    fn control_characters_are_filtered_only_for_terminals() {
        let name = "x\u{1b}]0;y\u{7}";
        let spelled = "x\\u{1b}]0;y\\u{7}\n";
        let (mut terminal, seen) = Ui::captured(Some(80), 0);
        terminal.write_line(name).unwrap();
        terminal.warning(name);
        assert_eq!(seen.stdout(), spelled);
        assert_eq!(seen.stderr(), format!("Warning: {spelled}"));
        let (mut pipe, seen) = Ui::captured(None, 0);
        pipe.write_line(name).unwrap();
        assert_eq!(seen.stdout(), format!("{name}\n"));
    }
}
