//! Makes templates safe for the parser of the template engine. It needs stack for each nested
//! parenthesis and each `else if`, and an overflow ends the process. It misreads numeric escapes, such
//! as `"\x41"`, and never finishes on incomplete ones.

use std::borrow::Cow;
use std::ops::Range;

use super::{TemplateError, error_at_offset};

/// Maximum nesting of parentheses.
const PARENTHESES_MAX: usize = 32;
/// Maximum number of `else if` in the blocks around one place.
const ELSE_IFS_MAX: usize = 100;

/// Returns the template with its numeric escapes resolved; fails if the template is nested too deeply.
pub fn preprocess(text: &str) -> Result<Cow<'_, str>, TemplateError> {
    let wrong = |at, message| error_at_offset(text.as_bytes(), at, message);
    let quoted = scan_actions(text).map_err(|at| wrong(at, "the template is nested too deeply"))?;
    if quoted.is_empty() {
        return Ok(Cow::Borrowed(text));
    }
    let (mut unescaped, mut done) = (String::new(), 0);
    for range in quoted {
        let before = text.get(done..range.start).unwrap_or_default();
        unescaped.push_str(before);
        done = range.end;
        let inner = text.get(range.clone()).unwrap_or_default();
        let characters = if before.ends_with('`') {
            Some(inner.replace('\\', "\\\\"))
        } else {
            unescape_numeric(inner)
        };
        unescaped.push_str(&characters.ok_or_else(|| {
            let message = "invalid numeric escape; use the character itself";
            wrong(range.start, message)
        })?);
    }
    unescaped.push_str(text.get(done..).unwrap_or_default());
    Ok(Cow::Owned(unescaped))
}

/// Returns where string literals with numeric escapes are; fails with the place where the template is
/// nested too deeply.
fn scan_actions(text: &str) -> Result<Vec<Range<usize>>, usize> {
    let (mut rest, mut quoted) = (text, Vec::new());
    // For each open block, its number of `else if`; and their sum.
    let (mut blocks, mut else_ifs) = (Vec::new(), 0_usize);
    while let Some((_, action)) = rest.split_once("{{") {
        let at = text.len() - action.len();
        let action = match action.strip_prefix('-') {
            Some(trimming) if trimming.starts_with(is_space) => trimming,
            _ => action,
        };
        if let Some(comment) = action.trim_start_matches(is_space).strip_prefix("/*") {
            rest = comment.split_once("*/").unwrap_or_default().1;
            continue;
        }
        let (first, after) = split_word(action);
        match first {
            "if" | "range" | "with" | "block" | "define" => blocks.push(0),
            "else" if split_word(after).0 == "if" => {
                else_ifs += 1;
                if let Some(own) = blocks.last_mut() {
                    *own += 1;
                }
            }
            "end" => else_ifs -= blocks.pop().unwrap_or(0),
            _ => {}
        }
        let (deepest, after) = skip_action(action, |unread, inner| {
            if ["\\x", "\\u", "\\U"].iter().any(|n| inner.contains(n)) {
                let start = text.len() - unread;
                quoted.push(start..start + inner.len());
            }
        });
        if deepest > PARENTHESES_MAX || else_ifs > ELSE_IFS_MAX {
            return Err(at);
        }
        rest = after;
    }
    Ok(quoted)
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

/// Returns the word with which the text begins, and the rest.
fn split_word(text: &str) -> (&str, &str) {
    let text = text.trim_start_matches(is_space);
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Returns how deeply an action nests parentheses, and the text after it. Calls `quoted` with each quoted
/// text, and the length of the template from there on.
fn skip_action(action: &str, mut quoted: impl FnMut(usize, &str)) -> (usize, &str) {
    let (mut depth, mut deepest, mut rest) = (0_usize, 0, action);
    while let Some(c) = rest.chars().next() {
        rest = rest.get(c.len_utf8()..).unwrap_or_default();
        match c {
            '(' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            ')' => depth = depth.saturating_sub(1),
            '"' | '\'' | '`' => {
                let end = quoted_len(rest, c);
                let (inner, after) = rest.split_at(end);
                quoted(rest.len(), inner);
                rest = after.get(1..).unwrap_or_default();
            }
            '}' if rest.starts_with('}') => return (deepest, rest),
            _ => {}
        }
    }
    (deepest, "")
}

/// Returns the length of a quoted text. Like the engine, takes a quote after any number of backslashes
/// for a part of it.
fn quoted_len(text: &str, quote: char) -> usize {
    let mut escaped = false;
    let end = text.find(|c: char| {
        let ends = c == quote && !escaped;
        escaped = c == '\\' && quote != '`';
        ends
    });
    end.unwrap_or(text.len())
}

/// Resolves the numeric escapes in a string literal; `None` if one stands for no character.
fn unescape_numeric(quoted: &str) -> Option<String> {
    // Bytes, as several numbers can be one character: `\xc3\xa9`.
    let (mut unescaped, mut rest) = (Vec::new(), quoted);
    while let Some((before, escape)) = rest.split_once('\\') {
        unescaped.extend_from_slice(before.as_bytes());
        let kind = escape.chars().next()?;
        let digits = match kind {
            'x' => 2,
            'u' => 4,
            'U' => 8,
            _ => 0,
        };
        let (number, after) = escape.get(kind.len_utf8()..)?.split_at_checked(digits)?;
        rest = after;
        if digits == 0 {
            unescaped.push(b'\\');
            unescaped.extend_from_slice(kind.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        let number = u32::from_str_radix(number, 16).ok()?;
        match (char::from_u32(number)?, u8::try_from(number)) {
            // The engine reads this number right, and would take the quote for a part of the text.
            ('\\', _) if rest.is_empty() => unescaped.extend_from_slice(b"\\x5c"),
            ('\n', _) => unescaped.extend_from_slice(b"\\n"),
            (c @ ('"' | '\'' | '\\'), _) => unescaped.extend([b'\\', c as u8]),
            (_, Ok(byte)) if kind == 'x' => unescaped.push(byte),
            (c, _) => unescaped.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    unescaped.extend_from_slice(rest.as_bytes());
    String::from_utf8(unescaped).ok()
}
