//! Decodes text files: UTF-8, or UTF-16 as Windows editors and shells save it.

pub use crate::compat::text::*;

/// Returns the text without its byte-order mark, or an error that names the line.
pub fn decode(data: Vec<u8>) -> Result<String, String> {
    let text = match data.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err("the file is encoded as UTF-32: save it as UTF-8".into());
        }
        [0xff, 0xfe, rest @ ..] => decode_utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => decode_utf16(rest, u16::from_be_bytes)?,
        // Without a byte-order mark, a zero byte in the first character reveals UTF-16 and its byte
        // order, because text files start with an ASCII character.
        [first, 0, ..] if *first != 0 => decode_utf16(&data, u16::from_le_bytes)?,
        [0, second, ..] if *second != 0 => decode_utf16(&data, u16::from_be_bytes)?,
        _ => String::from_utf8(data).map_err(|error| {
            let good = error.utf8_error().valid_up_to();
            let before = error.as_bytes().iter().take(good);
            let line = before.filter(|byte| **byte == b'\n').count() + 1;
            format!(
                "line {line} is not valid UTF-8 (possibly Windows-1252): save the file as UTF-8"
            )
        })?,
    };
    let text = match text.strip_prefix('\u{feff}') {
        Some(rest) => rest.to_owned(),
        None => text,
    };
    // Some programs end lines with a carriage return alone.
    Ok(if text.contains('\r') && !text.contains('\n') {
        text.replace('\r', "\n")
    } else {
        text
    })
}

/// Describes a non-ASCII space that parsers do not accept as whitespace. Searches the line where
/// the parser stopped (counted from 1) and the one before.
pub fn describe_non_ascii_whitespace(text: &str, line: u64) -> Option<String> {
    let line = usize::try_from(line).ok().filter(|line| *line > 0)?;
    let is_odd = |c: &char| c.is_whitespace() && !c.is_ascii() || *c == '\u{200b}';
    let lines = text.lines().take(line).skip(line.saturating_sub(2));
    let odd = lines.flat_map(str::chars).find(is_odd)?;
    Some(format!(
        "found non-ASCII whitespace (U+{:04X}), probably pasted from a web page; retype the line",
        u32::from(odd)
    ))
}

fn decode_utf16(data: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, rest) = data.as_chunks();
    let units = pairs.iter().map(|pair| unit(*pair));
    let mut text = String::with_capacity(pairs.len());
    for c in char::decode_utf16(units) {
        text.push(c.map_err(|_| utf16_error(&text))?);
    }
    match rest {
        [] => Ok(text),
        _ => Err(utf16_error(&text)),
    }
}

fn utf16_error(before: &str) -> String {
    let line = before.matches('\n').count() + 1;
    format!("line {line} is not valid UTF-16: save the file as UTF-8")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn text_is_decoded_in_its_saved_encoding() {
        let text = "name: Bücher 🐝\n";
        let marked = format!("\u{feff}{text}");
        for data in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(data).as_deref(), Ok(text));
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(b"a\rb\r".to_vec()).as_deref(), Ok("a\nb\n"));
    }

    #[test]
    fn non_ascii_whitespace_is_reported_with_its_line() {
        let text = "a: 1\nb:\u{a0}2\nc: 3\nd: 4\n";
        for line in [2, 3] {
            assert!(
                describe_non_ascii_whitespace(text, line)
                    .unwrap()
                    .contains("U+00A0"),
                "{line}"
            );
        }
        for line in [0, 1, 4, 9] {
            assert_eq!(describe_non_ascii_whitespace(text, line), None, "{line}");
        }
    }

    #[test]
    fn undecodable_text_is_reported_with_its_line() {
        let mut cut = utf16("\u{feff}a\nb", u16::to_le_bytes);
        cut.pop();
        for (data, why) in [
            (
                b"a: 1\nb: B\xfccher\n".to_vec(),
                "line 2 is not valid UTF-8",
            ),
            (cut, "line 2 is not valid UTF-16"),
            (vec![0xff, 0xfe, 0, 0, 0x61, 0, 0, 0], "UTF-32"),
        ] {
            let error = decode(data).unwrap_err();
            assert!(error.contains(why) && error.contains("save"), "{error}");
        }
    }
}
