//! Paths of fields, such as `task.container.mounts[1].target`, alone and within messages.

/// One part of a path: a field's name, and its `[1]` or `["key"]` if it has one.
pub(super) type Segment<'a> = (&'a str, &'a str);

/// Parses the path at the start of `text`. Returns it with the text after it.
pub(super) fn parse(mut text: &str) -> (Vec<Segment<'_>>, &str) {
    let mut path = Vec::new();
    loop {
        let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = text.split_at(end.unwrap_or(text.len()));
        let (subscript, rest) = rest.split_at(subscript_len(rest));
        path.push((name, subscript));
        match rest.strip_prefix('.') {
            Some(next) if next.starts_with(|c: char| c.is_ascii_alphabetic()) => text = next,
            _ => return (path, rest),
        }
    }
}

fn subscript_len(text: &str) -> usize {
    let Some(inner) = text.strip_prefix('[') else {
        return 0;
    };
    let len = if inner.starts_with('"') {
        quoted_len(inner)
    } else {
        inner.bytes().take_while(u8::is_ascii_digit).count()
    };
    match inner.as_bytes().get(len) {
        Some(b']') => len + 2,
        _ => 0,
    }
}

/// Returns the length of the string in double quotes at the start of `text`.
fn quoted_len(text: &str) -> usize {
    let mut is_escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        if c == '"' && !is_escaped {
            return at + 1;
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    text.len()
}

/// Replaces the paths in a message for which `term` returns something. Values in quotes stay as they
/// are, and so do plain words, except for the other field of a conflict.
pub(super) fn replace_field_paths(
    mut text: &str,
    term: impl Fn(&[Segment<'_>]) -> Option<String>,
) -> String {
    let mut out = String::with_capacity(text.len());
    while let Some(first) = text.chars().next() {
        let mut len = first.len_utf8();
        let mut found = None;
        if first == '"' {
            len = quoted_len(text);
        } else if first.is_ascii_alphabetic() && (out.is_empty() || out.ends_with([' ', '('])) {
            let (path, rest) = parse(text);
            len = text.len() - rest.len();
            let is_word = matches!(path.as_slice(), [(name, "")] if !name.contains('_'));
            if !rest.starts_with(['-', '/']) && (!is_word || out.ends_with(", as does ")) {
                found = term(&path);
            }
        }
        let (written, rest) = text.split_at(len);
        out.push_str(found.as_deref().unwrap_or(written));
        text = rest;
    }
    out
}
